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

	mu     sync.Mutex
	places []*Place
}

// Place is a client with room for a watch.
type Place struct {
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

// Reserve returns a place for one watch, which the caller must release. It returns false if the user has PerUserMax.
func (p *Pool) Reserve(user *agent.User) (*Place, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	total := 0
	for _, place := range p.places {
		if place.user != user {
			continue
		}
		if total += place.count; place.count < perClientMax {
			place.count++
			return place, true
		}
	}
	if total >= PerUserMax {
		return nil, false
	}
	place := &Place{pool: p, user: user, count: 1}
	place.dial = sync.OnceValues(func() (*clients.Client, error) { return user.Dial(p.ctx) })
	p.places = append(p.places, place)
	return place, true
}

// Client returns the client, and dials it if this is its first use. After an error, later watches get another place.
func (place *Place) Client() (*clients.Client, error) {
	client, err := place.dial()
	if p := place.pool; err != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.places = slices.DeleteFunc(p.places, func(other *Place) bool { return other == place })
	}
	return client, err
}

// Release must be called once for each result of Reserve.
func (place *Place) Release() {
	place.pool.mu.Lock()
	defer place.pool.mu.Unlock()
	place.count--
}

// Close closes all clients, which ends their watches. Later dials fail.
func (p *Pool) Close() {
	p.stop()
	p.mu.Lock()
	places := p.places
	p.places = nil
	p.mu.Unlock()
	for _, place := range places {
		if client, err := place.dial(); err == nil {
			_ = client.Close() // an error loses nothing
		}
	}
}
