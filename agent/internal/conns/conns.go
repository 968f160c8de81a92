// Package conns divides the connections of an agent between its users.
//
// A connection is anonymous until its first request shows the user. The shares of the users never fill the pool, and a
// new connection replaces the oldest anonymous one. So neither a user nor idle connections can keep another user out.
package conns

import (
	"container/list"
	"crypto/tls"
	"net"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/share"
)

// A TLS handshake can hold 64 KiB and take milliseconds, so strangers may only have a few such connections.
const (
	anonymousConnsMax = 256
	// loginGracePeriod is how long a connection may stay anonymous while others wait for its place.
	loginGracePeriod = 500 * time.Millisecond
)

// Pool contains the connections of one server. See share.Pool for the share of a user. It is safe for concurrent use.
type Pool struct {
	capacity int

	mu             sync.Mutex
	shares         *share.Pool
	entries        map[net.Conn]entry
	anonymousConns list.List // the net.Conns without a user, oldest first
}

// entry is the state of a connection: its user, or its element of Pool.anonymousConns while it has no user.
type entry struct {
	user             string
	anonymousElement *list.Element
	addedAt          time.Time // only set while it is anonymous
}

// NewPool returns an empty pool for this many connections.
func NewPool(capacity int) *Pool {
	return &Pool{capacity: capacity, shares: share.NewPool(capacity), entries: map[net.Conn]entry{}}
}

// Add adds an anonymous connection. If the pool is full, it closes the oldest anonymous one. It returns false if the
// pool is full and has no anonymous connection. This can only happen with a capacity below 16, because share.Pool keeps
// a sixteenth of the capacity from the users.
func (p *Pool) Add(c net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.entries) >= p.capacity {
		if p.anonymousConns.Len() == 0 {
			return false
		}
		p.closeOldestAnonymous()
	}
	p.entries[c] = entry{anonymousElement: p.anonymousConns.PushBack(c), addedAt: time.Now()}
	return true
}

// AwaitAnonymousRoom returns when there is room for c as an anonymous connection, after half a second at most, and at
// once if c has no TLS. A server that requires a secret must call it before each Add. It waits before it closes the
// oldest anonymous connection, because thousands of programs may connect at once, and each needs some round trips to
// log in.
func (p *Pool) AwaitAnonymousRoom(c net.Conn) {
	for _, secure := c.(*tls.Conn); secure && !p.makeAnonymousRoom(); {
		time.Sleep(loginGracePeriod / 100)
	}
}

func (p *Pool) makeAnonymousRoom() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.anonymousConns.Len() < anonymousConnsMax {
		return true
	}
	if oldest := p.anonymousConns.Front().Value.(net.Conn); time.Since(p.entries[oldest].addedAt) < loginGracePeriod {
		return false
	}
	p.closeOldestAnonymous()
	return true
}

func (p *Pool) closeOldestAnonymous() {
	oldest := p.anonymousConns.Front().Value.(net.Conn)
	p.remove(oldest)
	if secure, ok := oldest.(*tls.Conn); ok {
		oldest = secure.NetConn() // closing TLS sends an alert, and waits if the client does not read
	}
	_ = oldest.Close() // it may be closed already
}

// AssignToUser counts a connection for a user. It has no effect and returns false if this user has no room, or if the
// connection was replaced.
func (p *Pool) AssignToUser(c net.Conn, user string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e, ok := p.entries[c]; !ok || e == (entry{user: user}) {
		return ok
	}
	if !p.shares.Take(user, false, 1) {
		return false
	}
	p.remove(c)
	p.entries[c] = entry{user: user}
	return true
}

// Remove frees the place of a connection in the pool and in its user's share. It must be called when the connection has
// ended.
func (p *Pool) Remove(c net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.remove(c)
}

func (p *Pool) remove(c net.Conn) {
	if e, ok := p.entries[c]; e.anonymousElement != nil {
		p.anonymousConns.Remove(e.anonymousElement)
	} else if ok {
		p.shares.Add(e.user, -1)
	}
	delete(p.entries, c)
}
