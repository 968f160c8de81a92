package share

import "slices"

// Queue holds one FIFO queue for each user, and serves them round-robin. The zero value is empty.
type Queue[T any] struct {
	byUser     map[string]*fifo[T]
	roundRobin []*fifo[T] // the non-empty queues, in the order of their turns
	next       int        // index in roundRobin of the queue to serve next; len(roundRobin) stands for 0
	spareQueue *fifo[T]   // a zeroed queue for the next user; may be nil
}

type fifo[T any] struct {
	user       string
	items      []T
	inlineItem [1]T // holds items until there is a second one
}

// Push appends an item to the queue of a user. A user without items gets its turn after all who are already waiting.
func (q *Queue[T]) Push(user string, item T) {
	f := q.byUser[user]
	if f == nil {
		if q.byUser == nil {
			q.byUser = map[string]*fifo[T]{}
		}
		f, q.spareQueue = q.spareQueue, nil
		if f == nil {
			f = &fifo[T]{}
		}
		f.user, f.items = user, f.inlineItem[:0]
		q.byUser[user], q.roundRobin = f, slices.Insert(q.roundRobin, q.next, f)
		q.next++
	}
	f.items = append(f.items, item)
	if len(f.items) > 1 {
		clear(f.inlineItem[:])
	}
}

// Pop removes the oldest item of the next user. It skips the users whose oldest item is not ready. ok is false if no
// user has such an item.
func (q *Queue[T]) Pop(ready func(T) bool) (item T, ok bool) {
	for range q.roundRobin {
		at := q.next % len(q.roundRobin)
		f := q.roundRobin[at]
		q.next = at + 1
		if !ready(f.items[0]) {
			continue
		}
		item = f.items[0]
		clear(f.items[:1])
		f.items = f.items[1:]
		if len(f.items) == 0 {
			delete(q.byUser, f.user)
			q.roundRobin, q.next = slices.Delete(q.roundRobin, at, at+1), at
			*f, q.spareQueue = fifo[T]{}, f
		}
		return item, true
	}
	return item, false
}

// DeleteFunc removes the items for which del returns true. del must not use the queue.
func (q *Queue[T]) DeleteFunc(del func(T) bool) {
	q.roundRobin, q.next = slices.Concat(q.roundRobin[q.next:], q.roundRobin[:q.next]), 0
	q.roundRobin = slices.DeleteFunc(q.roundRobin, func(f *fifo[T]) bool {
		f.items = slices.DeleteFunc(f.items, del)
		if len(f.items) == 0 {
			delete(q.byUser, f.user)
		}
		return len(f.items) == 0
	})
}

// Empty reports whether there is no item.
func (q *Queue[T]) Empty() bool { return len(q.roundRobin) == 0 }
