package replica

import (
	"bytes"
	"cmp"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/journal"
	"github.com/epaxos/epaxos/internal/replica/watch"
	"github.com/epaxos/epaxos/internal/wire"
)

// What connects the node to package watch. A watch is a series of polls, each with a token that says which changes its
// client has. So it can continue at any voter (section H of docs/internals/protocol).

// WatchConfig limits the resources for watches.
type WatchConfig struct {
	RecentBytes int // recent changes kept in memory, for watches that reconnect; 0 is 16 MiB
	PollsMax    int // number of waiting polls; 0 is 16384
}

var (
	// ErrInvalidWatch means that no replica can serve this watch.
	ErrInvalidWatch = wire.Refuse(wire.CodeInvalid, "this cannot be watched")
	// ErrTooManyPolls means that too many polls are already waiting at this replica.
	ErrTooManyPolls = watch.ErrTooManyPolls
)

// Poll is one request of a watch for the next changes.
type Poll struct {
	Proposal  epaxos.ProposalID
	Request   wire.WatchRequest
	User      string         // the name in the client's certificate
	ReadToken wire.ReadToken // for a new watch: its first result must include everything that this token covers
}

// initWatches sets up the recent changes and the journal. They stay empty if the state machine does not report changes.
func (n *Node) initWatches() {
	w := n.config.Watches
	n.watches = watch.New(cmp.Or(w.RecentBytes, RecentBytes), cmp.Or(w.PollsMax, pollsMaxDefault))
	n.journal.Options = journal.Options{Exclude: n.config.Journal.Exclude, BlockBytes: n.config.Journal.BlockBytes}
	if files := n.config.Journal.Files; files != nil {
		n.journal.Restart(0, wire.JournalMark{UnixMillis: journal.LastMillis(files)}) // keeps the time from going back
	}
}

// Watch requests the changes that a watch token does not cover. Execute returns the answer, perhaps many turns later.
// Its result is a wire.WatchResult. If this replica is no longer able to serve the watch, the answer is Aborted, and
// the client can continue at another replica.
func (n *Node) Watch(now time.Duration, p Poll) error {
	n.advanceClock(now)
	if err := n.checkMayWatch(p.User, p.Request.From, p.Request.End); err != nil {
		return err
	}
	poll, err := n.newPoll(&p)
	if err != nil {
		return err
	}
	if p.Request.Offer != nil {
		return n.openOfferPoll(&p, poll.CanBegin)
	}
	if canBegin := poll.CanBegin; !n.knowsEarlierPurges() {
		poll.CanBegin = func() bool { return n.knowsEarlierPurges() && (canBegin == nil || canBegin()) }
	}
	return n.watches.Open(poll)
}

// checkMayWatch returns an error unless this replica can show a user the changes of the keys in [from, end).
func (n *Node) checkMayWatch(user string, from, end []byte) error {
	if err := n.checkMayPropose(); err != nil {
		return err
	}
	switch {
	case !n.config.Machine.IsWatchable():
		return fmt.Errorf("%w: the state machine does not report changes", ErrInvalidWatch)
	case len(end) > 0 && bytes.Compare(end, from) <= 0:
		return fmt.Errorf("%w: no key is between %.64q and %.64q", ErrInvalidWatch, from, end)
	}
	mayRead, err := n.state.MayRead(user, string(from), string(end))
	n.fatalErr = cmp.Or(n.fatalErr, err)
	if err == nil && !mayRead {
		return state.Forbidden
	}
	return err
}

// decodeWatchToken decodes the token of a request for the keys in [from, end). It returns nil if there is none.
func (n *Node) decodeWatchToken(encoded, from, end []byte) (*wire.WatchToken, error) {
	if len(encoded) == 0 {
		return nil, nil
	}
	token, err := wire.DecodeWatchToken(encoded)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: its token: %w", ErrInvalidWatch, err)
	case token.LineageID == n.members.LineageID && token.Delivered.Epoch > n.members.Epoch:
		return nil, ErrBehind
	case !token.IsFor(from, end):
		return nil, fmt.Errorf("%w: the token belongs to a watch of other keys", ErrInvalidWatch)
	}
	return &token, nil
}

// knowsEarlierPurges reports whether this replica has executed the purges that it may have missed before its start. The
// replies to its clock queries tell it how far it must execute. A replica without a clock sends none, so it always
// returns true.
func (n *Node) knowsEarlierPurges() bool {
	return n.hasCaughtUpSinceStart || n.config.Expiry.WallClock == nil
}

