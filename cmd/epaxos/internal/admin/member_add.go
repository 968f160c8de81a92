package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/identity"
)

// memberAddition contains the flags and the state of "member add" and "member replace".
type memberAddition struct {
	memberChange
	clusterDir string
	outDir     string
	addr, name string
	asLearner  bool // whether the new replica stays a learner
	asVoter    bool // whether it is added directly as a voter
	noWait     bool
	joinResult bootstrap.JoinResult
}

func (a *memberAddition) addFlags(cmd *cobra.Command) {
	a.memberChange.addFlags(cmd, catchUpTimeout, true)
	flags := cmd.Flags()
	flags.StringVar(&a.clusterDir, "cluster-dir", "",
		"`directory` that init or restore created (default: that of the profile)")
	flags.StringVar(&a.addr, "addr", "", "`host:port` of the new replica (required)")
	flags.StringVar(&a.outDir, "out", "", "`directory` to create for the new replica (default n<ID> in --cluster-dir)")
	flags.BoolVar(&a.noWait, "no-wait", false, "do not wait for the new replica")
	markRequired(cmd, "addr")
}

func memberAddCommand(env *cli.Env) *cobra.Command {
	a := &memberAddition{memberChange: memberChange{ClientFlags: cli.ClientFlags{Env: env}}}
	cmd := &cobra.Command{
		Use:   "add [NAME] --addr HOST:PORT",
		Short: "Add a replica",
		Long: `Adds a replica. It creates a directory with the key, certificate and configuration, and
prints the command that starts the replica. Move the directory to its machine and run the
command there. Meanwhile, "member add" waits until the replica has caught up, and then makes
it a voter.

If you interrupt it, run "epaxos member promote" later. NAME is the site or region.` +
			cli.ExitHelpSuffix,
		Example: "  epaxos member add --addr d.example:7400 --profile cluster/client.yaml\n" +
			"  epaxos member add tokyo --addr d.example:7400 --learner --no-wait",
		Args: cobra.MaximumNArgs(1),
	}
	a.addFlags(cmd)
	cmd.Flags().BoolVar(&a.asLearner, "learner", false, "do not make it a voter")
	cmd.Flags().BoolVar(&a.asVoter, "voter", false, "make it a voter at once, before it has caught up")
	cmd.MarkFlagsMutuallyExclusive("learner", "voter")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		if len(args) > 0 {
			a.name = args[0]
		}
		return a.withMembers(ctx, func(ctx context.Context) error { return a.add(ctx, 0) })
	})
	return cmd
}

func memberReplaceCommand(env *cli.Env) *cobra.Command {
	a := &memberAddition{memberChange: memberChange{ClientFlags: cli.ClientFlags{Env: env}}}
	cmd := &cobra.Command{
		Use:   "replace ID --addr HOST:PORT",
		Short: "Replace a replica with a new one",
		Long: `Replaces a replica that is lost or retires by a new one, like "epaxos member add" and
"epaxos member remove" in one step. If the old replica still runs, it stays until the new
one has caught up. If it is down, the new one can use its address. If the old one is a local
reader, the new one takes over its prefixes.` + cli.ExitHelpSuffix,
		Example: "  epaxos member replace 3 --addr c.example:7400",
		Args:    cobra.ExactArgs(1),
	}
	a.addFlags(cmd)
	cmd.Flags().StringVar(&a.name, "name", "", "`site` or region of the new replica (default that of the old one)")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		return a.withMembers(ctx, func(ctx context.Context) error {
			old, isVoter, err := a.findMember(args[0])
			if err != nil {
				return err
			}
			a.name, a.asLearner = cmp.Or(a.name, old.Name), !isVoter
			a.asVoter = isVoter && a.statusOf(old.Replica) == nil
			return a.add(ctx, old.Replica)
		})
	})
	return cmd
}

