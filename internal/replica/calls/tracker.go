package calls

import (
	"cmp"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The Tracker decides when a call can make its next attempt, and which other writes must wait for it. The node itself
// keeps the waiting requests.

// Config configures a Tracker.
type Config struct {
	Self    epaxos.ReplicaID
	Machine *state.Machine
	Budgets state.Budgets
	Build   string // names this program in the history; may be empty
	Runner  Runner // if it is nil, functions run in the calling goroutine

	// PinSaved returns the saved part of the applied state, for a function that continues beside the event loop.
	PinSaved func() (storage.Snapshot, error)
	// Stopwatch measures how long functions take, and Charge bills that to their users.
	Stopwatch func() time.Duration
	Charge    func(user string, took time.Duration)
}

// Core is what a Tracker needs from the protocol. *epaxos.Replica implements it.
type Core interface {
	OpenCommands(f epaxos.Footprint, within epaxos.Dependencies) []epaxos.Decision
	HasForwarded(*epaxos.Request) bool
	NoteDeclined(*epaxos.Request)
}

// Tracker contains what a replica knows about calls: the functions that it runs, and the places of all leaders. It is
// not safe for concurrent use.
type Tracker struct {
	config Config
	core   Core
	state  *state.State // the applied state

	forecast            *state.Forecast            // nil after the applied state has changed
	instancesInForecast map[epaxos.InstanceID]bool // the commands that it includes
	waitedThisTurn      time.Duration              // how long this turn has waited for functions
	slowRuns            []*run
	places              placeList
	waitersNeedCheck    bool // whether a waiting request may be able to continue, see TakeWaitersNeedCheck
}

// Request is a write on its way to an instance. It need not be a call, because places hold back all writes.
type Request struct {
	Proposal   epaxos.ProposalID
	Command    string // the ID of the command, if it is a call
	Footprint  epaxos.Footprint
	IsInternal bool // whether it has no client at this replica, as after another replica has forwarded it
	*Progress
}

// Progress is what the node must keep with a request until it is decided. Tracker.NewProgress returns the first one.
type Progress struct {
	lastAwaitedPlace uint64 // the number of the last place that it must wait for
	isRetry          bool
	wasStale         bool
	slowRun          *run // a slow run whose effects the next attempt must use; otherwise nil
}

// IsRetry reports whether an attempt has left the call undecided.
func (p *Progress) IsRetry() bool { return p.isRetry }

// NewTracker returns a Tracker. SetState and BeginEpoch must be called before it is used.
func NewTracker(config Config) *Tracker {
	config.Runner = cmp.Or[Runner](config.Runner, inlineRunner{})
	return &Tracker{config: config, instancesInForecast: map[epaxos.InstanceID]bool{}}
}

// SetState sets the applied state, at the start and after another one has been installed.
func (t *Tracker) SetState(applied *state.State) {
	t.state = applied
	t.forecast = nil
}

// BeginEpoch ends all places. core is only used while this replica is a voter.
func (t *Tracker) BeginEpoch(now time.Duration, core Core) {
	t.core = core
	t.forecast = nil
	t.dropPlaces(now, func(*place) bool { return true })
}

// NewProgress returns the progress of a request that arrives now. It comes after all calls that already have a place.
func (t *Tracker) NewProgress() Progress { return Progress{lastAwaitedPlace: t.places.lastNumber} }

// MustWait reports whether a write must not be proposed yet.
func (t *Tracker) MustWait(r Request) bool { return t.mustWait(r, r.isRetry) }

// mustWait implements MustWait. isAttempt says that the request is a call whose function is about to run.
func (t *Tracker) mustWait(r Request, isAttempt bool) bool {
	switch {
	case r.slowRun != nil && r.slowRun.result == nil:
		return true
	case r.slowRun == nil && isAttempt && t.mustAwaitRun(r.Command):
		return true
	}
	return t.places.holdsBack(r, isAttempt, t.config.Self)
}

// HasPlace reports whether a call that this replica leads holds back others.
func (t *Tracker) HasPlace(id epaxos.ProposalID) bool {
	return t.places.find(t.config.Self, placeCallID(id)) != nil
}

// MustLeadHere reports whether this replica must lead the next attempt of a call, because the call holds back other
// writes from here, or this replica has a slow run of its function.
func (t *Tracker) MustLeadHere(r Request) bool { return r.slowRun != nil || t.HasPlace(r.Proposal) }

// NoteExecuted updates the places after a command of any leader has been executed.
func (t *Tracker) NoteExecuted(now time.Duration, leader epaxos.ReplicaID, c *epaxos.Command, results []state.Result) {
	t.forecast = nil
	for i := range results {
		request := &c.Requests[i]
		isUndecided := results[i].Status == state.Deferred
		if request.Effects == nil || !isUndecided && t.places.isEmpty() {
			continue
		}
		effects, _ := wire.DecodeEffects(request.Effects) // if they are malformed, the call has failed
		if effects.Ending == wire.EndDeclined && isUndecided {
			t.core.NoteDeclined(request)
			isUndecided = false
		}
		t.notePlace(now, leader, &effects, c.Footprint, isUndecided)
	}
}

// PrepareRetry must be called after an attempt of this replica that has not decided its call. It returns false if the
// call has no further attempt here, because this replica has declined it (rule Y9).
func (t *Tracker) PrepareRetry(r Request, encodedEffects []byte) bool {
	effects, _ := wire.DecodeEffects(encodedEffects)
	if effects.Ending == wire.EndDeclined {
		return false
	}
	r.isRetry = true
	r.wasStale = r.wasStale || effects.Ending == wire.EndReturned || effects.Ending == wire.EndFailed
	if own := t.places.find(t.config.Self, placeCallID(r.Proposal)); own != nil {
		r.lastAwaitedPlace = own.number - 1
	}
	t.waitersNeedCheck = true
	return true
}

// TakeWaitersNeedCheck reports whether MustWait may have become false for some request since the last call.
func (t *Tracker) TakeWaitersNeedCheck() bool {
	hasNews := t.waitersNeedCheck
	t.waitersNeedCheck = false
	return hasNews
}

// EndTurn lets the next turn wait for functions again.
func (t *Tracker) EndTurn() { t.waitedThisTurn = 0 }

// Quiet reports whether no place and no function has a deadline.
func (t *Tracker) Quiet() bool { return t.places.isEmpty() && !t.awaitsRuns() }
