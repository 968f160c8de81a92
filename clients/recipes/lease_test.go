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
	p    *process
	id   epaxos.SessionID
	ttl  time.Duration
	over chan struct{}
	once sync.Once

	mu    sync.Mutex
	until time.Time
	err   error
}

func (p *process) grant(ctx context.Context, ttl time.Duration) (lease, error) {
	began := time.Now()
	r, err := p.operate(ctx, epaxos.SessionID{}, wire.SessionOp{
		Kind: wire.SessionGrant, TTL: uint64(ttl.Milliseconds()),
	})
	if err != nil {
		return nil, err
	}
	l := &simLease{p: p, id: r.ID, ttl: ttl, over: make(chan struct{})}
	l.until = began.Add(ttl * 9 / 10)
	go l.keep()
	go l.doubt()
	return l, nil
}

func (l *simLease) ID() clients.LeaseID { return clients.LeaseID(l.id) }

func (l *simLease) Done() <-chan struct{} { return l.over }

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
		close(l.over)
	})
}

// keep sends keep-alives for the lease, and for the session that is used to number the requests.
func (l *simLease) keep() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		select {
		case <-l.over:
		case <-l.p.dead:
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
		l.p.gate([]byte("keep"))
		sent := time.Now()
		r, err := l.p.operate(ctx, l.id, wire.SessionOp{Kind: wire.SessionKeep})
		switch {
		case err != nil:
		case r.Gone:
			l.end(clients.ErrLeaseGone)
			return
		default:
			l.mu.Lock()
			l.until = sent.Add(l.ttl * 9 / 10)
			l.mu.Unlock()
		}
		l.p.w.mu.Lock()
		names := l.p.session
		l.p.w.mu.Unlock()
		if !names.IsZero() {
			if r, err := l.p.operate(ctx, names, wire.SessionOp{Kind: wire.SessionKeep}); err == nil && r.Gone {
				l.p.forgetSession(names)
			}
		}
	}
}

// doubt ends the lease when it might have expired. A suspended process will not notice this.
func (l *simLease) doubt() {
	for {
		l.mu.Lock()
		left := time.Until(l.until)
		l.mu.Unlock()
		if left <= 0 {
			l.p.gate([]byte("doubt"))
			l.end(clients.ErrLeaseUnconfirmed)
			return
		}
		select {
		case <-time.After(left):
		case <-l.over:
			return
		}
	}
}

func (l *simLease) Revoke(ctx context.Context) error {
	l.end(clients.ErrClosed)
	for {
		r, err := l.p.operate(ctx, l.id, wire.SessionOp{Kind: wire.SessionClose})
		if err == nil && r.Gone || ctx.Err() != nil || l.p.killed() {
			return err
		}
	}
}
