package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
)

// automaticAnchor is the value of --anchor that lets the voters choose.
const automaticAnchor = "auto"

func memberSetCommand(env *cli.Env) *cobra.Command {
	c := &memberChange{Env: env}
	var anchor string
	cmd := &cobra.Command{
		Use:   "set [--f N --e N] [--anchor NAME]",
		Short: "Change how many replicas may fail, or choose the anchor",
		Long: `Changes f and e. Of n voters, f may fail without stopping the cluster, and e without
slowing writes down. Slow quorums have n-f voters, and fast quorums have n-e.

The anchor leads the writes of keys that several regions use. The voters choose it by
their round trips, as if all regions wrote equally often. With --anchor, you choose it
instead, for example in the region that writes most. The voters still choose its
deputies, and use another voter while yours is down, slow or loses packets.` + cli.ExitHelpSuffix,
		Example: "  epaxos member set --f 2 --e 1\n  epaxos member set --anchor paris\n  epaxos member set --anchor auto",
		Args:    cobra.NoArgs,
	}
	c.addFlags(cmd, changeTimeout, true)
	cmd.Flags().StringVar(&anchor, "anchor", "", "`name` of the voter that should be the anchor, or auto")
	cmd.MarkFlagsOneRequired("f", "e", "anchor")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		setsQuorums, setsAnchor := cmd.Flags().Changed("f") || cmd.Flags().Changed("e"), cmd.Flags().Changed("anchor")
		return c.withMembers(ctx, func(ctx context.Context) (err error) {
			next := c.members.Clone()
			if setsQuorums {
				err = c.applyQuorumFlags(&next)
			}
			if setsAnchor && err == nil {
				next.PreferredAnchor, err = c.findAnchor(&next, anchor)
			}
			if err != nil {
				return err
			}
			if err := c.propose(ctx, next); err != nil {
				return err
			}
			if setsQuorums {
				c.progressf("f=%d, e=%d from epoch %d on", next.F, next.E, c.members.Epoch)
			}
			if setsAnchor {
				if err := c.awaitPreferredAnchor(ctx, next.PreferredAnchor); err != nil {
					return err
				}
			}
			return c.awaitAndReportMembers(ctx)
		})
	})
	return cmd
}

// findAnchor returns the value of Members.PreferredAnchor for that of --anchor.
func (c *memberChange) findAnchor(next *clients.Members, text string) (name string, err error) {
	if text == automaticAnchor {
		return "", nil
	}
	m, _, err := c.findMember(text)
	if err != nil {
		return "", err
	}
	if !slices.ContainsFunc(next.Voters, func(voter clients.Member) bool { return voter.Name == m.Name }) {
		return "", cli.UsageErrorf("%s is a learner, and only a voter can be the anchor", m.Name)
	}
	quorums := epaxos.Membership{Voters: make([]epaxos.ReplicaID, len(next.Voters)), F: next.F, E: next.E}
	if !quorums.CanHaveAnchor() {
		return "", cli.UsageErrorf("%d voters with f=%d and e=%d cannot have an anchor: that needs three, five or seven "+
			"voters, the largest f, and e above 0", len(next.Voters), next.F, next.E)
	}
	return m.Name, nil
}

// awaitPreferredAnchor waits until the voters have obeyed a choice, which takes another epoch.
func (c *memberChange) awaitPreferredAnchor(ctx context.Context, name string) error {
	if name == "" {
		c.progressf("the voters choose the anchor from epoch %d on", c.members.Epoch)
		return nil
	}
	id := c.members.Named(name)[0].Replica
	for ; ctx.Err() == nil; sleepBeforeRetry(ctx) {
		switch s := c.statusOf(id); {
		case s == nil || s.Status.SlownessMS > 0 || s.Status.LossPercent > 0:
			c.progressf("%s is down, slow or loses packets; it becomes the anchor when it is healthy", name)
			return nil
		case s.Status.Anchor == id:
			c.progressf("%s is the anchor", name)
			return nil
		}
		_ = c.refreshStatuses(ctx) // if this fails, the next round tries again
	}
	return fmt.Errorf("%s has not become the anchor yet: check that limits.homes is not 0 there: %w", name, ctx.Err())
}
