package consul

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/clients"
)

const (
	// feedsMax is below the number of watches that a replica allows for one user by default.
	feedsMax = 12_000
	// feedsPerLink is well below the number of open requests that a replica allows on one connection by default.
	feedsPerLink = 1500
	// feedLinger is how long we keep an unused feed. Programs usually send the next query at once.
	feedLinger = 15 * time.Second
)

var errClosed = errors.New("the agent is shutting down")

// feed is a watch that all blocking queries of one user on one span share.
type feed struct {
	feedKey
	state atomic.Pointer[feedState]
	stop  context.CancelFunc

	// These are protected by feeds.mu.
	queries int
	unused  *time.Timer
}

type feedKey struct {
	user *agent.User
	span clients.Span
}

// feedState is the state of a feed between two changes.
type feedState struct {
	changed chan struct{}   // closed when there is a new state
	client  *clients.Client // of the watch, while it is running
	err     error           // why the watch has ended
}

func (f *feed) publish(next feedState) {
	next.changed = make(chan struct{})
	if old := f.state.Swap(&next); old != nil {
		close(old.changed)
	}
}

// watch publishes a new state when the watch has begun and after each change. It always returns an error.
func (f *feed) watch(ctx context.Context, client *clients.Client) error {
	w, err := client.Watch(ctx, f.span)
	for err == nil {
		f.publish(feedState{client: client})
		_, err = w.Next(ctx)
	}
	return err
}

// link is a client for watches. They stay open for long, and must not use up the requests of the user's main client.
type link struct {
	user  *agent.User
	dial  func() (*clients.Client, error) // always returns the same
	feeds int
}

// feeds contains the feeds of a handler.
type feeds struct {
	ctx  context.Context
	stop context.CancelFunc
	wg   sync.WaitGroup
	pool *memory.Pool

	mu    sync.Mutex
	byKey map[feedKey]*feed
	links []*link
}

func newFeeds(pool *memory.Pool) *feeds {
	ctx, stop := context.WithCancel(context.Background())
	return &feeds{ctx: ctx, stop: stop, pool: pool, byKey: map[feedKey]*feed{}}
}

// join returns the feed for a span. The caller must pass it to leave.
func (fs *feeds) join(user *agent.User, span clients.Span) (*feed, error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	key := feedKey{user, span}
	if f := fs.byKey[key]; f != nil {
		f.queries++
		return f, nil
	}
	reserved := fs.pool.Reserve(user.Name)
	switch {
	case fs.ctx.Err() != nil:
		return nil, errClosed
	case fs.count(user) >= feedsMax:
		return nil, errorf(http.StatusTooManyRequests,
			"Blocking queries are waiting for %d different keys: watch a common prefix instead", feedsMax)
	case !reserved.Take(memory.Allowance + backgroundBytes + copies*len(span.From+span.End)): // it has no connection
		return nil, errMemory
	}
	ctx, stop := context.WithCancel(fs.ctx)
	f, l := &feed{feedKey: key, stop: stop, queries: 1}, fs.linkOf(user)
	f.unused = time.AfterFunc(feedLinger, func() {
		fs.mu.Lock()
		defer fs.mu.Unlock()
		if f.queries == 0 {
			fs.remove(f)
		}
	})
	f.publish(feedState{})
	fs.byKey[key] = f
	l.feeds++
	fs.wg.Go(func() {
		defer reserved.Set(0)
		fs.run(ctx, f, l)
	})
	return f, nil
}

func (fs *feeds) leave(f *feed) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f.queries--; f.queries == 0 && fs.byKey[f.feedKey] == f {
		f.unused.Reset(feedLinger)
	}
}

// count returns the number of feeds of a user. The caller must hold mu.
func (fs *feeds) count(user *agent.User) (n int) {
	for _, l := range fs.links {
		if l.user == user {
			n += l.feeds
		}
	}
	return n
}

// linkOf returns a link with room for another feed. The caller must hold mu.
func (fs *feeds) linkOf(user *agent.User) *link {
	for _, l := range fs.links {
		if l.user == user && l.feeds < feedsPerLink {
			return l
		}
	}
	l := &link{user: user, dial: sync.OnceValues(func() (*clients.Client, error) { return user.Dial(fs.ctx) })}
	fs.links = append(fs.links, l)
	return l
}

// remove stops a feed. The caller must hold mu.
func (fs *feeds) remove(f *feed) {
	f.stop()
	f.unused.Stop()
	if fs.byKey[f.feedKey] == f {
		delete(fs.byKey, f.feedKey)
	}
}

// run runs a feed until it fails or is stopped.
func (fs *feeds) run(ctx context.Context, f *feed, l *link) {
	client, err := l.dial()
	if err == nil {
		err = f.watch(ctx, client)
	}
	if fs.ctx.Err() != nil {
		err = errClosed
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.remove(f)
	if l.feeds--; client == nil {
		fs.links = slices.DeleteFunc(fs.links, func(other *link) bool { return other == l })
	}
	f.publish(feedState{err: err})
}

func (fs *feeds) close() {
	fs.mu.Lock()
	fs.stop()
	links := fs.links
	fs.links = nil
	fs.mu.Unlock()
	fs.wg.Wait()
	for _, l := range links {
		if client, err := l.dial(); err == nil {
			_ = client.Close() // it has only read
		}
	}
}
