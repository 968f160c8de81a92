package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
)

func memberCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "member",
		Short: "List and change the members of the cluster",
		Long: `Lists and changes the members of a running cluster. Clients follow by themselves.

Voters decide about writes. Learners only copy the state. A new replica starts as a learner,
and becomes a voter when it has caught up.

If two people change the members at the same time, one change wins. The other one has no
effect, and its exit code is 5.`,
		Example: "  epaxos member add tokyo       # add a replica that waits under a new name\n" +
			"  epaxos member replace lima    # replace one that has lost its disk",
		GroupID: cli.GroupCluster,
	}
	cmd.AddCommand(
		cli.MarkReadOnly(memberListCommand(env)), memberAddCommand(env), memberRemoveCommand(env), memberReplaceCommand(env),
		memberPromoteCommand(env), memberSetCommand(env), memberRaiseFormatCommand(env),
		memberUpdateCommand(env),
	)
	return cmd
}

// changeTimeout is how long a change can take, and catchUpTimeout is how long it can take until the new replica has
// been started and has caught up.
const (
	changeTimeout  = 30 * time.Second
	catchUpTimeout = 15 * time.Minute
)

// memberChange contains the flags and the state that the subcommands of "member" need to change the members.
type memberChange struct {
	cli.ClientFlags
	fFlag, eFlag string // "auto" or a number
	force        bool
	client       *clients.Client
	members      clients.Members // newest members that any replica reported
	statuses     []cli.ReplicaStatus
	hasChanged   bool // whether a change of this command has taken effect
}

func (c *memberChange) addFlags(cmd *cobra.Command, timeout time.Duration, quorums bool) {
	c.fFlag, c.eFlag = "auto", "auto"
	c.ClientFlags.AddFlags(cmd, timeout)
	c.DialTimeout = changeTimeout
	cli.MayExitWith(cmd, cli.ExitSuperseded)
	if quorums {
		cmd.Flags().StringVar(&c.fFlag, "f", "auto", fFlagHelp)
		cmd.Flags().StringVar(&c.eFlag, "e", "auto", eFlagHelp)
	}
	cmd.Flags().BoolVar(&c.force, "force", false, "allow it even if too few voters are running, or only one remains")
}

// withMembers connects, fetches the members, and calls f. If f fails after it has changed the members, the exit code
// does not say that nothing was changed.
func (c *memberChange) withMembers(ctx context.Context, f func(context.Context) error) error {
	if err := c.applyQuorumFlags(&clients.Members{}); err != nil { // check them before anything waits or changes
		return err
	}
	ctx, stop := cli.CancelOnSignal(ctx) // so that the command says whether the members have changed
	defer stop()
	return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
		c.client = client
		if err := c.refreshStatuses(ctx); err != nil {
			return err
		}
		err := f(ctx)
		if c.hasChanged && err != nil && !errors.Is(err, clients.ErrOutcomeUnknown) {
			return &cli.ExitError{Code: cli.ExitFailed, Err: fmt.Errorf("the members have changed, but a later step failed; "+
				"\"epaxos member list\" shows their state: %w", err)}
		}
		return err
	})
}

// refreshStatuses fetches the status of all replicas.
func (c *memberChange) refreshStatuses(ctx context.Context) error {
	all, newest, err := cli.FetchStatusesAndNewest(ctx, c.client)
	if err != nil {
		return err
	}
	c.statuses, c.members = all, newest.Members
	return nil
}

// awaitEpoch waits until a replica reports an epoch. This can take a while after the change was confirmed, because the
// confirmation may come from the replica that is being removed.
func (c *memberChange) awaitEpoch(ctx context.Context, epoch uint64) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	for {
		err := c.refreshStatuses(ctx)
		if err == nil && c.members.Epoch >= epoch {
			return nil
		}
		sleepBeforeRetry(ctx)
		if ctx.Err() != nil {
			return cmp.Or(err, fmt.Errorf("no replica that responds has begun epoch %d: \"epaxos member list\" shows when "+
				"one has", epoch))
		}
	}
}

// applyQuorumFlags applies --f and --e.
func (c *memberChange) applyQuorumFlags(next *clients.Members) error {
	f, err := parseQuorumFlag("f", c.fFlag)
	if err != nil {
		return err
	}
	e, err := parseQuorumFlag("e", c.eFlag)
	if err != nil {
		return err
	}
	auto := -1
	next.SetFaultTolerance(*cmp.Or(f, &auto), *cmp.Or(e, &auto))
	return nil
}

// propose changes the members to next, which must be a changed copy of c.members. It returns when the change has
// taken effect.
func (c *memberChange) propose(ctx context.Context, next clients.Members) error {
	var options []clients.ChangeOption
	if c.force {
		options = append(options, clients.Force())
	}
	after, err := c.client.Admin().ChangeMembers(ctx, c.members, next, options...)
	switch {
	case errors.Is(err, clients.ErrSuperseded):
		return &cli.ExitError{Code: cli.ExitSuperseded, Err: fmt.Errorf("this change has no effect: %w", err)}
	case clients.OutcomeOf(err) == clients.Unknown:
		return fmt.Errorf("change the members; see \"epaxos member list\" for the current members: %w", err)
	case err != nil:
		return fmt.Errorf("change the members: %w", err)
	}
	c.members, c.hasChanged = after, true
	return nil
}

// statusOf returns the status of a replica, or nil if it did not respond.
func (c *memberChange) statusOf(id epaxos.ReplicaID) *cli.ReplicaStatus {
	for i := range c.statuses {
		if c.statuses[i].Replica == id && c.statuses[i].Reachable {
			return &c.statuses[i]
		}
	}
	return nil
}

// findMember returns the member with a name, or else with this ID, and whether it is a voter. While a learner replaces
// a voter, the name means the learner.
func (c *memberChange) findMember(text string) (m clients.Member, isVoter bool, err error) {
	id, _ := strconv.ParseUint(text, 10, 32) // no member has the ID 0
	if named := c.members.Named(text); len(named) > 0 {
		id = uint64(named[len(named)-1].Replica)
	}
	m, isVoter, found := c.members.Find(epaxos.ReplicaID(id))
	if !found {
		return m, false, fmt.Errorf("%s is not a member: see \"epaxos member list\"", text)
	}
	return m, isVoter, nil
}

// progressf prints the progress, on standard error if the output is JSON.
func (c *memberChange) progressf(format string, args ...any) {
	out := c.Env.Stdout
	if c.Output == cli.FormatJSON {
		out = c.Env.Stderr
	}
	fmt.Fprintf(out, format+"\n", args...)
}

// awaitAndReportMembers waits until a replica reports the new epoch, updates the profile and prints the new members.
func (c *memberChange) awaitAndReportMembers(ctx context.Context) error {
	if err := c.awaitEpoch(ctx, c.members.Epoch); err != nil {
		return err
	}
	if err := c.updateProfile(); err != nil {
		return err
	}
	return printMembers(&c.ClientFlags, c.statuses)
}

// sleepBeforeRetry waits for 200 ms, or until ctx ends.
func sleepBeforeRetry(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(200 * time.Millisecond):
	}
}
