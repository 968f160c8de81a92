package consul

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/clients"
)

// readFunc computes the answer to a query, or returns errNeedsSnapshot. It reserves the memory that it needs.
type readFunc func(context.Context, readKey, *memory.Reservation) (answer, error)

// readRegistry lets requests with the same query share one read of the cluster, and one copy of the answer. A request
// only uses a read that began after it arrived, so it stays linearizable. It is safe for concurrent use.
type readRegistry struct {
	read       readFunc
	memoryPool *memory.Pool

	mu     sync.Mutex
	groups map[readKey]*readGroup
}

type readKey struct {
	query
	client       *clients.Client
	withSnapshot bool
}

// readGroup contains the reads for one query.
type readGroup struct {
	inFlightSlots chan struct{} // a semaphore for the reads in flight

	// These are protected by readRegistry.mu.
	readCount  int
	newestRead *sharedRead // may be nil
}

// sharedRead is one read of the cluster.
type sharedRead struct {
	done   chan struct{} // closed when answer and err are set
	answer answer
	err    error
	cancel context.CancelFunc

	// These are protected by readRegistry.mu.
	beganAt      time.Time // zero while it waits for a slot
	requestCount int       // once it is 0, the read is cancelled
}

func newReadRegistry(pool *memory.Pool, read readFunc) *readRegistry {
	return &readRegistry{read: read, memoryPool: pool, groups: map[readKey]*readGroup{}}
}

// join waits for a read that begins after the given time, which must not be in the future. Unless there is an error,
// the caller must pass the read to leave when it no longer needs the answer.
func (reg *readRegistry) join(
	ctx context.Context, q query, client *clients.Client, after time.Time,
) (*sharedRead, error) {
	read, err := reg.await(ctx, readKey{query: q, client: client}, after)
	if errors.Is(err, errNeedsSnapshot) {
		return reg.await(ctx, readKey{query: q, client: client, withSnapshot: true}, after)
	}
	return read, err
}

func (reg *readRegistry) await(ctx context.Context, key readKey, after time.Time) (read *sharedRead, err error) {
	read = reg.findOrStart(key, after)
	select {
	case <-read.done:
		err = read.err
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		reg.leave(read)
		return nil, err
	}
	return read, nil
}

func (reg *readRegistry) leave(read *sharedRead) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	read.requestCount--
	if read.requestCount == 0 {
		read.cancel()
	}
}

func (reg *readRegistry) findOrStart(key readKey, after time.Time) *sharedRead {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	group := reg.groups[key]
	if group == nil {
		slots := readsPerQueryMax
		if key.withSnapshot {
			slots = 1
		}
		group = &readGroup{inFlightSlots: make(chan struct{}, slots)}
		reg.groups[key] = group
	}
	read := group.newestRead
	if read != nil && read.requestCount > 0 && (read.beganAt.IsZero() || read.beganAt.After(after)) {
		read.requestCount++
		return read
	}
	ctx, cancel := context.WithCancel(context.Background())
	group.newestRead = &sharedRead{done: make(chan struct{}), cancel: cancel, requestCount: 1}
	group.readCount++
	go reg.run(ctx, key, group, group.newestRead)
	return group.newestRead
}

// run executes a read, and holds its memory until ctx ends because the last request has left.
func (reg *readRegistry) run(ctx context.Context, key readKey, group *readGroup, read *sharedRead) {
	reserved := reg.memoryPool.NewReservation(key.user.Name)
	select {
	case group.inFlightSlots <- struct{}{}:
		reg.mu.Lock()
		read.beganAt = time.Now()
		reg.mu.Unlock()
		read.answer, read.err = reg.read(ctx, key, reserved)
		reserved.Set(len(read.answer.body))
		<-group.inFlightSlots
		close(read.done)
		<-ctx.Done()
	case <-ctx.Done():
	}
	reserved.Set(0)
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if group.newestRead == read {
		group.newestRead = nil
	}
	group.readCount--
	if group.readCount == 0 {
		delete(reg.groups, key)
	}
}
