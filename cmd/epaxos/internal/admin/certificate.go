package admin

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/identity"
)

func certificateCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "certificate",
		Short:   "Renew certificates",
		GroupID: cli.GroupCluster,
	}
	cmd.AddCommand(certificateRenewCommand(env))
	return cmd
}

func certificateRenewCommand(env *cli.Env) *cobra.Command {
	var clusterDir string
	cmd := &cobra.Command{
		Use:   "renew FILE... --cluster-dir DIR",
		Short: "Renew certificates of replicas and clients without a restart",
		Long: `Replaces certificates by new ones for the same keys, which are valid for ten years.
Replicas and clients that are running use them for their next connections.

The authority signs them, so run this where "epaxos init" created the cluster. If a
replica is on another machine, copy its tls/cert.pem here, renew it, and copy it back.
The file is not secret.`,
		Example: "  epaxos certificate renew --cluster-dir cluster cluster/n*/tls/cert.pem cluster/admin/cert.pem",
		Args:    cobra.MinimumNArgs(1),
	}
	cmd.Flags().StringVar(&clusterDir, "cluster-dir", "", "`directory` that init or restore created (required)")
	markRequired(cmd, "cluster-dir")
	cmd.RunE = cli.RunFunc(func(_ context.Context, files []string) error {
		authority, err := identity.LoadAuthority(filepath.Join(clusterDir, "authority"))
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
