package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/identity"
)

func memberAddCommand(env *cli.Env) *cobra.Command {
	c := &memberChange{Env: env}
	var asLearner bool
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a replica that waits under a new name",
		Long: `Adds a replica. Start it with a certificate for NAME, an empty directory and --join, before
or after this command. It copies the state as a learner, and becomes a voter when it has
caught up.

If the command is interrupted, run it again.` + cli.ExitHelpSuffix,
		Example: "  epaxos member add tokyo\n" +
			"  epaxos member add tokyo --learner",
		Args: cli.OneArg(identity.CheckName),
	}
	c.addFlags(cmd, catchUpTimeout, true)
	cmd.Flags().BoolVar(&asLearner, "learner", false, "do not make it a voter")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		if err := cli.RefuseFlags(cmd.Flags(), "only applies to a new voter", "f", "e", "force"); asLearner && err != nil {
			return err
		}
		return c.withMembers(ctx, func(ctx context.Context) error {
			member, err := c.approveWaitingReplica(ctx, args[0], c.client.Admin().AddMember)
			if err != nil {
				return err
			}
			_, isVoter, _ := c.members.Find(member.Replica)
			if isVoter || asLearner {
				c.progressf("%s is a %s", member.Name, cli.Choose(isVoter, "voter", "learner"))
				return c.awaitAndReportMembers(ctx)
			}
			return c.promote(ctx, member.Replica)
		})
	})
	return cmd
}

func memberReplaceCommand(env *cli.Env) *cobra.Command {
	c := &memberChange{Env: env}
	cmd := &cobra.Command{
		Use:   "replace NAME",
		Short: "Replace a replica that has lost its disk",
		Long: `Replaces a member that is silent. Start a replica with a certificate for NAME, an empty
directory and --join, at the same or at another address. It copies the state as a learner,
and then takes the place of the member, also as a local reader.

Once it is a learner, the cluster finishes by itself. If the old member works again before
that, it stays, and the new replica is removed. Certificates for NAME stay valid: if the key
was stolen, use "epaxos member remove" and "epaxos member add" instead.` + cli.ExitHelpSuffix,
		Example: "  epaxos member replace lima",
		Args:    cli.OneArg(identity.CheckName),
	}
	c.AddFlags(cmd, catchUpTimeout)
	c.fFlag = "auto"
	c.eFlag = "auto"
	c.DialTimeout = changeTimeout
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		return c.withMembers(ctx, func(ctx context.Context) error {
			before := c.members.Named(args[0])
			member, err := c.approveWaitingReplica(ctx, args[0], c.client.Admin().ReplaceMember)
			if err != nil {
				return err
			}
			if len(before) > 0 && before[0].Replica == member.Replica {
				c.progressf("%s works, and no replica waits to replace it", member.Name)
			} else {
				c.progressf("%s was replaced, and is now replica %d", member.Name, member.Replica)
			}
			return c.awaitAndReportMembers(ctx)
		})
	})
	return cmd
}

// approveWaitingReplica calls AddMember or ReplaceMember, and fetches the resulting members.
func (c *memberChange) approveWaitingReplica(
	ctx context.Context, name string, call func(context.Context, string, func(string)) (clients.Member, error),
) (clients.Member, error) {
	member, err := call(ctx, name, c.progressPrinterFor(name))
	switch { // ExitUnavailable never fits, because an earlier step may have changed the members
	case err != nil && ctx.Err() != nil:
		return member, &cli.ExitError{Code: cli.ExitOutcomeUnknown, Err: fmt.Errorf("%w\nThe replica may be a learner "+
			"already, and then continues to copy the state. To finish, run the command again", err)}
	case err != nil:
		return member, &cli.ExitError{Code: cli.ExitFailed, Err: err}
	}
	c.hasChanged = true
	return member, c.refreshStatuses(ctx)
}

// promote makes a learner a voter.
func (c *memberChange) promote(ctx context.Context, id epaxos.ReplicaID) error {
	if err := c.awaitEpoch(ctx, c.members.Epoch); err != nil {
		return err
	}
	own, isVoter, found := c.members.Find(id)
	switch {
	case !found || isVoter:
		return fmt.Errorf("replica %d is not a learner: see \"epaxos member list\"", id)
	case len(c.members.Named(own.Name)) > 1:
		return fmt.Errorf("%s replaces the voter of its name: wait for it with \"epaxos member replace\"", own.Name)
	}
	next := c.members.Clone()
	next.Remove(id)
	next.Voters = append(next.Voters, own)
	if err := c.applyQuorumFlags(&next); err != nil {
		return err
	}
	if err := c.propose(ctx, next); err != nil {
		return err
	}
	c.progressf("%s becomes a voter in epoch %d", own.Name, c.members.Epoch)
	if err := c.awaitRole(ctx, own, clients.RoleVoter); err != nil {
		return err
	}
	return c.awaitAndReportMembers(ctx)
}

// awaitRole waits until a replica has its new role and has caught up.
func (c *memberChange) awaitRole(ctx context.Context, m clients.Member, role clients.Role) error {
	if err := c.client.Admin().AwaitMember(ctx, m.Replica, role, c.progressPrinterFor(m.Name)); err != nil {
		return &cli.ExitError{Code: cli.ExitFailed, Err: fmt.Errorf("%s has not caught up: %w", m.Name, err)}
	}
	return nil
}

// progressPrinterFor returns a function that prints what a replica is missing. It repeats a text at most every 30
// seconds.
func (c *memberChange) progressPrinterFor(name string) func(missing string) {
	last, printedAt := "", time.Time{}
	return func(missing string) {
		if missing != last || time.Since(printedAt) > 30*time.Second {
			c.progressf("  %s %s", name, cli.Sanitize(missing))
			last, printedAt = missing, time.Now()
		}
	}
}