// newPoll converts a request, and says how much this replica must have executed to serve it.
func (n *Node) newPoll(p *Poll) (poll watch.Poll, err error) {
	r := &p.Request
	poll = watch.Poll{
		ID: p.Proposal, User: p.User, From: string(r.From), End: string(r.End), WithState: r.WithState,
		BytesMax: r.PageBytes(), LineageID: n.members.LineageID, FromFiles: n.watchFromFiles(p.User, *r),
	}
	if poll.Token, err = n.decodeWatchToken(r.Token, r.From, r.End); err != nil {
		return poll, err
	}
	footprint := epaxos.Footprint{{
		Mode: epaxos.Read, Space: epaxos.SpaceState, Range: true, Key: poll.From, End: poll.End,
	}}
	switch {
	case poll.Token != nil:
		poll.HasExecutedWrites = func(s *wire.InstanceSet) bool { return n.conflictsExecuted(footprint, s) }
		return poll, nil
	case n.fromOtherLineage(&p.ReadToken):
		return poll, fmt.Errorf("the token of the request before the watch: %w", ErrOtherLineage)
	case p.ReadToken.Epoch > n.members.Epoch,
		p.ReadToken.Epoch == n.members.Epoch && len(p.ReadToken.Deps) != n.membership.N():
		return poll, ErrBehind
	}
	poll.CanBegin = func() bool {
		return n.fromEarlierEpoch(p.ReadToken) || n.graph.ConflictsExecuted(footprint, p.ReadToken.Deps)
	}
	return poll, nil
}

// conflictsExecuted reports whether all instances that interfere with a footprint are executed, up to the highest ones
// in a set. It returns false unless the set is of the current epoch.
func (n *Node) conflictsExecuted(footprint epaxos.Footprint, s *wire.InstanceSet) bool {
	upTo := make(epaxos.Dependencies, n.membership.N())
	for _, c := range s.Columns {
		column, ok := n.membership.Column(c.Replica)
		if !ok {
			return false
		}
		upTo[column] = c.Prefix
		if len(c.Above) > 0 {
			upTo[column] = c.Above[len(c.Above)-1].Last
		}
	}
	return s.Epoch == n.members.Epoch && n.graph.ConflictsExecuted(footprint, upTo)
}

// ExpirePoll removes a poll after its timeout. It returns an empty result with a current token, or nil if this replica
// does not know whether there were changes.
func (n *Node) ExpirePoll(id epaxos.ProposalID) (result []byte) {
	n.histories.remove(id)
	if n.offers.Expire(id) {
		return encodeOffer(0)
	}
	return n.watches.Expire(id)
}

// AbortWatches removes all polls and requests for history, which causes the clients to continue at other replicas.
func (n *Node) AbortWatches() []Answer {
	return n.histories.abortAll(appendAborted(n.watches.AbortAll(), appendAborted(n.offers.AbortAll(), nil)))
}

func appendAborted(ids []epaxos.ProposalID, answers []Answer) []Answer {
	for _, id := range ids {
		answers = append(answers, Answer{Proposal: id, Aborted: true})
	}
	return answers
}

// serveWatches responds to the polls that have been waiting for the new changes.
func (n *Node) serveWatches(answers []Answer) ([]Answer, error) {
	if n.mustAbortWatches {
		n.mustAbortWatches = false
		answers = append(answers, n.AbortWatches()...)
	}
	responses, err := n.watches.Serve(watchSource{n}, n.newSharedBudget())
	if err != nil {
		n.fatalErr = fmt.Errorf("watch: %w", err)
	}
	n.workLeft = n.workLeft || n.watches.HasWork()
	for _, a := range responses {
		answers = append(answers, Answer{Proposal: a.ID, Result: a.Result, Read: a.Read})
	}
	answers = n.serveOffers(n.serveHistories(answers))
	return answers, n.fatalErr
}

// watchSource gives a poll access to the state.
type watchSource struct{ n *Node }

func (s watchSource) Event(c *execution.Change) (execution.Event, bool, error) {
	return s.n.config.Machine.Event(c)
}

func (s watchSource) Scan(from, to string, visit func(key string, value []byte) bool) (string, error) {
	scan := state.Scan{Space: epaxos.SpaceState, From: from, To: to, InParts: true}
	return s.n.state.Scan(scan, visit)
}

func (s watchSource) Visibility(user string) (*state.Visibility, error) {
	return s.n.state.Visibility(user)
}

func (s watchSource) Work() uint64 { return s.n.state.Work() }

// restartWatches clears the recent changes, which continue after the last executed command. It returns aborted
// answers for all waiting polls (rule H5).
func (n *Node) restartWatches(answers []Answer) []Answer {
	executed := wire.InstanceSet{Epoch: n.members.Epoch}
	if n.isVoter() {
		executed = n.instancesUpTo(n.graph.Executed())
		for _, id := range n.graph.ExecutedAbove() {
			executed.Add(id.Replica, id.Slot)
		}
	}
	n.journal.Restart(n.members.LineageID, wire.JournalMark{Executed: executed.Clone(), UnixMillis: n.journalUnixMillis()})
	answers = appendAborted(n.offers.AbortAll(), answers)
	return n.histories.abortAll(appendAborted(n.watches.Restart(executed), answers))
}

// continueWatches continues the recent changes in the next epoch, provided that this replica is a voter in it.
func (n *Node) continueWatches(answers []Answer) []Answer {
	if !n.isVoter() {
		return n.restartWatches(answers)
	}
	n.watches.BeginEpoch(n.members.Epoch)
	return answers
}
