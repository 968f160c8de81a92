package admin

import (
	"context"
	"fmt"
	"path/filepath"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/bootstrap"
)

func initCommand(env *cli.Env) *cobra.Command {
	var o bootstrap.Options
	var f, e string
	cmd := &cobra.Command{
		Use:   "init --dir DIR",
		Short: "Create a cluster that runs on this machine",
		Long: `Creates everything that a cluster on one machine needs, in one directory:

  DIR/n1, n2, ...  configuration, certificate and data directory of each replica
  DIR/client.yaml  profile for clients; it uses the key in DIR/admin
  DIR/authority    signs certificates; keep it in a safe place

The cluster is formed already, so you only have to start its replicas. Existing
files are never overwritten. For several machines, use "epaxos serve --join" and
"epaxos form" instead.`,
		Example: "  epaxos init --dir cluster",
		Args:    cobra.NoArgs, GroupID: cli.GroupCluster,
	}
	flags := cmd.Flags()
	flags.StringVar(&o.Dir, "dir", "", "`directory` to create (required)")
	flags.IntVar(&o.ReplicaCount, "replicas", 3, "`number` of replicas")
	flags.StringVar(&o.Host, "host", bootstrap.HostDefault, "without --addr, `host` of all replicas")
	flags.IntVar(&o.BasePort, "base-port", bootstrap.BasePortDefault, "without --addr, replica N listens on UDP `port`+N")
	cli.SetMinimum(flags, "base-port", 1)
	flags.StringArrayVar(&o.Addrs, "addr", nil, "`host:port` of a replica; repeat it for each replica")
	flags.StringArrayVar(&o.Names, "name", nil, "`name` of a replica, such as its site; repeat it for each replica")
	flags.StringVar(&f, "f", "auto", fFlagHelp)
	flags.StringVar(&e, "e", "auto", eFlagHelp)
	markRequired(cmd, "dir")
	cmd.MarkFlagsMutuallyExclusive("addr", "host")
	cmd.MarkFlagsMutuallyExclusive("addr", "base-port")
	cmd.RunE = cli.RunFunc(func(context.Context, []string) error {
		if len(o.Addrs) > 0 && !flags.Changed("replicas") {
			o.ReplicaCount = len(o.Addrs)
		}
		var err error
		if o.F, err = parseQuorumFlag("f", f); err != nil {
			return err
		}
		if o.E, err = parseQuorumFlag("e", e); err != nil {
			return err
		}
		layout, err := bootstrap.Init(o)
		if err != nil {
			return err
		}
		printNextSteps(env, o.Dir, layout)
		return nil
	})
	return cmd
}

// Help of the flags that choose the sizes of quorums.
const (
	fFlagHelp = "`number` of replicas that may fail; auto is the largest minority"
	eFlagHelp = "`number` of replicas that may fail before writes need a second round trip; auto is the largest possible"
)

// parseQuorumFlag parses a number or "auto", for which it returns nil.
func parseQuorumFlag(name, text string) (*int, error) {
	if text == "auto" {
		return nil, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 {
		return nil, cli.UsageErrorf("--%s %q: must be a number or auto", name, text)
	}
	return &n, nil
}

// printNextSteps prints what was created and which commands to use next. The paths are relative to the directory that
// the user passed.
func printNextSteps(env *cli.Env, dir string, layout bootstrap.Layout) {
	path := func(absolute string) string {
		inside, err := filepath.Rel(layout.Dir, absolute)
		if err != nil {
			return absolute
		}
		return filepath.Join(dir, inside)
	}
	fmt.Fprintf(env.Stdout, "created cluster %s with %d replicas in %s\n\nStart each replica:\n",
		layout.Cluster, len(layout.ConfigPaths), dir)
	for _, config := range layout.ConfigPaths {
		fmt.Fprintf(env.Stdout, "  epaxos serve --config %s\n", path(config))
	}
	fmt.Fprintf(env.Stdout, "\nThen use the cluster:\n  epaxos put colour blue --profile %s\n", path(layout.ProfilePath))
	fmt.Fprintf(env.Stdout, "\nKeep %s in a safe place, away from the replicas: its key can sign certificates.\n",
		path(layout.AuthorityDir))
}

// markRequired marks a flag as required. It panics if there is no such flag.
func markRequired(cmd *cobra.Command, flag string) {
	if err := cmd.MarkFlagRequired(flag); err != nil {
		panic(err)
	}
}
