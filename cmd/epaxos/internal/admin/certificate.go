package admin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/identity"
)

func certificateCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "certificate",
		Short: "Create an authority, and issue and renew certificates",
		Long: `A small certificate authority. Its commands only use files, and need no running cluster.

You can also use your own authority, such as openssl, Vault or cert-manager. Each
certificate needs one URI among its subject alternative names (docs/certificates.md):

  epaxos://CLUSTER/replica/NAME    for a replica
  epaxos://CLUSTER/client/NAME     for a user; the first administrator is "admin"`,
		Example: "  epaxos certificate authority --dir pki\n" +
			"  epaxos certificate issue --dir pki --replica paris,tokyo,lima --user admin",
		GroupID: cli.GroupCluster,
	}
	cmd.AddCommand(certificateAuthorityCommand(env), certificateIssueCommand(env), certificateRenewCommand(env))
	return cmd
}

func certificateAuthorityCommand(env *cli.Env) *cobra.Command {
	var dir, cluster string
	cmd := &cobra.Command{
		Use:   "authority --dir DIR [--cluster NAME]",
		Short: "Create a certificate authority",
		Long: `Creates an authority in DIR/authority, which is valid for 20 years. Its key can sign a
certificate for any replica or user, so keep it away from the replicas.

To replace the authority of a running cluster, pass the name of that cluster.`,
		Example: "  epaxos certificate authority --dir pki --cluster prod",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&dir, "dir", "", "`directory` for the authority and its certificates (required)")
	cmd.Flags().StringVar(&cluster, "cluster", "", "`name` of the cluster in all certificates (default: a random one)")
	markRequired(cmd, "dir")
	cmd.RunE = cli.RunFunc(func(context.Context, []string) error {
		if cluster == "" {
			cluster = identity.NewClusterName()
		}
		if err := identity.CheckClusterName(cluster); err != nil {
			return cli.UsageErrorf("--cluster: %v", err)
		}
		path := bootstrap.AuthorityDir(dir)
		if _, err := os.Lstat(path); err == nil {
			return fmt.Errorf("%s exists: an authority is never overwritten, so choose another --dir", path)
		}
		authority, err := identity.NewAuthority(cluster, time.Now())
		if err != nil {
			return err
		}
		if err := authority.WriteFiles(path); err != nil {
			return err
		}
		fmt.Fprintf(env.Stdout, "created the authority of cluster %s in %s; keep it in a safe place\n", cluster, path)
		return nil
	})
	return cmd
}

const authorityDirHelp = "`directory` that \"certificate authority\" or init created (required)"

func loadAuthority(dir string) (*identity.Authority, error) {
	authority, err := identity.LoadAuthority(bootstrap.AuthorityDir(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: correct --dir, or run \"epaxos certificate authority\" first", err)
	}
	return authority, err
}

func certificateIssueCommand(env *cli.Env) *cobra.Command {
	var dir string
	var replicas, users []string
	cmd := &cobra.Command{
		Use:   "issue --dir DIR [--replica NAME] [--user NAME]",
		Short: "Create keys and certificates for replicas and users",
		Long: `Creates ca.pem, cert.pem and key.pem in DIR/NAME for each name. The certificates are valid
for ten years. Copy the three files to the machine of the replica or the client.

A certificate gives no rights: "epaxos access add" does. Only the user "admin" has them
from the start.`,
		Example: "  epaxos certificate issue --dir pki --replica paris,tokyo,lima --user admin",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&dir, "dir", "", authorityDirHelp)
	cmd.Flags().StringSliceVar(&replicas, "replica", nil, "`names` of replicas, separated by commas")
	cmd.Flags().StringSliceVar(&users, "user", nil, "`names` of users, separated by commas")
	markRequired(cmd, "dir")
	cmd.MarkFlagsOneRequired("replica", "user")
	cmd.RunE = cli.RunFunc(func(context.Context, []string) error {
		authority, err := loadAuthority(dir)
		if err != nil {
			return err
		}
		names := slices.Concat(replicas, users)
		if err := checkNewNames(dir, names); err != nil {
			return err
		}
		// A removal of the name has revoked the certificates up to the end of its second, so we begin with the next one.
		notBefore := time.Now().Truncate(time.Second).Add(time.Second)
		time.Sleep(time.Until(notBefore))
		for i, name := range names {
			issue := authority.IssueClient
			if i < len(replicas) {
				issue = authority.IssueReplica
			}
			credential, err := issue(name, notBefore)
			if err != nil {
				return err
			}
			if err := credential.WriteFiles(filepath.Join(dir, name)); err != nil {
				return err
			}
			fmt.Fprintf(env.Stdout, "created %s for %s\n", filepath.Join(dir, name), credential.Name)
		}
		return nil
	})
	return cmd
}

// checkNewNames returns an error unless each name is valid and can have a new directory in dir.
func checkNewNames(dir string, names []string) error {
	seen := map[string]bool{}
	for _, name := range names {
		if err := identity.CheckName(name); err != nil {
			return cli.UsageErrorf("%v", err)
		}
		if seen[name] {
			return cli.UsageErrorf("%s is named twice", name)
		}
		seen[name] = true
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			return fmt.Errorf("%s exists: move it away to get a new key, or choose another name", filepath.Join(dir, name))
		}
	}
	return nil
}

func certificateRenewCommand(env *cli.Env) *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "renew FILE... --dir DIR",
		Short: "Extend certificates, and keep their keys",
		Long: `Replaces certificates by new ones for the same keys, which are valid for ten years. Copy
them to their machines. Replicas and clients that are running use them for their next
connections. A revoked certificate stays revoked.`,
		Example: "  epaxos certificate renew --dir pki pki/*/cert.pem",
		Args:    cobra.MinimumNArgs(1),
	}
	cmd.Flags().StringVar(&dir, "dir", "", authorityDirHelp)
	markRequired(cmd, "dir")
	cmd.RunE = cli.RunFunc(func(_ context.Context, files []string) error {
		authority, err := loadAuthority(dir)
		if err != nil {
			return err
		}
		for _, file := range files {
			renewed, err := authority.Renew(file, time.Now())
			if err != nil {
				return err
			}
			fmt.Fprintf(env.Stdout, "%s: valid until %s\n", file, renewed.NotAfter.Format(time.DateOnly))
		}
		return nil
	})
	return cmd
}
