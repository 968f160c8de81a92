package clients

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

const (
	// windowHalf is the number of remembered requests at which checkpoints should be created, to allow the cluster to
	// forget them.
	windowHalf = wire.SessionWindow / 2
	// checkpointLeast is the minimum number of requests that a checkpoint should cover, unless the window is full.
	checkpointLeast = wire.SessionWindow / 4
	// windowTight is the number of remembered requests at which checkpoints should also cover those with an unknown
	// outcome.
	windowTight = wire.SessionWindow * 3 / 4
	// The cluster records results until a checkpoint covers them, and limits their size (rule O10). A checkpoint is due
	// when they reach checkpointBytes, or checkpointAge after they have reached checkpointBytesMin. From tightBytes on,
	// it also covers requests with an unknown outcome.
	checkpointBytes    = 256 << 10
	checkpointBytesMin = 1 << 10
	checkpointAge      = 5 * time.Second
	tightBytes         = 8 << 20
	// farewellMax limits how long Close will wait until the session has been closed. If that fails, the session will
	// expire.
	farewellMax = time.Second
)

// ledger manages the client's session on the cluster. It numbers the writes, to ensure that they take effect only
// once even if several copies are sent (docs/protocol.md, section O). The session is opened when it is needed for the
// first request, and replaced with a new one if it has expired.
//
// Invariants, under mu: states has an entry for each number in [floor, next), which are at most SessionWindow; all
// numbers below low have a response.
type ledger struct {
	client *Client
	ttl    time.Duration
	wake   chan struct{}
	failed atomic.Pointer[Error] // why the last attempt to open a session failed

	mu           sync.Mutex
	closing      bool
	wanted       bool // requests are waiting for a session
	session      SessionID
	floor        uint64
	low          uint64
	next         uint64
	states       [wire.SessionWindow]numberState
	sizes        [wire.SessionWindow]int32 // of the results, like states
	recorded     int                       // sum of sizes
	checkpointAt time.Time                 // when the results are too old; zero if they are small
	lost         int                       // how many numbers are in numberLost
	release      uint64                    // a checkpoint must reach this number, see releaseRecords
	unheard      bool                      // a checkpoint failed that may have been executed
	keepAt       time.Time                 // time of the next keep-alive
	moved        chan struct{}             // closed and replaced after each checkpoint, and when the session is gone
	resolved     map[RequestID]Outcome
	forgotten    []RequestID // the keys of resolved, oldest first
}

type numberState uint8

const (
	numberFree numberState = iota
	numberOpen             // the request is in flight
	numberDone             // the client has the response
	numberLost             // the client gave up, and the outcome is unknown
)

func newLedger(c *Client, ttl time.Duration) *ledger {
	return &ledger{
		client: c, ttl: ttl, wake: make(chan struct{}, 1), moved: make(chan struct{}),
		resolved: map[RequestID]Outcome{},
	}
}

func (l *ledger) signal() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

func (l *ledger) state(number uint64) *numberState { return &l.states[number%wire.SessionWindow] }

// number assigns a request ID. It returns false if there is no session or its window is full. In this case, the
// keeper will try again.
func (l *ledger) number(f *Future) bool {
	l.mu.Lock()
	if l.closing || l.session.IsZero() || l.next-l.floor >= wire.SessionWindow {
		l.wanted = true
		l.mu.Unlock()
		l.signal()
		return false
	}
	id := &RequestID{Session: l.session, Number: l.next}
	*l.state(l.next) = numberOpen
	l.next++
	_, due := l.checkpointTo()
	f.id.Store(id)
	l.mu.Unlock()
	if due {
		l.signal()
	}
	if f.finished() { // the operation ended before it had a number to release
		l.end(*id, false, 0)
	}
	return true
}

// end records that a request is no longer in flight. It can be called more than once.
func (l *ledger) end(id RequestID, unknown bool, resultBytes int) {
	l.mu.Lock()
	if id.Session != l.session || id.Number < l.floor || *l.state(id.Number) != numberOpen {
		l.mu.Unlock()
		return
	}
	*l.state(id.Number) = numberDone
	if unknown {
		*l.state(id.Number) = numberLost
		l.lost++
	}
	l.advance()
	l.sizes[id.Number%wire.SessionWindow] = int32(resultBytes)
	l.recorded += resultBytes
	_, due := l.checkpointTo()
	if l.recorded >= checkpointBytesMin && l.checkpointAt.IsZero() {
		l.checkpointAt, due = time.Now().Add(checkpointAge), true // tend must set its timer
	}
	l.mu.Unlock()
	if due {
		l.signal()
	}
}

