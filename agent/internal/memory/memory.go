// Package memory divides the memory of an agent between its users.
//
// Whatever grows with the requests of a program belongs to a Reservation. Memory is reserved before it is allocated.
// The size of a response of the cluster is not known in advance, so it is reserved on arrival, or the response is
// dropped. All sizes are in bytes, and all methods are safe for concurrent use.
package memory

import (
	"sync"

	"github.com/epaxos/epaxos/internal/share"
)

const (
	// CapacityBytes is the size of a Pool in bytes. The Consul and the Redis server each have one pool for all users.
	CapacityBytes = 256 << 20
	// UncountedBytes is the part of each reservation that does not count, so small requests work when the pool is
	// exhausted. The limit for connections bounds the sum of the allowances.
	UncountedBytes = 8 << 10
)

// Pool is the memory of one server. See share.Pool for the share of a user.
type Pool struct {
	mu     sync.Mutex
	shares *share.Pool
}

// NewPool returns a pool of which nothing is reserved.
func NewPool() *Pool { return &Pool{shares: share.NewPool(CapacityBytes)} }

// Total returns the bytes that are reserved beyond the allowances.
func (p *Pool) Total() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.shares.TotalUsed()
}

// NewReservation returns an empty reservation. The caller must call Set(0) when it is no longer needed.
func (p *Pool) NewReservation(user string) *Reservation { return &Reservation{pool: p, user: user} }

// Reservation is the memory that one user holds for one purpose.
type Reservation struct {
	pool  *Pool // its mu protects the other fields
	user  string
	bytes int
}

func countedBytes(reserved int) int { return max(reserved-UncountedBytes, 0) }

func (r *Reservation) fits(n int) bool {
	more := countedBytes(r.bytes+n) - countedBytes(r.bytes)
	return more <= 0 || more <= r.pool.shares.Room(r.user, false)
}

func (r *Reservation) set(reserved int) {
	if more := countedBytes(reserved) - countedBytes(r.bytes); more != 0 {
		r.pool.shares.Add(r.user, more)
	}
	r.bytes = reserved
}

// Fits reports whether TryGrow would succeed now.
func (r *Reservation) Fits(n int) bool {
	r.pool.mu.Lock()
	defer r.pool.mu.Unlock()
	return r.fits(n)
}

// TryGrow adds n if the user has room for it, and reports whether it has. A negative n always succeeds.
func (r *Reservation) TryGrow(n int) bool {
	r.pool.mu.Lock()
	defer r.pool.mu.Unlock()
	ok := r.fits(n)
	if ok {
		r.set(r.bytes + n)
	}
	return ok
}

// Release gives back n of the reserved bytes.
func (r *Reservation) Release(n int) { r.TryGrow(-n) }

// Set changes the size of the reservation, even if the user has no room.
func (r *Reservation) Set(n int) {
	r.pool.mu.Lock()
	defer r.pool.mu.Unlock()
	r.set(n)
}

// Bytes returns the size of the reservation.
func (r *Reservation) Bytes() int {
	r.pool.mu.Lock()
	defer r.pool.mu.Unlock()
	return r.bytes
}

// Transfer moves the reservation to another user. It has no effect and returns false if this user has no room.
func (r *Reservation) Transfer(user string) bool {
	r.pool.mu.Lock()
	defer r.pool.mu.Unlock()
	if n := countedBytes(r.bytes); n > 0 && user != r.user {
		if !r.pool.shares.Take(user, false, n) {
			return false
		}
		r.pool.shares.Add(r.user, -n)
	}
	r.user = user
	return true
}
