package redis

import (
	"net"
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/agent/internal/memory"
)

const (
	uncountedBytes = memory.UncountedBytes
)

// outbox sends replies in the background. Many clients send a whole pipeline before they read. If we stopped reading
// as soon as the socket is full, both sides would wait for each other.
type outbox struct {
	memory *memory.Reservation
	socket net.Conn

	mu              sync.Mutex
	unsentDecreased sync.Cond // signalled when unsentBytes has decreased
	queue           []byte
	unsentBytes     int   // bytes in the queue or being written; sendLoop runs as long as there are any
	err             error // why sending has failed, or nil
}

func (o *outbox) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for part := range slices.Chunk(p, uncountedBytes) { // an empty outbox always has room for one such part
		for o.err == nil && (o.unsentBytes > unsentBytesMax || !o.memory.TryGrow(len(part))) {
			o.unsentDecreased.Wait()
		}
		if o.err != nil {
			return 0, o.err
		}
		if o.unsentBytes == 0 {
			go o.sendLoop()
		}
		o.queue = append(o.queue, part...)
		o.unsentBytes += len(part)
	}
	return len(p), nil
}

func (o *outbox) sendLoop() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.unsentBytes > 0 {
		data := o.queue
		o.queue = nil
		o.mu.Unlock()
		err := o.transmit(data)
		o.mu.Lock()
		o.err = err
		o.unsentBytes -= len(data)
		o.memory.Release(len(data))
		o.unsentDecreased.Signal()
	}
}

func (o *outbox) transmit(data []byte) error {
	for part := range slices.Chunk(data, 64<<10) {
		o.extendDeadline()
		if _, err := o.socket.Write(part); err != nil {
			o.socket.Close()
			return err
		}
	}
	return nil
}

// extendDeadline gives the client more time to accept replies.
func (o *outbox) extendDeadline() { _ = o.socket.SetWriteDeadline(time.Now().Add(sendTimeout)) }

// wait returns when all replies have been sent, or the connection has failed.
func (o *outbox) wait() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.unsentBytes > 0 {
		o.unsentDecreased.Wait()
	}
}
