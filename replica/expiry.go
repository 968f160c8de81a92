package replica

import (
	"container/heap"
	"errors"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
)

// Keys that expire (section E of docs/protocol.md). Every voter measures all TTLs with its own clock. The clock only
// determines when a delete is proposed. Whether it takes effect depends on the order of the commands alone.

// Expiry configures the expiry of keys.
type Expiry struct {
	Bytes      int           // memory for timers; the default is ExpiryBytes
	Checkpoint time.Duration // how often we store the remaining time of a key; the default is an hour
}

// ExpiryBytes is enough for about three million short keys.
const ExpiryBytes = 512 << 20

// ErrTimers means that this replica cannot keep track of more keys with a TTL.
var ErrTimers = errors.New("too many keys have a TTL; wait until some expire, or raise " +
	"limits.expiry_bytes and limits.memory")

const (
	timerBytes     = 160      // memory for a timer, without its key
	timersPerTick  = 4096     // read from the state after a start
	expireBytes    = 32 << 10 // of the keys in one command
	expireInFlight = 8        // commands
	// takeOverAfter is the delay per rank before a voter proposes to expire a key or session, see Node.rank.
	takeOverAfter = time.Second
)

// timer measures the TTL of one key.
type timer struct {
	wire.Timer
	user  string // who first gave the key a TTL; empty if that was before our start
	ends  time.Duration
	due   time.Duration // ends, or the next checkpoint if that is earlier
	index int           // in the queue, or -1
}

// timers contains a timer for each key that expires.
//
// Invariant: each timer of byKey is in queue, or in a batch of proposed.
type timers struct {
	Expiry
	byKey    map[string]*timer // nil before the first tick
	queue    timerQueue
	proposed []expiring
	bytes    *share.Pool

	next   string        // where load continues
	loaded bool          // we have read all timers of the state
	helped time.Duration // when another replica last took care of our most overdue timer
}

// expiring is a batch of timers that we have proposed.
type expiring struct {
	proposal epaxos.ProposalID
	timers   []*timer
}

// load starts some of the timers in the state. We don't know how long we were down, so they continue at their last
// checkpoint (rule E4).
func (ts *timers) load(now time.Duration, state *state.State) error {
	if ts.loaded {
		return nil
	}
	if ts.byKey == nil {
		ts.byKey = map[string]*timer{}
	}
	seen := 0
	ts.loaded = true
	return state.Timers(ts.next, func(t wire.Timer) bool {
		if seen++; seen > timersPerTick {
			ts.next, ts.loaded = t.Key, false
			return false
		}
		ts.update(now, "", t)
		return true
	})
}

// update starts, changes or stops a timer.
func (ts *timers) update(now time.Duration, user string, to wire.Timer) {
	if ts.byKey == nil {
		return // load will find it
	}
	ends := now + time.Duration(to.Left)*time.Millisecond
	if old := ts.byKey[to.Key]; old != nil {
		if old.Same(&to) {
			ends = min(ends, old.ends)
		}
		if old.index >= 0 {
			heap.Remove(&ts.queue, old.index)
		}
		delete(ts.byKey, to.Key)
		user = old.user
		ts.bytes.Add(user, -timerBytes-len(to.Key))
	}
	if to.TTL > 0 {
		t := &timer{Timer: to, user: user, ends: ends, due: min(ends, now+ts.Checkpoint)}
		heap.Push(&ts.queue, t)
		ts.byKey[to.Key] = t
		ts.bytes.Add(user, timerBytes+len(to.Key))
	}
}

// dueBy reports whether a timer in the queue is due by the given time.
func (ts *timers) dueBy(at time.Duration) bool { return len(ts.queue) > 0 && ts.queue[0].due <= at }

