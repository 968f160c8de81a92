package watch

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
)

// The open polls of a replica. Thousands may be open, and a turn has little time for them. So a poll is only examined
// when it may have an answer: it is runnable, waits for a change in its range, or is stalled until the replica has
// executed or saved more. This file moves polls between these states, and response.go builds their answers.

// ErrTooManyPolls means that too many polls are already open.
var ErrTooManyPolls = wire.RefuseForNow(wire.CodeOverloaded,
	"too many watches wait at this replica: use another, or try again later")

// Poll is a client's request for the changes in [From, End) that its token does not cover.
type Poll struct {
	ID        epaxos.ProposalID
	User      string
	From      string
	End       string           // if empty, there is no upper bound
	LineageID epaxos.LineageID // the lineage of the cluster
	Token     *wire.WatchToken // nil for a new watch
	WithState bool             // a new watch first returns the current values
	BytesMax  int
	CanBegin  func() bool // reports whether this replica has executed enough to serve it; may be nil
	// HasExecutedWrites reports whether this replica has executed those instances of a set that can change the watched
	// keys. It may err towards false, and may be nil.
	HasExecutedWrites func(*wire.InstanceSet) bool
	// FromFiles returns the read that continues a token from the files, or nil if that must wait for a save. Without it, a
	// poll that is behind the memory gets a resync.
	FromFiles func(*wire.WatchToken) FileRead
}

// FileRead returns the encoded result of a poll. It waits for the disk, and may run in any goroutine.
type FileRead func() ([]byte, error)

// Response is the response to a poll.
type Response struct {
	ID     epaxos.ProposalID
	Result []byte   // an encoded wire.WatchResult
	Read   FileRead // is set instead of Result
}

// StateReader reads the state of the replica.
type StateReader interface {
	// Event converts a change to an event, like execution.Watchable.Event.
	Event(c *execution.Change) (e execution.Event, ok bool, err error)
	// Scan visits the keys of the state machine in [from, to) in order, until visit returns false. If it
	// stops earlier because it takes long, it has visited all keys before rest. Otherwise, rest is empty.
	Scan(from, to string, visit func(key string, value []byte) bool) (rest string, err error)
	// Visibility returns which changes a user may see.
	Visibility(user string) (*state.Visibility, error)
	// Work returns the work that the state has done so far. Serve uses it to limit scans.
	Work() uint64
}

// Watches contains the recent changes of a replica, and the polls that are waiting for changes.
type Watches struct {
	recent       Recent
	openPollsMax int

	openPolls    map[epaxos.ProposalID]*poll
	waiting      pollIndex // polls that wait for a change
	runnable     []*poll   // Serve checks them again, because there may be changes
	stalledPolls []*poll   // polls that wait until other commands are executed
	comparisons  int       // of changes with waiting polls, since the last call to Serve
	progress     uint64    // grows whenever something is executed or saved, or an epoch begins
}

// poll is an open poll.
//
// Invariant: if position is not 0, the client does not need any changes from the entries before it.
type poll struct {
	Poll
	position        uint64
	wrongLineage    bool // whether the token belongs to another lineage
	awaitsWrites    bool // whether it has last stalled for Poll.HasExecutedWrites
	state           pollState
	progressAtStall uint64 // Watches.progress when it last stalled, or 0; see Serve
	falseMatches    int    // number of changes that wakePolls has compared it with since it began to wait
	listIndex       int    // its index in pollIndex.polls, while it waits
}

type pollState uint8

const (
	pollStalled pollState = iota
	pollWaiting
	pollRunnable
)

// New returns watches whose recent changes are empty, with a maximum size of bytesMax. Up to openMax polls can be
// waiting at the same time.
func New(bytesMax, openMax int) *Watches {
	return &Watches{
		recent: newRecent(bytesMax), openPollsMax: openMax,
		openPolls: map[epaxos.ProposalID]*poll{}, progress: 1,
	}
}

// Restart clears the recent changes and returns all open polls, which are aborted. It still records which instances
// were executed. If a client may have missed changes, it receives the current values.
func (w *Watches) Restart(executed wire.InstanceSet) (aborted []epaxos.ProposalID) {
	w.recent.restart(executed)
	return w.AbortAll()
}

