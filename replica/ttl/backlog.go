package ttl

import (
	"container/heap"
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
)

// takeoverDelay is the delay per rank before a voter proposes to expire a key.
const takeoverDelay = time.Second

// batchBacklog adds the most overdue timers to batches, for which users take turns. The first voter does so at once.
// The others only do if nobody expires their most overdue key (rule E4).
func (ts *Timers) batchBacklog(now time.Duration, rank int, throttle share.Throttle) {
	dueBy := now - time.Duration(rank)*takeoverDelay
	if ts.peerExpiredAt > dueBy || ts.root.earliestEnd(unbatchedTimers) > dueBy {
		return
	}
	users := ts.unbatched.users()
	if ts.exemption.PausesApply(now, throttle) { // rule U15
		users = slices.DeleteFunc(users, throttle.Paused)
	}
	next, _ := slices.BinarySearch(users, ts.lastBacklogUser+"\x00")
	countMax := len(ts.batches) + backlogBatchesMax + len(users) // long keys fill more batches than their number suggests
	for left, idleTurns := backlogBatchesMax*wire.TimersMax, 0; left > 0 && idleTurns < len(users); next++ {
		if len(ts.batches) >= countMax {
			return
		}
		user := users[next%len(users)]
		if added := ts.batchDue(user, dueBy, backlogBatchesMax); added > 0 {
			left, idleTurns, ts.lastBacklogUser = left-added, 0, user
		} else {
			idleTurns++
		}
	}
}

// batchDue adds up to one command's worth of a user's most overdue timers to the backlog, and returns their number.
func (ts *Timers) batchDue(user string, dueBy time.Duration, batchesMax int) (added int) {
	owner := batchOwner{isBacklog: true, user: user}
	for h := ts.unbatched[user]; added < wire.TimersMax && h != nil && len(*h) > 0; added++ {
		if first := (*h)[0]; first.expiresAt > dueBy || !ts.addToBatch(owner, batchesMax, first) {
			break
		}
	}
	return added
}

// markBatched takes a timer out of the unbatched ones.
func (ts *Timers) markBatched(t *timer) {
	ts.unbatched.remove(t)
	t.batched = true
	ts.put(t)
}

// put adds a timer that is new, or that has been removed from ts.unbatched and then changed.
func (ts *Timers) put(t *timer) {
	ts.root = ts.root.put(t)
	ts.unbatched.add(t)
}

// timersByUser contains the timers that are in no batch, so that the backlog of one user does not hide those of others.
// Its methods ignore a timer that is in a batch.
type timersByUser map[string]*timerHeap

// users returns the names in ascending order.
func (m timersByUser) users() []string {
	names := make([]string, 0, len(m))
	//lint:ordered the results are sorted below
	for name := range m {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

func (m timersByUser) add(t *timer) {
	if t.batched {
		return
	}
	if m[t.user] == nil {
		m[t.user] = &timerHeap{}
	}
	heap.Push(m[t.user], t)
}

func (m timersByUser) remove(t *timer) {
	if t.batched {
		return
	}
	h := m[t.user]
	if heap.Remove(h, int(t.heapIndex)); len(*h) == 0 {
		delete(m, t.user)
	}
}

// timerHeap implements heap.Interface. Its first timer is the one that expires first.
type timerHeap []*timer

func (h timerHeap) Len() int           { return len(h) }
func (h timerHeap) Less(i, j int) bool { return h[i].expiresAt < h[j].expiresAt }

func (h timerHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapIndex, h[j].heapIndex = int32(i), int32(j)
}

func (h *timerHeap) Push(x any) {
	t, _ := x.(*timer)
	t.heapIndex, *h = int32(len(*h)), append(*h, t)
}

func (h *timerHeap) Pop() any {
	last := len(*h) - 1
	t := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return t
}