// add creates the directory of a new replica and adds the replica to the members. Depending on the flags, it then waits
// for the replica and promotes it. If old is not 0, the change that gives the new replica its final role also removes
// old.
func (a *memberAddition) add(ctx context.Context, old epaxos.ReplicaID) error {
	id := a.members.NextReplica
	if err := a.makeDirectory(id); err != nil {
		return err
	}
	next, final := a.members.Clone(), a.asLearner || a.asVoter
	next.NextReplica = id + 1
	if final {
		next.Remove(old)
		next.ReplaceLocalReader(old, id)
	}
	own := a.joinResult.Member
	if a.asVoter {
		next.Voters = append(next.Voters, own)
		if err := a.applyQuorumFlags(&next); err != nil {
			return a.removeUnusedDir(err)
		}
	} else {
		next.Learners = append(next.Learners, own)
	}
	if err := a.propose(ctx, next); err != nil {
		return a.removeUnusedDir(err)
	}
	role := clients.RoleLearner
	if a.asVoter {
		role = clients.RoleVoter
	}
	a.progressf("replica %d is a %s in epoch %d; start it:\n  epaxos serve --config %s", id, role, a.members.Epoch,
		a.joinResult.ConfigPath)
	if a.noWait {
		if !final {
			a.progressf("when it has caught up, make it a voter:\n  epaxos member promote %d", id)
		}
		if !final && old != 0 {
			a.progressf("then remove the old one:\n  epaxos member remove %d", old)
		}
		if !final && a.members.IsLocalReader(old) {
			a.progressf("replica %d is a local reader: give its prefixes to replica %d with \"epaxos reads set\"", old, id)
		}
		return a.finish(ctx)
	}
	if err := a.awaitRole(ctx, id, role); err != nil {
		return err
	}
	if final {
		return a.finish(ctx)
	}
	return a.promote(ctx, id, old)
}

// promote makes a learner a voter. If old is not 0, it replaces that voter.
func (c *memberChange) promote(ctx context.Context, id, old epaxos.ReplicaID) error {
	if err := c.awaitEpoch(ctx, c.members.Epoch); err != nil {
		return err
	}
	own, isVoter, found := c.members.Find(id)
	if !found || isVoter {
		return fmt.Errorf("replica %d is not a learner: see \"epaxos member list\"", id)
	}
	next := c.members.Clone()
	next.Remove(id)
	next.Remove(old)
	next.ReplaceLocalReader(old, id)
	next.Voters = append(next.Voters, own)
	if err := c.applyQuorumFlags(&next); err != nil {
		return err
	}
	if err := c.propose(ctx, next); err != nil {
		return err
	}
	c.progressf("replica %d becomes a voter in epoch %d", id, c.members.Epoch)
	if err := c.awaitRole(ctx, id, clients.RoleVoter); err != nil {
		return err
	}
	return c.finish(ctx)
}

func (a *memberAddition) makeDirectory(id epaxos.ReplicaID) error {
	why := "--cluster-dir"
	if a.clusterDir == "" {
		a.clusterDir, why = filepath.Dir(a.Profile), "the profile "+a.Profile
	}
	joined, err := bootstrap.Join(bootstrap.JoinOptions{
		ClusterDir: a.clusterDir, ReplicaDir: a.outDir, Cluster: identity.ClusterID(a.Cluster),
		Members: a.members, Addr: a.addr,
		Name: a.name,
	})
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w\nWhat to do: run this where you ran \"epaxos init\", or set --cluster-dir to the directory "+
			"that it created; its authority issues the certificate of the new replica", err)
	}
	if err != nil {
		return err
	}
	a.joinResult = joined
	if joined.Created {
		a.progressf("created the directory of replica %d: %s", id, joined.Dir)
		if a.outDir == "" {
			a.progressf("it is there because of %s; --out selects another directory", why)
		}
	}
	return nil
}

// removeUnusedDir deletes the directory of a replica, provided that the replica has certainly not been added to the
// cluster. In this case, its ID can be used again.
func (a *memberAddition) removeUnusedDir(err error) error {
	if errors.Is(err, clients.ErrOutcomeUnknown) || !a.joinResult.Created {
		return err
	}
	return errors.Join(err, os.RemoveAll(a.joinResult.Dir))
}

// awaitRole waits until a replica has its new role and has caught up.
func (c *memberChange) awaitRole(ctx context.Context, id epaxos.ReplicaID, role clients.Role) error {
	last, seen := "", time.Time{}
	err := c.client.Admin().AwaitMember(ctx, id, role, func(missing string) {
		if missing != last || time.Since(seen) > 5*time.Second {
			c.progressf("  replica %d %s", id, cli.Sanitize(missing))
			last, seen = missing, time.Now()
		}
	})
	if err != nil {
		return &cli.ExitError{Code: cli.ExitFailed, Err: fmt.Errorf("replica %d has not caught up: %w", id, err)}
	}
	return nil
}