// DropChanges drops all changes. The polls that wait for the next one are not affected.
func (w *Watches) DropChanges() { w.recent.restart(w.recent.executed) }

// EndSegment begins a new segment of the recent changes. It must be called after each command that may be a purge, so
// that state.Visibility.Hides can tell the changes before that command from those after it.
func (w *Watches) EndSegment() {
	w.recent.startSegment()
	w.recent.truncate()
}

// NoteSaved lets the polls continue that have waited for the files.
func (w *Watches) NoteSaved() { w.progress++ }

// BeginEpoch continues the recent changes in the next epoch. Open polls stay open.
func (w *Watches) BeginEpoch(epoch epaxos.Epoch) {
	w.recent.beginEpoch(epoch)
	w.progress++
}

// NoteExecuted adds an executed instance of the current epoch. The changes must not be modified afterwards. Repeated
// calls for the same instance have no effect, and return false.
func (w *Watches) NoteExecuted(replica epaxos.ReplicaID, slot epaxos.Slot, changes []execution.Change) bool {
	w.progress++
	if isNew := w.recent.add(replica, slot, changes); !isNew || len(w.openPolls) == 0 {
		return isNew
	}
	id := epaxos.InstanceID{Epoch: w.recent.executed.Epoch, Replica: replica, Slot: slot}
	for i := range changes {
		w.wakePolls(changes[i].Key, id)
	}
	return true
}

// These limit how often we compare waiting polls with changes that they do not need. Above either limit, a poll
// searches the recent changes itself, which counts as work of its user. Otherwise, thousands of polls could slow down
// every write.
const (
	falseMatchesMax = 256      // for each poll
	comparisonsMax  = 64 << 10 // for all polls, between two calls to Serve
)

// wakePolls makes the polls runnable that wait for a change of the key, or have reached a limit. The change is in the
// last entry of the recent changes.
func (w *Watches) wakePolls(key string, id epaxos.InstanceID) {
	for p := range w.waiting.candidates(key) {
		p.falseMatches++
		w.comparisons++
		mayStay := p.falseMatches < falseMatchesMax && w.comparisons < comparisonsMax
		if mayStay && (!inRange(key, p.From, p.End) || p.Token.Delivered.Has(id)) {
			continue
		}
		w.waiting.remove(p)
		p.position, p.state = w.recent.nextPosition-1, pollRunnable
		w.runnable = append(w.runnable, p)
	}
}

func inRange(key, from, end string) bool { return from <= key && (end == "" || key < end) }

// Open adds a poll, whose token must be for its keys. Serve returns the response.
func (w *Watches) Open(p Poll) error {
	if len(w.openPolls) >= w.openPollsMax {
		return ErrTooManyPolls
	}
	if p.BytesMax <= 0 || p.BytesMax > wire.WatchBytesMax {
		p.BytesMax = wire.WatchBytesMax
	}
	opened := &poll{Poll: p}
	if p.Token != nil && p.Token.LineageID != p.LineageID {
		opened.wrongLineage, opened.Token = true, &wire.WatchToken{LineageID: p.LineageID, RangeHash: p.Token.RangeHash}
	}
	w.openPolls[p.ID] = opened
	w.stalledPolls = append(w.stalledPolls, opened)
	return nil
}

// These limit the work of a single call to Serve. Otherwise, the replica would be blocked if there is a change of a
// key with thousands of watches, or if there are thousands of new watches.
const (
	servePollsMax    = 1024
	serveBytesMax    = 2 << 20
	serveScanWorkMax = scanKeysMax // units of StateReader.Work, because a scan takes time even if it finds no key
)

