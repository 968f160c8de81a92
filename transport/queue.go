package transport

import (
	"sync"
	"sync/atomic"
)

// queueKeptBytes is the size above which a buffer is freed if less than an eighth of it was used. This releases the
// memory after a burst, but avoids having to allocate a large buffer for every batch under constant load.
const queueKeptBytes = 256 << 10

// budget limits the bytes in the send queues of a peer. The peer's lanes share it.
type budget struct {
	usedBytes atomic.Int64
	maxBytes  int64
}

// reserve reserves n bytes. It returns false if this would exceed the budget. A frame that needs more than half of the
// budget only counts as half here. Otherwise, it may never be sent.
func (b *budget) reserve(n int) bool {
	if before := b.usedBytes.Add(int64(n)) - int64(n); before+min(int64(n), b.maxBytes/2) > b.maxBytes {
		b.usedBytes.Add(-int64(n))
		return false
	}
	return true
}

func (b *budget) release(n int) { b.usedBytes.Add(-int64(n)) }

// queue contains the encoded frames for a lane's writer, which always takes all of them at once. Thus, frames that are
// queued during a write are sent together, without the need for a timer.
type queue struct {
	budget *budget
	ready  chan struct{} // holds a token if pending may be non-empty

	mu         sync.Mutex
	pending    []byte
	frameCount int // number of frames in pending
	closed     bool
}

func newQueue(b *budget) *queue { return &queue{budget: b, ready: make(chan struct{}, 1)} }

// push adds a copy of a frame. It returns false if the budget would be exceeded or the queue has been closed.
func (q *queue) push(kind frameKind, body []byte) bool {
	if !q.budget.reserve(frameHeaderBytes + len(body)) {
		return false
	}
	q.mu.Lock()
	closed := q.closed
	if !closed {
		q.pending = appendFrame(q.pending, kind, body)
		q.frameCount++
	}
	q.mu.Unlock()
	if closed {
		q.budget.release(frameHeaderBytes + len(body))
		return false
	}
	q.wake()
	return true
}

// drop removes all frames and returns their number.
func (q *queue) drop() (frames int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.clear()
}

// close removes all frames and rejects further ones.
func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.clear()
}

// clear empties the queue. The caller holds mu.
func (q *queue) clear() (frames int) {
	frames = q.frameCount
	q.budget.release(len(q.pending))
	q.pending, q.frameCount = nil, 0
	return frames
}

func (q *queue) empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.pending) == 0
}

func (q *queue) wake() {
	select {
	case q.ready <- struct{}{}:
	default:
	}
}

// take returns all frames. The previous batch, spare, is reused as the next buffer. The result counts against the
// budget until it is released.
func (q *queue) take(spare []byte) []byte {
	if cap(spare) > queueKeptBytes && len(spare) < cap(spare)/8 {
		spare = nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	batch := q.pending
	q.pending, q.frameCount = spare[:0], 0
	return batch
}
