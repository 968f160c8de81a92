package sessions

import (
	"cmp"
	"container/heap"
	"slices"
	"time"
)

// A heap of the sessions, by the time at which we propose their end. There can be tens of thousands, so a tick must
// only look at the overdue ones. The queue also remembers which ends are in flight, so that their work can be limited.

// expiryQueue is a heap of timers, with the earliest end first.
type expiryQueue struct {
	timers       []*sessionTimer
	proposed     []*sessionTimer // those whose end may be in flight
	loadInFlight int             // of proposed; expiryLoadMax if the current scan must not propose any more
}

func (q *expiryQueue) endsBefore(at time.Duration) bool {
	return len(q.timers) > 0 && q.timers[0].endsAt < at
}

// updateLoad forgets the proposals that have been executed or may be lost, and sets loadInFlight for the others.
func (q *expiryQueue) updateLoad(now time.Duration) {
	q.proposed = slices.DeleteFunc(q.proposed, func(timer *sessionTimer) bool {
		return timer.queue != q || timer.retryAt <= now || now-timer.proposedAt >= expiryRetryDelay
	})
	q.loadInFlight = 0
	for _, timer := range q.proposed {
		q.loadInFlight += timer.expiryLoad
	}
}

func (q *expiryQueue) Len() int           { return len(q.timers) }
func (q *expiryQueue) Less(i, j int) bool { return q.timers[i].precedes(q.timers[j]) }

func (q *expiryQueue) Swap(i, j int) {
	q.timers[i], q.timers[j] = q.timers[j], q.timers[i]
	q.timers[i].queueIndex, q.timers[j].queueIndex = i, j
}

func (q *expiryQueue) Push(x any) {
	timer, _ := x.(*sessionTimer)
	timer.queue, timer.queueIndex = q, len(q.timers)
	q.timers = append(q.timers, timer)
}

func (q *expiryQueue) Pop() any {
	last := len(q.timers) - 1
	timer := q.timers[last]
	timer.queue, q.timers[last] = nil, nil
	q.timers = q.timers[:last]
	if 4*last < cap(q.timers)-16 { // or the queue would keep the memory of its peak
		q.timers = slices.Clone(q.timers)
	}
	return timer
}

func (t *sessionTimer) precedes(other *sessionTimer) bool {
	return cmp.Or(cmp.Compare(t.endsAt, other.endsAt), t.id.Compare(other.id)) < 0
}

// unschedule removes the timer from its queue, if it has one.
func (t *sessionTimer) unschedule() {
	if t.queue != nil {
		heap.Remove(t.queue, t.queueIndex)
	}
}