// Serve returns the responses to the polls for which there are changes, within a budget. Only its stopwatch limits the
// time for searching the recent changes. The caller must call Serve again while HasWork returns true.
func (w *Watches) Serve(applied StateReader, budget share.TurnBudget) ([]Response, error) {
	w.comparisons = 0
	if len(w.runnable)+len(w.stalledPolls) == 0 {
		return nil, nil
	}
	var responses []Response
	var events []wire.WatchEvent // the events of the previous response, whose memory is reused
	var b responseBuilder        // reused, because it escapes to the heap and stalled polls come back in every turn
	due := slices.Concat(w.runnable, w.stalledPolls)
	clear(w.runnable)
	clear(w.stalledPolls)
	w.runnable, w.stalledPolls = w.runnable[:0], w.stalledPolls[:0]
	for _, p := range due {
		if w.openPolls[p.ID] != p {
			continue
		}
		allowed := budget.Allows(p.User)
		// CanBegin and HasExecutedWrites can become true when an instance becomes known, so we ask again if the budget
		// allows. Otherwise, the poll waits until something is executed.
		if p.progressAtStall == w.progress && (p.CanBegin == nil && !p.awaitsWrites || !allowed) {
			w.stalledPolls = append(w.stalledPolls, p)
			continue
		}
		if !allowed {
			w.runnable = append(w.runnable, p)
			continue
		}
		budget.StartStopwatch()
		b = responseBuilder{recent: &w.recent, state: applied, poll: p, result: wire.WatchResult{Events: events[:0]}}
		before := applied.Work()
		outcome := b.build()
		work := float64(applied.Work()-before) / serveScanWorkMax
		switch {
		case b.err != nil:
			return responses, b.err
		case outcome == outcomeWait:
			w.wait(p)
		case outcome == outcomeStall:
			p.state, p.progressAtStall = pollStalled, w.progress
			w.stalledPolls = append(w.stalledPolls, p)
		case outcome == outcomeReadFiles:
			delete(w.openPolls, p.ID)
			responses, work = append(responses, Response{ID: p.ID, Read: b.read}), 1./servePollsMax
		default:
			delete(w.openPolls, p.ID)
			result := make([]byte, 0, b.bytes+len(b.result.Token)+8*(1+len(b.result.Events)))
			responses = append(responses, Response{ID: p.ID, Result: wire.AppendWatchResult(result, &b.result)})
			events = b.result.Events
			work = max(work, 1./servePollsMax, float64(len(responses[len(responses)-1].Result))/serveBytesMax)
		}
		budget.Spend(p.User, work)
	}
	return responses, nil
}

// wait adds a poll to the index, where it stays until one of its keys changes.
func (w *Watches) wait(p *poll) {
	p.position = w.recent.nextPosition
	p.falseMatches = 0
	p.state = pollWaiting
	w.waiting.add(p)
}

// Expire removes a poll after its timeout. If the poll was waiting for a change, it returns an empty result with a
// token that covers all instances that have been executed here. Otherwise, it returns nil, and the client can poll any
// replica.
func (w *Watches) Expire(id epaxos.ProposalID) (result []byte) {
	p := w.openPolls[id]
	if p == nil {
		return nil
	}
	delete(w.openPolls, id)
	if p.state != pollWaiting {
		*p = poll{} // it stays in a list until Serve skips it, which may be after a pause
		return nil
	}
	w.waiting.remove(p)
	token := *p.Token
	token.Delivered = token.Delivered.Clone()
	token.Delivered.Merge(&w.recent.executed)
	if !w.recent.fitsInToken(&token.Delivered) {
		return nil
	}
	return wire.AppendWatchResult(nil, &wire.WatchResult{Token: wire.AppendWatchToken(nil, &token)})
}

// AbortAll removes all polls and returns their IDs in ascending order.
func (w *Watches) AbortAll() []epaxos.ProposalID {
	ids := make([]epaxos.ProposalID, 0, len(w.openPolls))
	//lint:ordered the results are sorted below
	for id := range w.openPolls {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	clear(w.openPolls)
	w.waiting = pollIndex{}
	w.runnable = nil
	w.stalledPolls = nil
	return ids
}

// HasWork reports whether Serve has more polls to check.
func (w *Watches) HasWork() bool { return len(w.runnable) > 0 }

// OpenPolls returns the number of open polls.
func (w *Watches) OpenPolls() int { return len(w.openPolls) }

// Bytes returns the size of the recent changes.
func (w *Watches) Bytes() int { return w.recent.bytes }
