package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

func memberRemoveCommand(env *cli.Env) *cobra.Command {
	c := &memberChange{Env: env}
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a replica",
		Long: `Removes a replica. If it is running, it stops by itself. Its directory can never be used
again, and the certificates that were issued for its name so far are revoked.` + cli.ExitHelpSuffix,
		Args: cobra.ExactArgs(1),
	}
	c.addFlags(cmd, changeTimeout, true)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		return c.withMembers(ctx, func(ctx context.Context) error {
			old, _, err := c.findMember(args[0])
			if err != nil {
				return err
			}
			next, named := c.members.Clone(), c.members.Named(old.Name)
			for _, m := range named { // the voter, and a learner that replaces it
				next.Remove(m.Replica)
			}
			old, isVoter, _ := c.members.Find(named[0].Replica)
			now, err := c.client.Admin().AgreedTime(ctx)
			if err != nil {
				return err
			}
			next.Revoke(old.Name, now)
			if isVoter || cmd.Flags().Changed("f") || cmd.Flags().Changed("e") {
				if err := c.applyQuorumFlags(&next); err != nil {
					return err
				}
			}
			if err := c.propose(ctx, next); err != nil {
				return err
			}
			c.progressf("removed %s in epoch %d; it needs a new certificate to return", old.Name, c.members.Epoch)
			c.progressf("delete %s from the endpoints of clients, and from --join", cli.Sanitize(old.Addr))
			for _, l := range next.LocalReads {
				if slices.Contains(l.Readers, old.Replica) {
					c.progressf("it was %s local reader of prefix %q", cli.Choose(len(l.Readers) == 1, "the only", "a"), l.Prefix)
				}
			}
			if isVoter && next.F == 0 {
				c.progressf("the cluster stops if any replica fails now: add one with \"epaxos member add\"")
			}
			return c.awaitAndReportMembers(ctx)
		})
	})
	return cmd
}

func memberPromoteCommand(env *cli.Env) *cobra.Command {
	c := &memberChange{Env: env}
	cmd := &cobra.Command{
		Use:   "promote NAME",
		Short: "Make a learner a voter",
		Long:  `Waits until a learner has caught up, and makes it a voter.` + cli.ExitHelpSuffix,
		Args:  cobra.ExactArgs(1),
	}
	c.addFlags(cmd, catchUpTimeout, true)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		return c.withMembers(ctx, func(ctx context.Context) error {
			m, isVoter, err := c.findMember(args[0])
			if err != nil {
				return err
			}
			if isVoter {
				return cli.UsageErrorf("%s is a voter already", m.Name)
			}
			if err := c.awaitRole(ctx, m, clients.RoleLearner); err != nil {
				return err
			}
			return c.promote(ctx, m.Replica)
		})
	})
	return cmd
}

func memberRaiseFormatCommand(env *cli.Env) *cobra.Command {
	c := &memberChange{Env: env}
	cmd := &cobra.Command{
		Use:   "raise-format",
		Short: "Enable new features after an upgrade",
		Long: `Raises the format level of the cluster to the highest that all members support. Run it after
you have upgraded every replica. Older versions cannot join afterwards, and you cannot undo
it.` + cli.ExitHelpSuffix,
		Args: cobra.NoArgs,
	}
	c.addFlags(cmd, changeTimeout, false)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		return c.withMembers(ctx, func(ctx context.Context) error {
			level, err := c.highestCommonFormat()
			if err != nil {
				return err
			}
			next := c.members.Clone()
			if next.Format >= level {
				c.progressf("the format level is %d already, the highest that all members support", next.Format)
				return c.awaitAndReportMembers(ctx)
			}
			next.Format = level
			if err := c.propose(ctx, next); err != nil {
				return err
			}
			c.progressf("format level %d from epoch %d on", level, c.members.Epoch)
			return c.awaitAndReportMembers(ctx)
		})
	})
	return cmd
}

func memberUpdateCommand(env *cli.Env) *cobra.Command {
	c := &memberChange{Env: env}
	var addr string
	cmd := &cobra.Command{
		Use:   "update NAME --addr HOST:PORT",
		Short: "Change the address of a replica",
		Long: `Changes the address of a replica. Use it if the disk of a replica moves to another machine:
run this command, and start the replica there. Without the disk, use "epaxos member replace".

If all replicas have moved already, no address in the profile works. Name one of the new ones
with --endpoint.` + cli.ExitHelpSuffix,
		Example: "  epaxos member update lima --addr new.example:7400\n" +
			"  epaxos member update lima --addr new.example:7400 --endpoint new.example:7400    # it is there already",
		Args: cobra.ExactArgs(1),
	}
	c.addFlags(cmd, changeTimeout, false)
	cmd.Flags().StringVar(&addr, "addr", "", "`host:port` where others reach it from now on (required)")
	markRequired(cmd, "addr")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		return c.withMembers(ctx, func(ctx context.Context) error {
			m, _, err := c.findMember(args[0])
			if err != nil {
				return err
			}
			next := c.members.Clone()
			next.Update(m.Replica, addr)
			if err := c.propose(ctx, next); err != nil {
				return err
			}
			c.progressf("%s is at %s from epoch %d on", m.Name, addr, c.members.Epoch)
			if addr != m.Addr {
				c.progressf("to undo this:\n  epaxos member update %s --addr %s", m.Name, m.Addr)
			}
			return c.awaitAndReportMembers(ctx)
		})
	})
	return cmd
}

// highestCommonFormat returns the highest format level that all members support.
func (c *memberChange) highestCommonFormat() (uint32, error) {
	level := uint32(0)
	for _, m := range slices.Concat(c.members.Voters, c.members.Learners) {
		s := c.statusOf(m.Replica)
		switch {
		case s == nil && c.force:
			continue
		case s == nil && len(replicasConnectedTo(c.statuses, m.Replica)) > 0:
			return 0, fmt.Errorf("replica %d is running, but this machine cannot ask it for its formats: run this command "+
				"on one that reaches %s", m.Replica, m.Addr)
		case s == nil:
			return 0, fmt.Errorf("replica %d does not respond, so we do not know its formats; start it, remove it, or "+
				"use --force", m.Replica)
		case len(s.Status.Formats) != 2:
			return 0, fmt.Errorf("replica %d does not report its formats: upgrade it first", m.Replica)
		}
		if most := s.Status.Formats[1]; level == 0 || most < level {
			level = most
		}
	}
	return level, nil
}
