package consul

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/agent/internal/waiters"
	"github.com/epaxos/epaxos/clients"
)

const (
	// watchIdleTimeout is how long we keep an unused shared watch. Programs usually send the next query at once.
	watchIdleTimeout = 15 * time.Second
)

var errClosed = errors.New("the agent is shutting down")

// sharedWatch is a watch that all blocking requests with the same query share.
type sharedWatch struct {
	query
	state atomic.Pointer[watchState]
	stop  context.CancelFunc

	// These are protected by watchRegistry.mu.
	requestCount int
	idleTimer    *time.Timer
}

// watchState is the state of a shared watch between two changes.
type watchState struct {
	changed     chan struct{}   // closed when there is a new state
	client      *clients.Client // the client of the watch, while it is running
	err         error           // why the watch has ended
	publishedAt time.Time
	// index is the X-Consul-Index of a read that began after publishedAt, or 0. A request that already has this index can
	// wait for the next change without a read.
	index atomic.Uint64
}

func (sw *sharedWatch) publish(next *watchState) {
	next.changed, next.publishedAt = make(chan struct{}), time.Now()
	if old := sw.state.Swap(next); old != nil {
		close(old.changed)
	}
}

// publishChanges publishes a new state when the watch has begun and after each change. It always returns an error.
func (sw *sharedWatch) publishChanges(ctx context.Context, client *clients.Client) error {
	var options []clients.WatchOption
	if sw.allowsStaleRead {
		options = append(options, clients.AllowStale())
	}
	w, err := client.Watch(ctx, sw.span, options...)
	for err == nil {
		sw.publish(&watchState{client: client})
		_, err = w.Next(ctx)
	}
	return err
}

// watchRegistry contains the shared watches of a handler.
type watchRegistry struct {
	ctx        context.Context
	stop       context.CancelFunc
	wg         sync.WaitGroup
	memoryPool *memory.Pool
	clients    *waiters.Pool

	mu      sync.Mutex
	byQuery map[query]*sharedWatch
}

func newWatchRegistry(pool *memory.Pool) *watchRegistry {
	ctx, stop := context.WithCancel(context.Background())
	return &watchRegistry{
		ctx: ctx, stop: stop, memoryPool: pool, clients: waiters.NewPool(), byQuery: map[query]*sharedWatch{},
	}
}

// acquire returns the shared watch for a query. The caller must pass it to release.
func (reg *watchRegistry) acquire(q query) (*sharedWatch, error) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if f := reg.byQuery[q]; f != nil {
		f.requestCount++
		return f, nil
	}
	reserved := reg.memoryPool.NewReservation(q.user.Name)
	switch {
	case reg.ctx.Err() != nil:
		return nil, errClosed
	// Add UncountedBytes to cancel the free allowance, which is only meant for connections.
	case !reserved.TryGrow(memory.UncountedBytes + goroutineBytes + bufferCopies*len(q.span.From+q.span.End+q.separator)):
		return nil, errOutOfMemory
	}
	q.span.From, q.separator = strings.Clone(q.span.From), strings.Clone(q.separator) // the watch outlives the request
	l, ok := reg.clients.ReserveWatch(q.user)
	if !ok {
		reserved.Set(0)
		return nil, errorf(http.StatusTooManyRequests,
			"Blocking queries are waiting for %d different keys: watch a common prefix instead", waiters.WatchesPerUserMax)
	}
	ctx, stop := context.WithCancel(reg.ctx)
	f := &sharedWatch{query: q, stop: stop, requestCount: 1}
	f.idleTimer = time.AfterFunc(watchIdleTimeout, func() {
		reg.mu.Lock()
		defer reg.mu.Unlock()
		if f.requestCount == 0 {
			reg.remove(f)
		}
	})
	f.publish(&watchState{})
	reg.byQuery[q] = f
	reg.wg.Go(func() {
		defer reserved.Set(0)
		reg.runWatch(ctx, f, l)
	})
	return f, nil
}

func (reg *watchRegistry) release(f *sharedWatch) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	f.requestCount--
	if f.requestCount == 0 && reg.byQuery[f.query] == f {
		f.idleTimer.Reset(watchIdleTimeout)
	}
}

// remove stops a shared watch. The caller must hold mu.
func (reg *watchRegistry) remove(f *sharedWatch) {
	f.stop()
	f.idleTimer.Stop()
	if reg.byQuery[f.query] == f {
		delete(reg.byQuery, f.query)
	}
}

// runWatch runs a shared watch until it fails or is stopped.
func (reg *watchRegistry) runWatch(ctx context.Context, f *sharedWatch, l *waiters.SharedClient) {
	defer l.ReleaseWatch()
	client, err := l.Client()
	if err == nil {
		err = f.publishChanges(ctx, client)
	}
	if reg.ctx.Err() != nil {
		err = errClosed
	}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	reg.remove(f)
	f.publish(&watchState{err: err})
}

func (reg *watchRegistry) close() {
	reg.mu.Lock()
	reg.stop()
	reg.mu.Unlock()
	reg.clients.Close() // this ends a dial
	reg.wg.Wait()
}
