package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/daemon"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/server"
)

func memberForceCommand(env *cli.Env) *cobra.Command {
	var file string
	var yes bool
	cmd := &cobra.Command{
		Use:   "force-new-cluster --config FILE",
		Short: "Recover from the permanent loss of a quorum",
		Long: `Use this only if so many replicas are lost forever that the rest cannot form a quorum. It
makes one surviving replica the only member of the cluster. Writes that only the lost
replicas knew are lost.

Choose the survivor that has executed the most commands, stop it, and run this on its
machine. Without --yes, it only prints what may be lost. Then start the replica, and add
others with "epaxos member add". NEVER start another old replica again.`,
		Example: "  epaxos member force-new-cluster --config cluster/n2/config.yaml",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&file, "config", "", "configuration `file` of the surviving replica (required)")
	cmd.Flags().BoolVar(&yes, "yes", false, "confirm the loss of data")
	markRequired(cmd, "config")
	cmd.RunE = cli.RunFunc(func(context.Context, []string) error {
		settings, err := config.Load(config.Source{File: file})
		if err != nil {
			return fmt.Errorf("cannot use the configuration:\n%w", err)
		}
		survivor, err := server.OpenSurvivor(daemon.ServerConfig(settings), kv.Machine{})
		if err != nil {
			return daemon.WithAdvice(fmt.Errorf("recover the cluster with replica %d: %w", settings.Replica, err))
		}
		return errors.Join(forceNewCluster(env, survivor, settings, file, yes), survivor.Close())
	})
	return cmd
}

func forceNewCluster(env *cli.Env, survivor *server.Survivor, settings config.Config, file string, yes bool) error {
	printLosses(env, survivor, settings)
	if !yes {
		return errors.New("nothing was changed: use --yes to confirm")
	}
	members, err := survivor.Force()
	if err != nil {
		return err
	}
	fmt.Fprintf(env.Stdout, "\nreplica %d is the only member of cluster %s, in epoch %d; start it, and add others:\n"+
		"  epaxos serve --config %s\n  epaxos member add --addr HOST:PORT --endpoint %s\n",
		settings.Replica, settings.Cluster, members.Epoch, file, cli.Sanitize(members.Voters[0].Addr))
	return nil
}

// printLosses prints which commands and epochs are lost if the survivor continues alone, and warns against starting the
// other replicas.
func printLosses(env *cli.Env, s *server.Survivor, settings config.Config) {
	fmt.Fprintf(env.Stdout, "replica %d of cluster %s is a %s in epoch %d, of %d voters\n", settings.Replica,
		settings.Cluster, s.Role, s.Members.Epoch, len(s.Members.Voters))
	if s.NewestEpoch > s.Members.Epoch {
		fmt.Fprintf(env.Stdout, "it knows that epoch %d exists: everything since the end of epoch %d is lost\n",
			s.NewestEpoch, s.Members.Epoch)
	}
	missing := 0
	for _, l := range s.Losses {
		if l.Missing > 0 {
			fmt.Fprintf(env.Stdout,
				"  %d commands of replica %d, between %d and %d, are lost, because it has not executed them\n",
				l.Missing, l.Replica, l.From, l.To)
			missing += l.Missing
		}
	}
	if missing == 0 && s.Role == clients.RoleVoter {
		fmt.Fprintln(env.Stdout, "it has executed all commands that it knows")
	}
	fmt.Fprint(env.Stdout, `
Writes that only the other replicas knew are lost, even if clients got an acknowledgement. NEVER start another
old member again, neither on its directory nor on a copy: enough of them would form a second cluster with the
same ID.
`)
}
