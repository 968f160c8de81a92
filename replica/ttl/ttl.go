// Package ttl measures the TTLs of keys (section E of docs/protocol.md). Every voter measures all of them with its own
// clock. The clock only determines when a delete is proposed. Whether it takes effect depends on the order of the
// commands alone.
package ttl

import (
	"cmp"
	"container/heap"
	"errors"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
)

// Config configures the expiry of keys.
type Config struct {
	MemoryBytes        int           // memory for timers; the default is DefaultBytes
	CheckpointInterval time.Duration // how often we store the remaining time of a key; the default is an hour
}

// DefaultBytes is enough for about three million short keys.
const DefaultBytes = 512 << 20

// ErrTooMany means that this replica cannot keep track of more keys with a TTL.
var ErrTooMany = errors.New("too many keys have a TTL; wait until some expire, or raise " +
	"limits.expiry_bytes and limits.memory")

const (
	timerBytes          = 160      // memory for a timer, without its key
	timersLoadedPerTick = 4096     // timers read from the state after a start
	batchBytesMax       = 32 << 10 // size of the keys in one command
	batchesInFlightMax  = 8        // expiry commands that are proposed and not executed
	// takeoverDelay is the delay per rank before a voter proposes to expire a key.
	takeoverDelay = time.Second
)

// timer measures the TTL of one key.
type timer struct {
	wire.Timer
	user      string // who first gave the key a TTL; empty if that was before our start
	expiresAt time.Duration
	dueAt     time.Duration // expiresAt, or the next time to store the remaining TTL, if that is earlier
	heapIndex int           // position in the queue, or -1
}

// Timers contains a timer for each key that expires.
//
// Invariant: each timer of byKey is in queue, or in proposedBatches.
type Timers struct {
	config          Config
	byKey           map[string]*timer // the timers by key; nil before the first tick
	queue           timerQueue
	proposedBatches []expiryBatch
	memoryPool      *share.Pool

	loadCursor    string        // where load continues
	loaded        bool          // whether we have read all timers of the state
	peerExpiredAt time.Duration // when another replica last took care of our most overdue timer
}

// expiryBatch is a batch of timers that we have proposed.
type expiryBatch struct {
	proposal epaxos.ProposalID
	timers   []*timer
}

// NewTimers returns an empty set of timers. ProposeExpiry loads those of the state.
func NewTimers(c Config) *Timers {
	c.MemoryBytes, c.CheckpointInterval = cmp.Or(c.MemoryBytes, DefaultBytes), cmp.Or(c.CheckpointInterval, time.Hour)
	return &Timers{config: c, memoryPool: share.NewPool(c.MemoryBytes)}
}

// Len returns the number of timers.
func (ts *Timers) Len() int { return len(ts.byKey) }

// load starts up to timersLoadedPerTick more of the timers in the state. We don't know how long we were down, so they
// continue with the remaining time that was last stored (rule E4).
func (ts *Timers) load(now time.Duration, applied *state.State) error {
	if ts.loaded {
		return nil
	}
	if ts.byKey == nil {
		ts.byKey = map[string]*timer{}
	}
	seen := 0
	ts.loaded = true
	return applied.Timers(ts.loadCursor, func(t wire.Timer) bool {
		if seen++; seen > timersLoadedPerTick {
			ts.loadCursor, ts.loaded = t.Key, false
			return false
		}
		ts.Update(now, "", t)
		return true
	})
}

// Update starts, changes or stops a timer.
func (ts *Timers) Update(now time.Duration, user string, to wire.Timer) {
	if ts.byKey == nil {
		return // load has not begun, and finds the timer in the state
	}
	ends := now + time.Duration(to.RemainingMillis)*time.Millisecond
	if old := ts.byKey[to.Key]; old != nil {
		if old.SameExpiry(&to) {
			ends = min(ends, old.expiresAt)
		}
		if old.heapIndex >= 0 {
			heap.Remove(&ts.queue, old.heapIndex)
		}
		delete(ts.byKey, to.Key)
		user = old.user
		ts.memoryPool.Add(user, -timerBytes-len(to.Key))
	}
	if to.TTLMillis > 0 {
		t := &timer{Timer: to, user: user, expiresAt: ends, dueAt: min(ends, now+ts.config.CheckpointInterval)}
		heap.Push(&ts.queue, t)
		ts.byKey[to.Key] = t
		ts.memoryPool.Add(user, timerBytes+len(to.Key))
	}
}

// dueBy reports whether a timer in the queue is due by the given time.
func (ts *Timers) dueBy(at time.Duration) bool { return len(ts.queue) > 0 && ts.queue[0].dueAt <= at }

