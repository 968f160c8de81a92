package consul

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/memory"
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
	queryCount int
	idleTimer  *time.Timer
}

// watchState is the state of a shared watch between two changes.
type watchState struct {
	changed     chan struct{}   // closed when there is a new state
	client      *clients.Client // the client of the watch, while it is running
	err         error           // why the watch has ended
	publishedAt time.Time
	// index is that of a read that began after publishedAt, or 0. A request that knows it can wait without a read.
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
	if sw.stale {
		options = append(options, clients.AllowStale())
	}
	w, err := client.Watch(ctx, sw.span, options...)
	for err == nil {
		sw.publish(&watchState{client: client})
		_, err = w.Next(ctx)
	}
	return err
}

// watchClient is a client for watches. They stay open for long, and must not use up the requests of the user's main
// client.
type watchClient struct {
	user       *agent.User
	dial       func() (*clients.Client, error) // dials once, and caches the result
	watchCount int
}

// watchRegistry contains the shared watches of a handler.
type watchRegistry struct {
	ctx        context.Context
	stop       context.CancelFunc
	wg         sync.WaitGroup
	memoryPool *memory.Pool

	mu      sync.Mutex
	byQuery map[query]*sharedWatch
	clients []*watchClient
}

func newWatchRegistry(pool *memory.Pool) *watchRegistry {
	ctx, stop := context.WithCancel(context.Background())
	return &watchRegistry{ctx: ctx, stop: stop, memoryPool: pool, byQuery: map[query]*sharedWatch{}}
}

// acquire returns the shared watch for a query. The caller must pass it to release.
func (reg *watchRegistry) acquire(q query) (*sharedWatch, error) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if f := reg.byQuery[q]; f != nil {
		f.queryCount++
		return f, nil
	}
	reserved := reg.memoryPool.Reserve(q.user.Name)
	switch {
	case reg.ctx.Err() != nil:
		return nil, errClosed
	case reg.countWatches(q.user) >= sharedWatchesMax:
		return nil, errorf(http.StatusTooManyRequests,
			"Blocking queries are waiting for %d different keys: watch a common prefix instead", sharedWatchesMax)
	// Add AllowanceBytes to cancel the free allowance, which is only meant for connections.
	case !reserved.Take(memory.AllowanceBytes + goroutineBytes + bufferCopies*len(q.span.From+q.span.End+q.separator)):
		return nil, errOutOfMemory
	}
	q.span.From, q.separator = strings.Clone(q.span.From), strings.Clone(q.separator) // the watch outlives the request
	ctx, stop := context.WithCancel(reg.ctx)
	f, l := &sharedWatch{query: q, stop: stop, queryCount: 1}, reg.clientFor(q.user)
	f.idleTimer = time.AfterFunc(watchIdleTimeout, func() {
		reg.mu.Lock()
		defer reg.mu.Unlock()
		if f.queryCount == 0 {
			reg.remove(f)
		}
	})
	f.publish(&watchState{})
	reg.byQuery[q] = f
	l.watchCount++
	reg.wg.Go(func() {
		defer reserved.Set(0)
		reg.runWatch(ctx, f, l)
	})
	return f, nil
}

func (reg *watchRegistry) release(f *sharedWatch) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if f.queryCount--; f.queryCount == 0 && reg.byQuery[f.query] == f {
		f.idleTimer.Reset(watchIdleTimeout)
	}
}

// countWatches returns the number of shared watches of a user. The caller must hold mu.
func (reg *watchRegistry) countWatches(user *agent.User) (n int) {
	for _, l := range reg.clients {
		if l.user == user {
			n += l.watchCount
		}
	}
	return n
}

// clientFor returns a client with room for another shared watch. The caller must hold mu.
func (reg *watchRegistry) clientFor(user *agent.User) *watchClient {
	for _, l := range reg.clients {
		if l.user == user && l.watchCount < watchesPerClient {
			return l
		}
	}
	l := &watchClient{user: user, dial: sync.OnceValues(func() (*clients.Client, error) { return user.Dial(reg.ctx) })}
	reg.clients = append(reg.clients, l)
	return l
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
func (reg *watchRegistry) runWatch(ctx context.Context, f *sharedWatch, l *watchClient) {
	client, err := l.dial()
	if err == nil {
		err = f.publishChanges(ctx, client)
	}
	if reg.ctx.Err() != nil {
		err = errClosed
	}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	reg.remove(f)
	if l.watchCount--; client == nil {
		reg.clients = slices.DeleteFunc(reg.clients, func(other *watchClient) bool { return other == l })
	}
	f.publish(&watchState{err: err})
}

func (reg *watchRegistry) close() {
	reg.mu.Lock()
	reg.stop()
	watchClients := reg.clients
	reg.clients = nil
	reg.mu.Unlock()
	reg.wg.Wait()
	for _, l := range watchClients {
		if client, err := l.dial(); err == nil {
			_ = client.Close() // the client has only read, so an error loses nothing
		}
	}
}
