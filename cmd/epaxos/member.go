package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/epaxos"
)

func memberCommand(sh *shell) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "member",
		Short: "List and change the members of the cluster",
		Long: `Lists and changes the members of a running cluster. Clients follow by themselves.

Voters decide about writes. Learners only copy the state. A new replica starts as a learner,
and becomes a voter when it has caught up.

If two people change the members at the same time, one change wins. The other one has no
effect, and its exit code is 5.`,
		Example: "  epaxos member add --addr d.example:7400          # add a replica\n" +
			"  epaxos member replace 3 --addr c.example:7400    # replace a broken one",
		Args: cobra.NoArgs, GroupID: groupCluster,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(
		memberListCommand(sh), memberAddCommand(sh), memberRemoveCommand(sh), memberReplaceCommand(sh),
		memberPromoteCommand(sh), memberSetCommand(sh), memberRaiseCommand(sh),
		memberUpdateCommand(sh), memberForceCommand(sh),
	)
	return cmd
}

// changeTimeout is how long a change can take, and waitTimeout is how long it can take until the new replica has been
// started and has caught up.
const (
	changeTimeout = 30 * time.Second
	waitTimeout   = 15 * time.Minute
)

// change is a membership change.
type change struct {
	connection
	f, e   string // "auto" or a number
	force  bool
	client *clients.Client
	before clients.Members // newest members that any replica reported
	all    []replicaStatus
}

func (c *change) addFlags(cmd *cobra.Command, timeout time.Duration, quorums bool) {
	c.f, c.e = "auto", "auto"
	c.connection.addFlags(cmd, timeout)
	c.dialTimeout = changeTimeout
	if quorums {
		cmd.Flags().StringVar(&c.f, "f", "auto", fFlagHelp)
		cmd.Flags().StringVar(&c.e, "e", "auto",
			eFlagHelp)
	}
	cmd.Flags().BoolVar(&c.force, "force", false, "allow it even if too few voters are running, or only one remains")
}

// run connects, fetches the members, and calls f.
func (c *change) run(ctx context.Context, f func(context.Context) error) error {
	return c.with(ctx, func(ctx context.Context, client *clients.Client) error {
		c.client = client
		if err := c.look(ctx); err != nil {
			return err
		}
		return f(ctx)
	})
}

// look fetches the status of all replicas.
func (c *change) look(ctx context.Context) error {
	all, newest, err := askMembers(ctx, c.client)
	if err != nil {
		return err
	}
	c.all, c.before = all, newest.Members
	return nil
}

// lookUntil waits until a replica reports an epoch. The first replica to execute the change may be the one that is
// being removed.
func (c *change) lookUntil(ctx context.Context, epoch uint64) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	for {
		err := c.look(ctx)
		if err == nil && c.before.Epoch >= epoch {
			return nil
		}
		if pause(ctx); ctx.Err() != nil {
			return cmp.Or(err, fmt.Errorf("no replica that responds has begun epoch %d: \"epaxos member list\" shows when "+
				"one has", epoch))
		}
	}
}

// quorums applies --f and --e.
func (c *change) quorums(next *clients.Members) error {
	f, err := quorumFlag("f", c.f)
	if err != nil {
		return err
	}
	e, err := quorumFlag("e", c.e)
	if err != nil {
		return err
	}
	auto := -1
	next.SetFaultTolerance(*cmp.Or(f, &auto), *cmp.Or(e, &auto))
	return nil
}

// propose changes the members. It returns when the change has taken effect.
func (c *change) propose(ctx context.Context, next clients.Members) error {
	var options []clients.ChangeOption
	if c.force {
		options = append(options, clients.Force())
	}
	after, err := c.client.Admin().ChangeMembers(ctx, next, options...)
	switch {
	case errors.Is(err, clients.ErrSuperseded):
		return &failure{code: exitSuperseded, err: fmt.Errorf("nothing was changed: %w", err)}
	case clients.OutcomeOf(err) == clients.Unknown:
		return fmt.Errorf("change the members; see \"epaxos member list\" for the current members: %w", err)
	case err != nil:
		return fmt.Errorf("change the members: %w", err)
	}
	c.before = after
	return nil
}

// status returns the status of a replica, or nil if it did not respond.
func (c *change) status(id epaxos.ReplicaID) *replicaStatus {
	for i := range c.all {
		if c.all[i].Replica == id && c.all[i].Reachable {
			return &c.all[i]
		}
	}
	return nil
}

// member parses the id of a member.
func (c *change) member(text string) (m clients.Member, votes bool, err error) {
	id, err := strconv.ParseUint(text, 10, 32)
	if err != nil || id == 0 {
		return m, false, usage("%q is not the ID of a replica", text)
	}
	m, votes, found := c.before.Find(epaxos.ReplicaID(id))
	if !found {
		return m, false, fmt.Errorf("replica %d is not a member: see \"epaxos member list\"", id)
	}
	return m, votes, nil
}

// say prints the progress, on standard error if the output is JSON.
func (c *change) say(format string, args ...any) {
	out := c.sh.out
	if c.output == formJSON {
		out = c.sh.err
	}
	fmt.Fprintf(out, format+"\n", args...)
}

// done updates the profile and prints the new members.
func (c *change) done(ctx context.Context) error {
	if err := c.lookUntil(ctx, c.before.Epoch); err != nil {
		return err
	}
	if err := c.updateProfile(); err != nil {
		return err
	}
	return showMembers(&c.connection, c.all)
}

// updateProfile writes the addresses of the current voters to the profile, so that later commands can find them. If a
// voter is not listening at its new address yet, we keep the endpoint where it responds now.
func (c *change) updateProfile() error {
	var endpoints []string
	for _, v := range c.before.Voters {
		endpoints = append(endpoints, v.Addr)
	}
	voters := len(endpoints)
	for _, r := range c.client.Replicas() {
		if _, votes, _ := c.before.Find(r.Replica); votes && !slices.Contains(endpoints, r.Via) {
			endpoints = append(endpoints, r.Via)
		}
	}
	changed, err := profile.Update(c.profile, c.before.History, endpoints)
	if changed {
		c.say("updated the addresses in %s for epoch %d; update its copies, too", c.profile, c.before.Epoch)
	}
	if old := endpoints[voters:]; changed && len(old) > 0 {
		c.say("it keeps %s until the next change, because a replica still responds there", strings.Join(old, ", "))
	}
	return err
}

// pause waits before the next attempt.
func pause(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(200 * time.Millisecond):
	}
}
