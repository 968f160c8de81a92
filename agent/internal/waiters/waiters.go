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

	mu           sync.Mutex
	reservations []*Reservation
}

// Reservation is a client with room for a watch.
type Reservation struct {
	pool  *Pool
	user  *agent.User
	dial  func() (*clients.Client, error) // dials once, and caches the result
	count int                             // its watches; protected by pool.mu
}

// NewPool returns a pool without clients.
func NewPool() *Pool {
	ctx, stop := context.WithCancel(context.Background())
	return &Pool{ctx: ctx, stop: stop}
}

// Reserve returns room for one watch, which the caller must release. It returns false if the user has PerUserMax.
func (p *Pool) Reserve(user *agent.User) (*Reservation, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	total := 0
	for _, r := range p.reservations {
		if r.user != user {
			continue
		}
		total += r.count
		if r.count < perClientMax {
			r.count++
			return r, true
		}
	}
	if total >= PerUserMax {
		return nil, false
	}
	r := &Reservation{pool: p, user: user, count: 1}
	r.dial = sync.OnceValues(func() (*clients.Client, error) { return user.Dial(p.ctx) })
	p.reservations = append(p.reservations, r)
	return r, true
}

// Client returns the client, and dials it if this is its first use. After an error, later watches get another one.
func (r *Reservation) Client() (*clients.Client, error) {
	client, err := r.dial()
	if p := r.pool; err != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.reservations = slices.DeleteFunc(p.reservations, func(other *Reservation) bool { return other == r })
	}
	return client, err
}

// Release must be called once for each result of Reserve.
func (r *Reservation) Release() {
	r.pool.mu.Lock()
	defer r.pool.mu.Unlock()
	r.count--
}

// Close closes all clients, which ends their watches. Later dials fail.
func (p *Pool) Close() {
	p.stop()
	p.mu.Lock()
	reservations := p.reservations
	p.reservations = nil
	p.mu.Unlock()
	for _, r := range reservations {
		if client, err := r.dial(); err == nil {
			_ = client.Close() // an error loses nothing
		}
	}
}
