// Package events contains the event queue for simulations in virtual time.
package events

import "time"

// Queue contains functions to be called at given times. If several functions have the same time, they are called in
// the order in which they were added. We can't use container/heap, because it would allocate memory for each event.
type Queue struct {
	heap       []event
	addedCount uint64
}

type event struct {
	at  time.Duration
	seq uint64
	run func()
}

func (q *Queue) before(i, j int) bool {
	x, y := &q.heap[i], &q.heap[j]
	return x.at < y.at || x.at == y.at && x.seq < y.seq
}

// Add schedules run for the time at.
func (q *Queue) Add(at time.Duration, run func()) {
	q.addedCount++
	q.heap = append(q.heap, event{at: at, seq: q.addedCount, run: run})
	for i := len(q.heap) - 1; i > 0; {
		up := (i - 1) / 2
		if !q.before(i, up) {
			return
		}
		q.heap[i], q.heap[up] = q.heap[up], q.heap[i]
		i = up
	}
}

// PopDue removes the next function if its time has come, and returns it with its time. Otherwise, it returns nil.
func (q *Queue) PopDue(now time.Duration) (at time.Duration, run func()) {
	if len(q.heap) == 0 || q.heap[0].at > now {
		return 0, nil
	}
	first, last := q.heap[0], len(q.heap)-1
	q.heap[0] = q.heap[last]
	q.heap[last] = event{}
	q.heap = q.heap[:last]
	for i := 0; ; {
		down := 2*i + 1
		if down >= last {
			return first.at, first.run
		}
		if down+1 < last && q.before(down+1, down) {
			down++
		}
		if !q.before(down, i) {
			return first.at, first.run
		}
		q.heap[i], q.heap[down] = q.heap[down], q.heap[i]
		i = down
	}
}
