package server

import (
	"sync"
	"sync/atomic"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Only the event loop uses the node, so it needs no locks. All other goroutines put their inputs into the inbox: frames
// of peers, requests of clients, and functions to run. Each turn takes everything that has arrived, so batches grow
// with the load by themselves.

// peerFrame is a decoded frame from another replica.
type peerFrame struct {
	from     epaxos.ReplicaID
	header   wire.FrameHeader
	messages []epaxos.Message
	bytes    int
}

// inputs contains what one turn processes.
type inputs struct {
	frames   []peerFrame
	requests []*request
	funcs    []func(*loop)
	bytes    int
}

// inbox passes inputs from any goroutine to the event loop.
type inbox struct {
	clock         *clock
	lastRequestID atomic.Uint64

	mu            sync.Mutex
	notFull       *sync.Cond // signalled when the frames in the inbox have been taken
	waitingInputs inputs
	closed        bool
	ended         chan struct{} // closed with the inbox
	wakeup        chan struct{} // holds a token while there are inputs
}

func newInbox(c *clock) *inbox {
	b := &inbox{clock: c, wakeup: make(chan struct{}, 1), ended: make(chan struct{})}
	b.notFull = sync.NewCond(&b.mu)
	return b
}

func (in *inbox) wake() {
	select {
	case in.wakeup <- struct{}{}:
	default:
	}
}

// addFrame adds a frame. It blocks while the inbox is full. If the replica has stopped, the frame is dropped.
func (in *inbox) addFrame(f peerFrame) {
	in.mu.Lock()
	for in.waitingInputs.bytes >= inboxBytesMax && !in.closed {
		in.notFull.Wait()
	}
	if in.closed {
		in.mu.Unlock()
		return
	}
	in.waitingInputs.frames = append(in.waitingInputs.frames, f)
	in.waitingInputs.bytes += f.bytes
	in.mu.Unlock()
	in.wake()
}

// addRequest adds a request. It returns false if the replica has stopped.
func (in *inbox) addRequest(req *request) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.closed {
		return false
	}
	in.waitingInputs.requests = append(in.waitingInputs.requests, req)
	in.wake()
	return true
}

// runOnLoop runs f on the event loop and waits until it has returned. If the replica stopped before f was called, it
// returns false.
func (in *inbox) runOnLoop(f func(*loop)) bool {
	done := make(chan struct{})
	in.mu.Lock()
	if in.closed {
		in.mu.Unlock()
		return false
	}
	in.waitingInputs.funcs = append(in.waitingInputs.funcs, func(l *loop) { f(l); close(done) })
	in.mu.Unlock()
	in.wake()
	select {
	case <-done:
		return true
	case <-in.ended:
	}
	select {
	case <-done: // f ran in the last turn
		return true
	default:
		return false
	}
}

// take returns all inputs. It reuses the memory of the previous ones.
func (in *inbox) take(reuse inputs) inputs {
	clear(reuse.frames)
	clear(reuse.requests)
	clear(reuse.funcs)
	in.mu.Lock()
	taken := in.waitingInputs
	in.waitingInputs = inputs{frames: reuse.frames[:0], requests: reuse.requests[:0], funcs: reuse.funcs[:0]}
	in.mu.Unlock()
	in.notFull.Broadcast()
	return taken
}

// close rejects further inputs and returns the remaining ones. Only the event loop may call it.
func (in *inbox) close() inputs {
	in.mu.Lock()
	in.closed = true
	close(in.ended)
	in.mu.Unlock()
	return in.take(inputs{})
}
