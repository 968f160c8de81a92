package replica

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/watch"
	"github.com/epaxos/epaxos/internal/wire"
)

// Watches (section H of docs/protocol.md).

// WatchConfig limits the resources for watches.
type WatchConfig struct {
	JournalBytes int // recent changes kept in memory, for watches that reconnect; 0 is 16 MiB
	PollsMax     int // number of waiting polls; 0 is 16384
}

// JournalBytes is enough for about 90,000 small changes.
const JournalBytes = 16 << 20

const pollsMaxDefault = 1 << 14

var (
	// ErrInvalidWatch means that no replica can serve this watch.
	ErrInvalidWatch = errors.New("this cannot be watched")
	// ErrTooManyPolls means that too many polls are already waiting at this replica.
	ErrTooManyPolls = watch.ErrCrowded
)

// Poll is one request of a watch for the next changes.
type Poll struct {
	Proposal epaxos.ProposalID
	Request  wire.WatchRequest
	User     string     // see epaxos.Request
	After    wire.Token // for a new watch: its first result must include everything that this token covers
}

// initWatches creates the journal. It will stay empty if the state machine does not report changes.
func (n *Node) initWatches() {
	w := n.config.Watches
	n.watches = watch.New(cmp.Or(w.JournalBytes, JournalBytes), cmp.Or(w.PollsMax, pollsMaxDefault))
	n.watched, _ = n.config.Machine.(execution.Watchable)
}

// Watch requests the changes that a watch token does not cover. Execute will return the answer, perhaps many turns
// later. Its result is a wire.WatchResult. If this replica is no longer able to serve the watch, the answer is Void,
// and the client can continue at another replica.
func (n *Node) Watch(now time.Duration, p Poll) error {
	n.advance(now)
	if err := n.takesWork(); err != nil {
		return err
	}
	poll, err := n.poll(&p)
	if err != nil {
		return err
	}
	if may, err := n.state.MayRead(p.User, poll.From, poll.End); err != nil || !may {
		n.fault = cmp.Or(n.fault, err)
		return cmp.Or(err, error(state.Forbidden))
	}
	err = n.watches.Open(poll)
	if errors.Is(err, watch.ErrSpan) {
		return fmt.Errorf("%w: %w", ErrInvalidWatch, err)
	}
	return err
}

func (n *Node) poll(p *Poll) (watch.Poll, error) {
	r := &p.Request
	poll := watch.Poll{
		ID: p.Proposal, User: p.User, From: string(r.From), End: string(r.End), State: r.State,
		BytesMax: int(min(r.BytesMax, wire.WatchBytesMax)),
		History:  n.members.History,
	}
	switch {
	case n.watched == nil:
		return poll, fmt.Errorf("%w: the state machine does not report changes", ErrInvalidWatch)
	case poll.End != "" && poll.End <= poll.From:
		return poll, fmt.Errorf("%w: no key is between %q and %q", ErrInvalidWatch, poll.From, poll.End)
	case len(r.Token) > 0:
		token, err := wire.DecodeWatchToken(r.Token)
		if err != nil {
			return poll, fmt.Errorf("%w: its token: %w", ErrInvalidWatch, err)
		}
		if token.History == n.members.History && token.Told.Epoch > n.members.Epoch {
			return poll, ErrBehind
		}
		poll.Token = &token
		return poll, nil
	case n.foreign(&p.After):
		return poll, fmt.Errorf("%w: the token of the previous request: %w", ErrInvalidWatch, ErrOtherHistory)
	case p.After.Epoch > n.members.Epoch,
		p.After.Epoch == n.members.Epoch && len(p.After.Deps) != n.membership.N():
		return poll, ErrBehind
	}
	footprint := epaxos.Footprint{{
		Mode: epaxos.Read, Space: epaxos.SpaceState, Range: true, Key: poll.From, End: poll.End,
	}}
	poll.Ready = func() bool { return n.covers(p.After) || n.graph.ConflictsExecuted(footprint, p.After.Deps) }
	return poll, nil
}

// EndWatch removes a poll after its timeout. It returns an empty result with a current token, or nil if this replica
// doesn't know whether there were changes.
func (n *Node) EndWatch(id epaxos.ProposalID) (result []byte) { return n.watches.End(id) }

// AbortWatches removes all polls, which causes the clients to continue at other replicas.
func (n *Node) AbortWatches() []Answer { return voided(n.watches.Void(), nil) }

func voided(ids []epaxos.ProposalID, answers []Answer) []Answer {
	for _, id := range ids {
		answers = append(answers, Answer{Proposal: id, Aborted: true})
	}
	return answers
}

// serveWatches responds to the polls that have been waiting for the new changes.
func (n *Node) serveWatches(answers []Answer) ([]Answer, error) {
	if n.endWatches {
		n.endWatches = false
		answers = append(answers, n.AbortWatches()...)
	}
	told, err := n.watches.Serve(site{n})
	if err != nil {
		n.fault = fmt.Errorf("watch: %w", err)
	}
	n.more = n.more || n.watches.Due()
	for _, a := range told {
		answers = append(answers, Answer{Proposal: a.ID, Result: a.Result})
	}
	return answers, n.fault
}

// site gives a poll access to the state.
type site struct{ n *Node }

func (s site) Event(c *execution.Change) (e execution.Event, ok bool, err error) {
	return s.n.watched.Event(c)
}

func (s site) Scan(from, to string, visit func(key string, value []byte) bool) error {
	return s.n.state.Scan(epaxos.SpaceState, from, to, visit)
}

func (s site) Work() uint64 { return s.n.state.Work() }

// noteExecuted adds executed commands without changes to the journal.
func (n *Node) noteExecuted(ids []epaxos.InstanceID) {
	for _, id := range ids {
		n.watches.Executed(id.Replica, id.Slot, nil)
	}
}

// restartWatches clears the journal, which will continue after the last executed command. It returns void answers for
// all waiting polls (rule H5).
func (n *Node) restartWatches(answers []Answer) []Answer {
	executed := wire.InstanceSet{Epoch: n.members.Epoch}
	if n.graph != nil {
		for column, slot := range n.graph.Executed() {
			executed.AddUpTo(n.membership.Voters[column], 1, slot)
		}
		for _, id := range n.graph.ExecutedAbove() {
			executed.Add(id.Replica, id.Slot)
		}
	}
	return voided(n.watches.Restart(executed), answers)
}

// continueWatches continues the journal in the next epoch, provided that this replica is a voter in it.
func (n *Node) continueWatches(answers []Answer) []Answer {
	if n.core == nil {
		return n.restartWatches(answers)
	}
	n.watches.Begin(n.members.Epoch)
	return answers
}