func (l *ledger) advance() {
	for l.low < l.next && *l.state(l.low) == numberDone {
		l.low++
	}
}

// checkpointTo returns the number below which the cluster can forget requests, and whether a checkpoint should be
// created now. As long as there is space, requests with an unknown outcome are kept, to be able to look it up.
func (l *ledger) checkpointTo() (to uint64, due bool) {
	used := l.next - l.floor
	to = max(l.low, l.release)
	if (used >= windowTight || l.recorded >= tightBytes) && l.lost > 0 {
		to = l.firstOpen()
	}
	full := used >= wire.SessionWindow || l.recorded >= checkpointBytes || l.release > l.floor
	return to, used >= windowHalf && to-l.floor >= checkpointLeast || full && to > l.floor
}

// firstOpen returns the lowest number in flight, or next. mu must be held.
func (l *ledger) firstOpen() uint64 {
	number := l.low
	for number < l.next && *l.state(number) != numberOpen {
		number++
	}
	return number
}

// releaseRecords requests a checkpoint up to the oldest request in flight, because the user has too many recorded
// results. This request is then at the floor, where replicas still accept it (rule O10).
func (l *ledger) releaseRecords() {
	l.mu.Lock()
	l.release = l.firstOpen()
	l.mu.Unlock()
	l.signal()
}

// tend opens the session, keeps it alive and creates checkpoints until the client is closed.
func (l *ledger) tend() {
	defer l.client.wg.Done()
	timer := time.NewTimer(l.ttl)
	defer timer.Stop()
	failures := 0
	for {
		select {
		case <-l.client.ctx.Done():
			return
		case <-l.wake:
		case <-timer.C:
		}
		for op, id, due := l.duty(time.Now()); due; op, id, due = l.duty(time.Now()) {
			if err := l.perform(op, id); err != nil {
				failures++
				break
			}
			failures = 0
		}
		timer.Reset(l.rest(time.Now(), failures))
	}
}

