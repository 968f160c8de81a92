package recipes

import (
	"context"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// simLease keeps itself alive in the same way as clients.Lease. From the view of the process, it ends before a
// replica can end it. The time is counted from when the last acknowledged keep-alive was sent.
type simLease struct {
	process *process
	id      epaxos.SessionID
	ttl     time.Duration
	done    chan struct{}
	once    sync.Once

	mu         sync.Mutex
	validUntil time.Time
	err        error // why the lease has ended
}

func (p *process) grantLease(ctx context.Context, ttl time.Duration) (lease, error) {
	began := time.Now()
	r, err := p.doSessionOp(ctx, epaxos.SessionID{}, wire.SessionOp{
		Kind: wire.SessionGrantLease, TTLMillis: uint64(ttl.Milliseconds()),
	})
	if err != nil {
		return nil, err
	}
	l := &simLease{process: p, id: r.ID, ttl: ttl, done: make(chan struct{})}
	l.validUntil = began.Add(ttl * 9 / 10)
	go l.keepAliveLoop()
	go l.expiryLoop()
	return l, nil
}

func (l *simLease) ID() clients.LeaseID { return clients.LeaseID(l.id) }

func (l *simLease) Done() <-chan struct{} { return l.done }

func (l *simLease) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

func (l *simLease) end(err error) {
	l.once.Do(func() {
		l.mu.Lock()
		l.err = err
		l.mu.Unlock()
		close(l.done)
	})
}

// keepAliveLoop sends keep-alives for the lease, and for the session that numbers the requests.
func (l *simLease) keepAliveLoop() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		select {
		case <-l.done:
		case <-l.process.dead:
			l.end(clients.ErrClosed)
		}
		cancel()
	}()
	for {
		select {
		case <-time.After(l.ttl / 3):
		case <-ctx.Done():
			return
		}
		l.process.waitWhilePaused([]byte("keep"))
		sent := time.Now()
		r, err := l.process.doSessionOp(ctx, l.id, wire.SessionOp{Kind: wire.SessionKeepAlive})
		switch {
		case err != nil:
		case r.NotFound:
			l.end(clients.ErrLeaseGone)
			return
		default:
			l.mu.Lock()
			l.validUntil = sent.Add(l.ttl * 9 / 10)
			l.mu.Unlock()
		}
		l.process.sim.mu.Lock()
		sessionID := l.process.session
		l.process.sim.mu.Unlock()
		if !sessionID.IsZero() {
			if r, err := l.process.doSessionOp(ctx, sessionID, wire.SessionOp{Kind: wire.SessionKeepAlive}); err == nil && r.NotFound {
				l.process.dropSession(sessionID)
			}
		}
	}
}

// expiryLoop ends the lease when it may have expired. A suspended process does not notice this.
func (l *simLease) expiryLoop() {
	for {
		l.mu.Lock()
		left := time.Until(l.validUntil)
		l.mu.Unlock()
		if left <= 0 {
			l.process.waitWhilePaused([]byte("doubt"))
			l.end(clients.ErrLeaseUnconfirmed)
			return
		}
		select {
		case <-time.After(left):
		case <-l.done:
			return
		}
	}
}

func (l *simLease) Revoke(ctx context.Context) error {
	l.end(clients.ErrClosed)
	for {
		r, err := l.process.doSessionOp(ctx, l.id, wire.SessionOp{Kind: wire.SessionClose})
		if err == nil && r.NotFound || ctx.Err() != nil || l.process.killed() {
			return err
		}
	}
}