// takeBatch removes the timers for one command from the queue.
func (ts *Timers) takeBatch(now, dueBy time.Duration) (taken []*timer, control *wire.Control) {
	control = &wire.Control{Kind: wire.ControlExpire}
	for size := 0; ts.dueBy(dueBy) && len(taken) < wire.TimersMax && size < batchBytesMax; {
		t := heap.Pop(&ts.queue).(*timer)
		t.RemainingMillis = uint64(max(t.expiresAt-now+time.Millisecond-1, 0) / time.Millisecond)
		taken, control.Timers = append(taken, t), append(control.Timers, t.Timer)
		size += len(t.Key)
	}
	return taken, control
}

// requeue puts those timers back into the queue that have not been changed or stopped since they were taken.
func (ts *Timers) requeue(taken []*timer) {
	for _, t := range taken {
		if ts.byKey[t.Key] == t {
			heap.Push(&ts.queue, t)
		}
	}
}

// NoteExecuted ends an executed proposal of this replica. Timers that it has not changed return to the queue.
func (ts *Timers) NoteExecuted(id epaxos.ProposalID) {
	if i := slices.IndexFunc(ts.proposedBatches, func(e expiryBatch) bool { return e.proposal == id }); i >= 0 {
		ts.requeue(ts.proposedBatches[i].timers)
		ts.proposedBatches = slices.Delete(ts.proposedBatches, i, i+1)
	}
}

// AbortProposals returns all proposed timers to the queue. The caller must call it at the end of an epoch, because the
// proposals may never be executed.
func (ts *Timers) AbortProposals() {
	for _, e := range ts.proposedBatches {
		ts.requeue(e.timers)
	}
	ts.proposedBatches = nil
}

// Quiet reports whether the timers can do without frequent ticks.
func (ts *Timers) Quiet(now time.Duration) bool { return ts.loaded && !ts.dueBy(now+time.Second) }

// Admit returns ErrTooMany if a request could start a timer for which its user has no memory.
func (ts *Timers) Admit(u *wire.User, m execution.StateMachine, payload []byte, f epaxos.Footprint) error {
	if ts.memoryPool.Room(u.Name, u.Admin) > 0 {
		return nil
	}
	untimed := func(a epaxos.Access) bool {
		return a.Space == epaxos.SpaceState && a.Mode != epaxos.Read && ts.byKey[a.Key] == nil
	}
	if expirer, ok := m.(execution.Expirer); ok && slices.ContainsFunc(f, untimed) && expirer.SetsTTL(payload) {
		return ErrTooMany
	}
	return nil
}

// ProposeFunc proposes a control request. It returns false if the replica refuses it.
type ProposeFunc func(*wire.Control) (epaxos.ProposalID, bool)

// ProposeExpiry proposes to delete the keys whose time is up. rank is the number of live voters before this one. The
// first voter proposes at once. The others only do so if nobody expires their most overdue key, for example because
// the first voter has restarted.
func (ts *Timers) ProposeExpiry(now time.Duration, applied *state.State, rank int, propose ProposeFunc) error {
	if err := ts.load(now, applied); err != nil {
		return err
	}
	dueBy := now - time.Duration(rank)*takeoverDelay
	for ts.dueBy(dueBy) && ts.peerExpiredAt <= dueBy && len(ts.proposedBatches) < batchesInFlightMax {
		taken, control := ts.takeBatch(now, dueBy)
		id, ok := propose(control)
		if !ok {
			ts.requeue(taken)
			break
		}
		ts.proposedBatches = append(ts.proposedBatches, expiryBatch{id, taken})
	}
	return nil
}

// NotePeerExpiry records that another replica has expired some timers. If the most overdue one is among them, this
// replica postpones its own proposals.
func (ts *Timers) NotePeerExpiry(now time.Duration, timers []wire.Timer) {
	if len(ts.queue) > 0 && slices.ContainsFunc(timers, func(t wire.Timer) bool { return t.Key == ts.queue[0].Key }) {
		ts.peerExpiredAt = now
	}
}

// timerQueue is a heap for container/heap, with the earliest timer first.
type timerQueue []*timer

func (q timerQueue) Len() int           { return len(q) }
func (q timerQueue) Less(i, j int) bool { return q[i].dueAt < q[j].dueAt }

func (q timerQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].heapIndex, q[j].heapIndex = i, j
}

func (q *timerQueue) Push(x any) {
	t := x.(*timer)
	t.heapIndex, *q = len(*q), append(*q, t)
}

func (q *timerQueue) Pop() any {
	last := len(*q) - 1
	t := (*q)[last]
	(*q)[last], *q, t.heapIndex = nil, (*q)[:last], -1
	return t
}