// rest returns the time until there is something to do for the session.
func (l *ledger) rest(now time.Time, failures int) time.Duration {
	if failures > 0 {
		pause := min(retryMin<<min(failures-1, 16), retryMax)
		return pause/2 + rand.N(pause/2)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session.IsZero() {
		return l.ttl
	}
	next := l.keepAt
	if !l.checkpointAt.IsZero() && l.checkpointAt.Before(next) {
		next = l.checkpointAt
	}
	return max(next.Sub(now), time.Millisecond)
}

// duty returns the most urgent operation that is required for the session, if there is one.
func (l *ledger) duty(now time.Time) (op wire.SessionOp, id SessionID, due bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	to, covered := l.checkpointTo()
	if !l.checkpointAt.IsZero() && !now.Before(l.checkpointAt) {
		l.checkpointAt, covered = now.Add(checkpointAge), to > l.floor
	}
	switch {
	case l.closing:
		return op, id, false
	case l.session.IsZero():
		ttl := max(l.ttl.Milliseconds(), 1)
		return wire.SessionOp{Kind: wire.SessionOpen, TTL: uint64(ttl)}, id, l.wanted
	case !now.Before(l.keepAt):
		return wire.SessionOp{Kind: wire.SessionKeep}, l.session, true
	case covered:
		return wire.SessionOp{Kind: wire.SessionCheckpoint, Number: to}, l.session, true
	default:
		return op, id, false
	}
}

// perform executes an operation on the session and applies the result.
func (l *ledger) perform(op wire.SessionOp, id SessionID) error {
	began := time.Now()
	ctx, cancel := context.WithTimeout(l.client.ctx, max(l.ttl/3, retryMax))
	defer cancel()
	f, result, err := l.client.operate(ctx, id, &op)
	if err != nil {
		failed, _ := errors.AsType[*Error](err)
		forbidden := failed != nil && failed.Code == CodeForbidden
		switch {
		case op.Kind == wire.SessionOpen && failed != nil:
			l.failed.Store(failed)
			if forbidden {
				l.refuse(failed)
			}
		case forbidden: // the user was removed, so the session will expire
			l.gone(id)
		}
		if op.Kind == wire.SessionCheckpoint && OutcomeOf(err) != NotApplied {
			l.mu.Lock()
			l.unheard = l.unheard || id == l.session
			l.mu.Unlock()
		}
		return err
	}
	l.mu.Lock()
	switch {
	case result.Gone:
		l.goneLocked(id)
	case op.Kind == wire.SessionOpen:
		l.failed.Store(nil)
		l.session, l.wanted = result.ID, false
		l.floor, l.low, l.next = result.Session.Floor, result.Session.Floor, result.Session.Floor
		l.keepAt = began.Add(l.ttl / 3)
	case op.Kind == wire.SessionKeep && id == l.session:
		l.keepAt = began.Add(l.ttl / 3)
	case op.Kind == wire.SessionCheckpoint && id == l.session:
		// If the checkpoint was sent twice, it might have been executed twice. The outcomes are only contained in the first
		// result, which is lost.
		l.cover(result.Session.Floor, result.Missing, !f.uncertain.Load() && !l.unheard)
		l.unheard = false // this one covers at least as much, so a late copy of the other has no effect
	}
	l.mu.Unlock()
	l.client.wakeKeeper() // requests may be waiting for this
	return nil
}

// refuse fails the requests that are waiting for a session, because the user is not allowed to open one.
func (l *ledger) refuse(why *Error) {
	l.mu.Lock()
	l.wanted = false // until there is another request
	l.mu.Unlock()
	l.client.mu.Lock()
	waiting := slices.Clone(l.client.waiting) // the keeper drops those that have finished
	l.client.mu.Unlock()
	for _, f := range waiting {
		if f.once() && f.id.Load() == nil {
			f.finish(stateQueued, Reply{}, why)
		}
	}
}

// cover applies a checkpoint: the cluster has forgotten all numbers below floor. If complete is set, missing contains
// all requests below floor that were never executed, which resolves the unknown outcomes. mu must be held.
func (l *ledger) cover(floor uint64, missing []uint64, complete bool) {
	never := make(map[uint64]bool, len(missing))
	for _, number := range missing {
		never[number] = true
	}
	for ; l.floor < min(floor, l.next); l.floor++ {
		if *l.state(l.floor) == numberLost {
			l.lost--
			id, outcome := RequestID{l.session, l.floor}, Applied
			if never[l.floor] {
				outcome = NotApplied
			}
			if complete {
				l.resolve(id, outcome)
			}
		}
		*l.state(l.floor) = numberFree
		size := &l.sizes[l.floor%wire.SessionWindow]
		l.recorded, *size = l.recorded-int(*size), 0
	}
	if l.recorded < checkpointBytesMin {
		l.checkpointAt = time.Time{}
	}
	l.low = max(l.low, l.floor)
	l.advance()
	l.move()
}

// resolve remembers the outcome of a request. mu must be held.
func (l *ledger) resolve(id RequestID, outcome Outcome) {
	if len(l.forgotten) >= wire.SessionWindow {
		delete(l.resolved, l.forgotten[0])
		l.forgotten = l.forgotten[1:]
	}
	l.forgotten = append(l.forgotten, id)
	l.resolved[id] = outcome
}

// move wakes the goroutines that are waiting for a checkpoint. mu must be held.
func (l *ledger) move() {
	close(l.moved)
	l.moved = make(chan struct{})
}

// gone records that a session has ended.
func (l *ledger) gone(id SessionID) {
	l.mu.Lock()
	l.goneLocked(id)
	l.mu.Unlock()
}

func (l *ledger) goneLocked(id SessionID) {
	if l.session != id || id.IsZero() {
		return
	}
	l.session, l.lost, l.unheard = SessionID{}, 0, false
	l.floor, l.low, l.next, l.release = 0, 0, 0, 0
	l.recorded, l.checkpointAt = 0, time.Time{}
	clear(l.sizes[:])
	clear(l.states[:])
	l.move()
	l.client.log.Warn("the session has expired", "session", id)
}

// close closes the session, so that the cluster can forget it immediately. If the outcome of a request is unknown,
// the session is left open until it expires, because the outcome might be looked up by another client.
func (l *ledger) close() {
	l.mu.Lock()
	id, idle := l.session, l.lost == 0 && l.low == l.next
	l.closing = true
	l.mu.Unlock()
	if id.IsZero() || !idle {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), farewellMax)
	defer cancel()
	//nolint:errcheck // it will expire
	l.client.operate(ctx, id, &wire.SessionOp{Kind: wire.SessionClose})
}
