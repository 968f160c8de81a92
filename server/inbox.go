package server

import (
	"sync"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// inboxBytesMax limits the frames that can be waiting for the event loop. If it is exceeded, the readers of the
// transport block, which slows down the senders.
const inboxBytesMax = 16 << 20

// frame is a decoded frame from another replica.
type frame struct {
	from     epaxos.ReplicaID
	header   wire.FrameHeader
	messages []epaxos.Message
	bytes    int
}

// inputs contains what one turn processes.
type inputs struct {
	frames []frame
	calls  []*call
	funcs  []func()
	bytes  int
}

// inbox passes inputs from any goroutine to the event loop.
type inbox struct {
	mu      sync.Mutex
	notFull *sync.Cond // signalled when bytes decreases
	waiting inputs
	closed  bool
	ended   chan struct{} // closed with the inbox
	signal  chan struct{} // holds a token while there are inputs
}

func newInbox() *inbox {
	b := &inbox{signal: make(chan struct{}, 1), ended: make(chan struct{})}
	b.notFull = sync.NewCond(&b.mu)
	return b
}

func (b *inbox) wake() {
	select {
	case b.signal <- struct{}{}:
	default:
	}
}

// addFrame adds a frame. It blocks while the inbox is full. If the replica has stopped, the frame is dropped.
func (b *inbox) addFrame(f frame) {
	b.mu.Lock()
	for b.waiting.bytes >= inboxBytesMax && !b.closed {
		b.notFull.Wait()
	}
	if b.closed {
		b.mu.Unlock()
		return
	}
	b.waiting.frames = append(b.waiting.frames, f)
	b.waiting.bytes += f.bytes
	b.mu.Unlock()
	b.wake()
}

// addCall adds a request. It returns false if the replica has stopped.
func (b *inbox) addCall(c *call) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return false
	}
	b.waiting.calls = append(b.waiting.calls, c)
	b.wake()
	return true
}

// do runs f on the event loop and waits until it has returned. If the replica stopped before f was called, do returns
// false.
func (b *inbox) do(f func()) bool {
	done := make(chan struct{})
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return false
	}
	b.waiting.funcs = append(b.waiting.funcs, func() { f(); close(done) })
	b.mu.Unlock()
	b.wake()
	select {
	case <-done:
		return true
	case <-b.ended:
	}
	select {
	case <-done: // in the last turn
		return true
	default:
		return false
	}
}

// take returns all inputs. It reuses the memory of the previous ones.
func (b *inbox) take(reuse inputs) inputs {
	clear(reuse.frames)
	clear(reuse.calls)
	clear(reuse.funcs)
	b.mu.Lock()
	taken := b.waiting
	b.waiting = inputs{frames: reuse.frames[:0], calls: reuse.calls[:0], funcs: reuse.funcs[:0]}
	b.mu.Unlock()
	b.notFull.Broadcast()
	return taken
}

// close rejects further inputs and returns the remaining ones. Only the event loop may call it.
func (b *inbox) close() inputs {
	b.mu.Lock()
	b.closed = true
	close(b.ended)
	b.mu.Unlock()
	return b.take(inputs{})
}
