// Package ttl measures the TTLs of keys (section E of docs/internals/protocol). Every voter measures all of them.
// Clocks only determine when a delete is proposed. Whether it takes effect depends on the order of the commands alone.
package ttl

import (
	"cmp"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// A timer starts when this replica executes the write that sets a TTL, and runs on the monotonic clock. So it is never
// early, and a step of the wall clock does not affect it. Only a replica that has restarted or is behind would be far
// too late. It uses the agreed time to subtract the part of the TTL that it has missed.

// Config configures the expiry of keys.
type Config struct {
	MemoryBytes int       // memory for timers; the default is DefaultMemoryBytes
	WallClock   WallClock // if it is nil, each start of the replica measures all TTLs from their beginning
}

// DefaultMemoryBytes is enough for over three million short keys.
const DefaultMemoryBytes = 512 << 20

// timerBytes is the memory for a timer, without its key.
const timerBytes = 128

// ErrTooMany means that this replica cannot keep track of more keys with a TTL.
var ErrTooMany = wire.RefuseForNow(wire.CodeOverloaded,
	"too many keys have a TTL; wait until some expire, or raise "+
		"limits.expiry_bytes and limits.memory")

// missedWritesLagMin is the time since a voter was last up to date from which it may have missed writes. It leaves room
// for the interval of the queries, and a slow round trip.
const missedWritesLagMin = 3 * clockQueryInterval

// Timers contains a timer for each key that expires. After a state has been installed, it must be replaced.
type Timers struct {
	appliedState    *state.State
	clock           *AgreedClock
	root            *timer
	count           int
	bytes, bytesMax int // the memory of the timers, and its limit

	isLoaded   bool   // whether all timers of the state are in the tree
	loadedUpTo string // otherwise, those before this key are

	clocksHaveAgreed  bool          // whether the wall clocks have agreed since the timers were created
	agreementDeadline time.Duration // until when requests wait for that; the first tick sets it
	upToDateAt        time.Duration // we have executed all writes that were committed before this time; 0 if unknown

	batches              []*expiryBatch
	peerDeletedOverdueAt time.Duration // when another replica last took care of our most overdue timer
	progress             uint64        // grows whenever a waiting request may get further
}

// NewTimers returns an empty set of timers. Tick loads those of the state.
func NewTimers(c Config, applied *state.State, clock *AgreedClock) *Timers {
	return &Timers{
		appliedState:      applied,
		clock:             clock,
		agreementDeadline: never,
		bytesMax:          cmp.Or(c.MemoryBytes, DefaultMemoryBytes),
	}
}

// Len returns the number of timers.
func (ts *Timers) Len() int { return ts.count }

// Tick loads more timers from the state, and proposes to delete the keys whose time is up. rank is the number of live
// voters before this one.
func (ts *Timers) Tick(now time.Duration, rank int, propose ProposeFunc) error {
	ts.agreementDeadline = min(ts.agreementDeadline, now+clockSettleTime)
	ts.noteAgreement(now)
	if err := ts.load(now); err != nil {
		return err
	}
	ts.batchBacklog(now, rank)
	ts.ProposeBatches(propose)
	ts.progress++
	return nil
}

// noteAgreement records the first agreement of the wall clocks, and has all timers loaded again with it.
func (ts *Timers) noteAgreement(now time.Duration) {
	switch {
	case !ts.clocksHaveAgreed && ts.clock.IsFresh(now):
		ts.clocksHaveAgreed = true
		ts.isLoaded = false
		ts.loadedUpTo = ""
	case ts.clocksHaveAgreed && !ts.isLoaded: // if the agreement ends now, the rest of the timers needs the next one
		_, _, ts.clocksHaveAgreed = ts.clock.Bounds(now)
	}
}

// ClocksSettled reports whether the wall clocks have agreed, or have had enough time to do so.
func (ts *Timers) ClocksSettled(now time.Duration) bool {
	return ts.clocksHaveAgreed || now >= ts.agreementDeadline || ts.clock.wallClock == nil
}

// NoteClockReading records that the clock of a peer was read, for which requests may be waiting.
func (ts *Timers) NoteClockReading() { ts.progress++ }

// NoteUpToDate records that this replica has executed all writes that were committed before the given time.
func (ts *Timers) NoteUpToDate(at time.Duration) { ts.upToDateAt = max(ts.upToDateAt, at) }

// Update starts, changes or stops the timer of a key that a command has just written (rules E4 and E7).
func (ts *Timers) Update(now time.Duration, to wire.Timer) {
	start := now
	switch {
	case ts.upToDateAt == 0:
		start = ts.startOf(now, &to)
	case now-ts.upToDateAt >= missedWritesLagMin:
		start = max(ts.startOf(now, &to), ts.upToDateAt)
	}
	ts.set(now, start, to)
}

// startOf returns when a TTL began according to the wall clocks, or now if that is unknown.
func (ts *Timers) startOf(now time.Duration, t *wire.Timer) time.Duration {
	if !ts.clocksHaveAgreed || t.StartUnixMillis == 0 {
		return now
	}
	earliest, _, _ := ts.clock.Bounds(now)
	agreed := uint64(earliest.Milliseconds())
	return now - time.Duration(agreed-min(t.StartUnixMillis, agreed))*time.Millisecond
}

// set measures a TTL from the given start, or stops the timer if there is no TTL. It never postpones an expiry.
func (ts *Timers) set(now, start time.Duration, to wire.Timer) {
	old, end := ts.root.find(to.Key), start+time.Duration(to.TTLMillis)*time.Millisecond
	if old != nil && old.SameExpiry(&to) {
		if end < old.expiresAt {
			old.expiresAt = end
			ts.root = ts.root.put(old)
		}
		return
	}
	if old != nil {
		ts.count, ts.bytes = ts.count-1, ts.bytes-timerBytes-len(old.Key)
		if old.expiresAt <= now {
			ts.progress++
		}
	}
	switch {
	case to.TTLMillis > 0:
		ts.count, ts.bytes = ts.count+1, ts.bytes+timerBytes+len(to.Key)
		ts.root = ts.root.put(&timer{Timer: to, expiresAt: end})
	case old != nil:
		ts.root = ts.root.remove(to.Key)
	}
	if old != nil {
		old.left, old.right = nil, nil // a batch may still refer to it
	}
}

// Quiet reports whether the timers can do without frequent ticks.
func (ts *Timers) Quiet(now time.Duration) bool {
	return ts.isLoaded && ts.ClocksSettled(now) && ts.root.earliestEnd(unbatchedTimers) > now+time.Second
}

// Admit returns ErrTooMany if a request could start a timer for which there is no memory.
func (ts *Timers) Admit(d *execution.Description) error {
	if ts.bytes < ts.bytesMax || !d.SetsTTL {
		return nil
	}
	untimed := func(a epaxos.Access) bool {
		return a.Space == epaxos.SpaceState && a.Mode != epaxos.Read && ts.root.find(a.Key) == nil
	}
	if slices.ContainsFunc(d.Footprint, untimed) {
		return ErrTooMany
	}
	return nil
}
