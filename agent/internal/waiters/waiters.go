// Package waiters provides the clients for watches. These stay open for long, and must not use up the requests of their
// user's main client.
package waiters

import (
	"context"
	"slices"
	"sync"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/clients"
)

// Pool contains the clients of one server, and dials further ones as needed. It is safe for concurrent use.
type Pool struct {
	ctx  context.Context
	stop context.CancelFunc

	mu            sync.Mutex
	sharedClients []*SharedClient
}

// SharedClient is a client with room for a watch.
type SharedClient struct {
	pool       *Pool
	user       *agent.User
	dial       func() (*clients.Client, error) // dials once, and caches the result
	watchCount int                             // its watches; protected by pool.mu
}

// NewPool returns a pool without clients.
func NewPool() *Pool {
	ctx, stop := context.WithCancel(context.Background())
	return &Pool{ctx: ctx, stop: stop}
}

// ReserveWatch returns room for one watch, which the caller must release. It returns false if the user has
// WatchesPerUserMax.
func (p *Pool) ReserveWatch(user *agent.User) (*SharedClient, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	total := 0
	for _, r := range p.sharedClients {
		if r.user != user {
			continue
		}
		total += r.watchCount
		if r.watchCount < watchesPerClientMax {
			r.watchCount++
			return r, true
		}
	}
	if total >= WatchesPerUserMax {
		return nil, false
	}
	r := &SharedClient{pool: p, user: user, watchCount: 1}
	r.dial = sync.OnceValues(func() (*clients.Client, error) { return user.Dial(p.ctx) })
	p.sharedClients = append(p.sharedClients, r)
	return r, true
}

// Client returns the client, and dials it if this is its first use. After an error, later watches get another one.
func (r *SharedClient) Client() (*clients.Client, error) {
	client, err := r.dial()
	if p := r.pool; err != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.sharedClients = slices.DeleteFunc(p.sharedClients, func(other *SharedClient) bool { return other == r })
	}
	return client, err
}

// ReleaseWatch must be called once for each result of ReserveWatch.
func (r *SharedClient) ReleaseWatch() {
	r.pool.mu.Lock()
	defer r.pool.mu.Unlock()
	r.watchCount--
}

// Close closes all clients, which ends their watches. Later dials fail.
func (p *Pool) Close() {
	p.stop()
	p.mu.Lock()
	reservations := p.sharedClients
	p.sharedClients = nil
	p.mu.Unlock()
	for _, r := range reservations {
		if client, err := r.dial(); err == nil {
			_ = client.Close() // an error loses nothing
		}
	}
}