// take removes the timers for one command from the queue.
func (ts *timers) take(now, dueBy time.Duration) (taken []*timer, control *wire.Control) {
	control = &wire.Control{Kind: wire.ControlExpire}
	for size := 0; ts.dueBy(dueBy) && len(taken) < wire.TimersMax && size < expireBytes; {
		t := heap.Pop(&ts.queue).(*timer)
		t.Left = uint64(max(t.ends-now+time.Millisecond-1, 0) / time.Millisecond)
		taken, control.Timers = append(taken, t), append(control.Timers, t.Timer)
		size += len(t.Key)
	}
	return taken, control
}

// requeue puts those timers back into the queue that have not been changed or stopped since they were taken.
func (ts *timers) requeue(taken []*timer) {
	for _, t := range taken {
		if ts.byKey[t.Key] == t {
			heap.Push(&ts.queue, t)
		}
	}
}

// executed should be called when a proposal of this replica has been executed.
func (ts *timers) executed(id epaxos.ProposalID) {
	if i := slices.IndexFunc(ts.proposed, func(e expiring) bool { return e.proposal == id }); i >= 0 {
		ts.requeue(ts.proposed[i].timers)
		ts.proposed = slices.Delete(ts.proposed, i, i+1)
	}
}

// abort should be called at the end of an epoch, because our proposals may never be executed.
func (ts *timers) abort() {
	for _, e := range ts.proposed {
		ts.requeue(e.timers)
	}
	ts.proposed = nil
}

// quiet reports whether the timers can do without frequent ticks.
func (ts *timers) quiet(now time.Duration) bool { return ts.loaded && !ts.dueBy(now+time.Second) }

// admit returns ErrTimers if a request could start a timer for which its user has no memory.
func (ts *timers) admit(u *wire.User, m execution.StateMachine, payload []byte, f epaxos.Footprint) error {
	if ts.bytes.Room(u.Name, u.Admin) > 0 {
		return nil
	}
	untimed := func(a epaxos.Access) bool {
		return a.Space == epaxos.SpaceState && a.Mode != epaxos.Read && ts.byKey[a.Key] == nil
	}
	if expirer, ok := m.(execution.Expirer); ok && slices.ContainsFunc(f, untimed) && expirer.SetsTTL(payload) {
		return ErrTimers
	}
	return nil
}

// proposeExpiry proposes to delete the keys whose time is up. The first live voter does this at once. The others only
// step in if nobody takes care of their most overdue key, for example because the first voter has restarted.
func (n *Node) proposeExpiry() error {
	ts := &n.timers
	if err := ts.load(n.now, n.state); err != nil {
		return err
	}
	dueBy := n.now - time.Duration(n.rank())*takeOverAfter
	for ts.dueBy(dueBy) && ts.helped <= dueBy && len(ts.proposed) < expireInFlight {
		taken, control := ts.take(n.now, dueBy)
		id, ok := n.proposeControl(control)
		if !ok {
			ts.requeue(taken)
			break
		}
		ts.proposed = append(ts.proposed, expiring{id, taken})
	}
	return nil
}

// expire executes a ControlExpire.
func (n *Node) expire(v *graph.Vertex, timers []wire.Timer) error {
	if ts := &n.timers; v.ID.Replica != n.config.ID && len(ts.queue) > 0 &&
		slices.ContainsFunc(timers, func(t wire.Timer) bool { return t.Key == ts.queue[0].Key }) {
		ts.helped = n.now
	}
	return n.state.Expire(n.config.Machine, v.Command.Footprint, timers)
}

// timerQueue is a heap for container/heap, with the earliest timer first.
type timerQueue []*timer

func (q timerQueue) Len() int           { return len(q) }
func (q timerQueue) Less(i, j int) bool { return q[i].due < q[j].due }

func (q timerQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].index, q[j].index = i, j
}

func (q *timerQueue) Push(x any) {
	t := x.(*timer)
	t.index, *q = len(*q), append(*q, t)
}

func (q *timerQueue) Pop() any {
	last := len(*q) - 1
	t := (*q)[last]
	(*q)[last], *q, t.index = nil, (*q)[:last], -1
	return t
}
