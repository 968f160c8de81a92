package clients

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// LeaseID identifies a lease. It should be kept secret, because it allows any client to use the lease. The zero value
// means no lease.
type LeaseID [16]byte

// IsZero reports whether id is the zero value.
func (id LeaseID) IsZero() bool { return id == LeaseID{} }

// String returns 32 hexadecimal digits.
func (id LeaseID) String() string { return hex.EncodeToString(id[:]) }

// ParseLeaseID parses the result of LeaseID.String.
func ParseLeaseID(text string) (LeaseID, error) {
	id, err := parseID(text)
	if err != nil {
		return LeaseID{}, fmt.Errorf("lease %w", err)
	}
	return id, nil
}

const (
	// LeaseTTLMax is the longest time to live of a lease.
	LeaseTTLMax = wire.LeaseTTLMax * time.Millisecond
	// LeaseKeysMax limits the keys of one lease, and LeaseBytesMax the total length of their names.
	LeaseKeysMax  = wire.LeaseKeysMax
	LeaseBytesMax = wire.LeaseBytesMax

	// Clocks might run at different rates. Therefore, a lease has to be considered lost when 1/leaseMargin of its time
	// to live is left.
	leaseMargin = 10
	// keepsPerTTL is the number of keep-alives per time to live.
	keepsPerTTL = 3
)

var (
	// ErrLeaseGone means that the lease does not exist: it expired, was revoked, or never existed. If it was used for a
	// put, nothing was written.
	ErrLeaseGone = errors.New("the lease is gone: it expired, was revoked, or never existed")
	// ErrLeaseUnconfirmed means that the lease might have expired, because no keep-alive was acknowledged in time.
	ErrLeaseUnconfirmed = errors.New("no keep-alive of the lease was acknowledged in time: it may have expired")
	// ErrLeaseClosed means that the lease was closed or revoked by this process.
	ErrLeaseClosed = errors.New("this process has closed the lease")
)

// Lease is a lease that is kept alive by this process. When it ends, all keys that were written with WithLease are
// deleted together. It is safe for concurrent use.
//
// A lease ends at the same point in the order of commands on every replica. This process has to use its own clock to
// predict that point. The prediction is safe as long as the rates of all clocks differ by less than a tenth. However,
// a process that was suspended will notice the end too late. To protect a resource from such a process, use the
// version of a leased key as a fencing token. It will be greater for each new holder.
type Lease struct {
	client *Client
	id     LeaseID
	ttl    time.Duration
	ctx    context.Context
	stop   context.CancelFunc
	done   chan struct{}

	mu    sync.Mutex
	until time.Time // the lease exists at least until then
	lapse *time.Timer
	err   error // the reason if done is closed
}

// GrantLease creates a lease with a time to live from 1 ms to LeaseTTLMax. It is kept alive in the background until it is
// closed, revoked or lost, or until the client is closed. If the outcome of Grant is unknown, there might be a lease
// that will expire after ttl.
func (c *Client) GrantLease(ctx context.Context, ttl time.Duration) (*Lease, error) {
	if ttl < time.Millisecond || ttl > LeaseTTLMax {
		return nil, &Error{
			Code: CodeInvalid, Outcome: NotApplied,
			Detail: fmt.Sprintf("lease with a TTL of %v: the TTL must be between 1ms and %v", ttl, LeaseTTLMax),
		}
	}
	sent := time.Now()
	result, err := c.grant(ctx, ttl)
	if err != nil {
		return nil, err
	}
	return c.lease(LeaseID(result.ID), &result.Session, sent)
}

func (c *Client) grant(ctx context.Context, ttl time.Duration) (wire.SessionResult, error) {
	op := wire.SessionOp{Kind: wire.SessionGrant, TTL: uint64(ttl.Milliseconds())}
	return c.open(ctx, &op)
}

// ResumeLease keeps an existing lease alive. It can be used to continue with the lease of a process that has ended.
func (c *Client) ResumeLease(ctx context.Context, id LeaseID) (*Lease, error) {
	sent := time.Now()
	result, err := c.leaseOp(ctx, id, wire.SessionKeep)
	if err != nil {
		return nil, err
	}
	return c.lease(id, &result.Session, sent)
}

// KeepAliveOnce keeps a lease alive once, but not in the background. The lease will exist for at least the returned
// time, counted from the call.
func (c *Client) KeepAliveOnce(ctx context.Context, id LeaseID) (ttl time.Duration, err error) {
	result, err := c.leaseOp(ctx, id, wire.SessionKeep)
	if err != nil {
		return 0, err
	}
	return ttlOf(result.Session.TTL), nil
}

// RevokeLease ends a lease and atomically deletes its keys. It returns nil if the lease does not exist.
func (c *Client) RevokeLease(ctx context.Context, id LeaseID) error {
	return c.Raw().CloseSession(ctx, SessionID(id))
}

// LeaseInfo describes a lease. Keys is not set by Client.Leases, and Holder and Silent are not set by
// Client.LeaseInfo.
type LeaseInfo struct {
	ID     LeaseID
	Holder string // name (WithName) and address of the client that created it
	TTL    time.Duration
	Idle   time.Duration // time since the last keep-alive that the replica knows
	Count  int           // number of keys; for Client.Leases, it includes some that were detached recently
	Keys   []string      // in ascending order
}

// Leases iterates over the leases of the cluster in the order of their IDs. It reads the current state of the nearest
// replica, which might be slightly behind. The iteration ends after an error.
func (c *Client) Leases(ctx context.Context) iter.Seq2[LeaseInfo, error] { return c.list(ctx, true) }

// list lists leases or other sessions. On the replicas, a lease is a session that can have keys.
func (c *Client) list(ctx context.Context, leases bool) iter.Seq2[LeaseInfo, error] {
	return func(yield func(LeaseInfo, error) bool) {
		next := wire.SessionsRequest{Leases: leases}
		for {
			page, err := c.sessionsPage(ctx, &next)
			if err != nil {
				yield(LeaseInfo{}, err)
				return
			}
			for i := range page.Sessions {
				s := &page.Sessions[i]
				next.After = s.ID
				info := LeaseInfo{
					ID: LeaseID(s.ID), Holder: s.Holder, TTL: ttlOf(s.TTL), Idle: ttlOf(s.Silent),
					Count: int(min(s.Keys, wire.LeaseKeysMax)),
				}
				if !yield(info, nil) {
					return
				}
			}
			if !page.More {
				return
			}
		}
	}
}

func (c *Client) sessionsPage(ctx context.Context, r *wire.SessionsRequest) (wire.SessionsPage, error) {
	request := Request{Payload: wire.AppendSessionsRequest(nil, r), ReadOnly: true}
	reply, err := c.start(ctx, request, wire.RequestSessions).Wait()
	if err != nil {
		return wire.SessionsPage{}, err
	}
	page, err := wire.DecodeSessionsPage(reply.Result)
	if err != nil || page.More && len(page.Sessions) == 0 {
		return page, protocolError(reply.Replica, errors.Join(errors.New("malformed list of sessions"), err))
	}
	return page, nil
}

// LeaseInfo returns the keys of a lease. It is as expensive as a write, and does not keep the lease alive.
func (c *Client) LeaseInfo(ctx context.Context, id LeaseID) (LeaseInfo, error) {
	result, err := c.leaseOp(ctx, id, wire.SessionInspect)
	if err != nil {
		return LeaseInfo{}, err
	}
	return LeaseInfo{ID: id, TTL: ttlOf(result.Session.TTL), Count: len(result.Keys), Keys: result.Keys}, nil
}

func (c *Client) leaseOp(ctx context.Context, id LeaseID, kind wire.SessionKind) (wire.SessionResult, error) {
	f, result, err := c.operate(ctx, SessionID(id), &wire.SessionOp{Kind: kind})
	if err == nil && result.Gone {
		err = &Error{
			Code: CodeSessionGone, Outcome: NotApplied, Replica: ReplicaID(f.replica.Load()),
			Detail: "the lease is gone: " + c.whyGone(SessionID(id)),
			causes: []error{ErrLeaseGone},
		}
	}
	return result, err
}

// ttlOf converts milliseconds from a replica to a duration of at most one day.
func ttlOf(milliseconds uint64) time.Duration {
	return time.Duration(min(milliseconds, wire.LeaseTTLMax)) * time.Millisecond
}

// lease starts to keep a lease alive that existed at some time after sent.
func (c *Client) lease(id LeaseID, s *wire.Session, sent time.Time) (*Lease, error) {
	l := &Lease{client: c, id: id, ttl: ttlOf(s.TTL), done: make(chan struct{})}
	l.ctx, l.stop = context.WithCancel(c.ctx)
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		l.stop()
		return nil, &Error{Code: CodeClosed, Outcome: Applied, Detail: "the client was closed", causes: []error{ErrClosed}}
	}
	c.wg.Add(1)
	c.mu.Unlock()
	l.mu.Lock()
	l.until = sent.Add(l.certain())
	l.lapse = time.AfterFunc(time.Until(l.until), l.check)
	l.mu.Unlock()
	go l.tend(sent)
	return l, nil
}

// ID returns the ID of the lease, which can be passed to WithLease and to other processes.
func (l *Lease) ID() LeaseID { return l.id }

// TTL returns how long the lease will exist after a keep-alive.
func (l *Lease) TTL() time.Duration { return l.ttl }

// Done returns a channel that is closed when the lease has ended, might have ended, or was closed by this process.
// According to the clock of this process, this is never later than any replica could end the lease.
func (l *Lease) Done() <-chan struct{} { return l.done }

// Err returns nil until Done is closed, and then the reason: ErrLeaseGone, ErrLeaseUnconfirmed, ErrLeaseClosed, or ErrClosed
// if the client was closed.
func (l *Lease) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// ValidUntil returns the time at which Done will be closed if no further keep-alive is acknowledged.
func (l *Lease) ValidUntil() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.until
}

// Close closes Done and stops the keep-alives. The keys will not be deleted until the lease expires, unless another
// process resumes it.
func (l *Lease) Close() { l.end(ErrLeaseClosed) }

// Revoke closes the lease, ends it on the cluster and atomically deletes its keys. If there is an error, the lease
// might exist until it expires, and Revoke can be called again.
func (l *Lease) Revoke(ctx context.Context) error {
	l.Close() // before another process can take what the lease protects
	return l.client.RevokeLease(ctx, l.id)
}

// certain returns how long the lease will exist for certain after a keep-alive was sent, provided that it is
// acknowledged. Replicas start to count later, when they execute the keep-alive.
func (l *Lease) certain() time.Duration { return l.ttl - l.ttl/leaseMargin }

// check closes Done if the lease might have expired.
func (l *Lease) check() {
	l.mu.Lock()
	left := time.Until(l.until)
	if left > 0 && l.err == nil {
		l.lapse.Reset(left)
	}
	l.mu.Unlock()
	if left <= 0 {
		l.end(ErrLeaseUnconfirmed)
	}
}

// end closes Done. The first reason counts.
func (l *Lease) end(reason error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return
	}
	l.err = reason
	close(l.done)
	l.lapse.Stop()
	l.stop()
}

// kept records an acknowledged keep-alive.
func (l *Lease) kept(sent time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if until := sent.Add(l.certain()); until.After(l.until) {
		l.until = until
	}
}

// tend keeps the lease alive.
func (l *Lease) tend(sent time.Time) {
	defer l.client.wg.Done()
	every := l.ttl / keepsPerTTL
	next, failures := sent.Add(every), 0
	timer := time.NewTimer(time.Until(next))
	defer timer.Stop()
	for {
		select {
		case <-l.ctx.Done():
			l.end(ErrClosed) // has no effect if the lease has already ended
			return
		case <-timer.C:
		}
		sent = time.Now()
		ctx, cancel := context.WithTimeout(l.ctx, max(every, retryMin))
		_, err := l.client.leaseOp(ctx, l.id, wire.SessionKeep)
		cancel()
		switch {
		case err == nil:
			l.kept(sent)
			next, failures = sent.Add(every), 0
		case errors.Is(err, ErrLeaseGone):
			l.end(ErrLeaseGone)
			return
		default: // there is time for a few attempts at other replicas
			failures++
			next = time.Now().Add(min(retryMin<<min(failures-1, 16), every/2, retryMax))
		}
		timer.Reset(max(time.Until(next), 0))
	}
}

// PutOption is an option of Put and of the other methods that set a value.
type PutOption interface{ put(op *wire.Op) }

type withLease LeaseID

func (l withLease) put(op *wire.Op) { op.Lease = SessionID(l) }

// WithLease attaches the key to a lease, which means that it will be deleted when the lease ends. A later put without
// this option detaches the key. Append, Increment and Add do not change the lease of a key.
//
// If the lease does not exist, nothing is written and ErrLeaseGone is returned. In a transaction, only this operation
// has no effect, and LeaseGone is set in its result. A lease can have up to LeaseKeysMax keys, whose names must not
// exceed LeaseBytesMax bytes in total. Otherwise, ErrLimit is returned. If this is caused by an OpPut or OpSwap, the
// whole transaction has no effect.
func WithLease(id LeaseID) PutOption { return withLease(id) }

func putOp(op wire.Op, options []PutOption) wire.Op {
	op.NoValue = op.Kind == wire.OpCompareAndSet
	for _, option := range options {
		option.put(&op)
	}
	return op
}

// CompareLease compares the lease of a key. The zero ID stands for a key without a lease and for a key that does not
// exist. Only Equal and NotEqual are useful.
func CompareLease(key string, relation Relation, lease LeaseID) Compare {
	compare := wire.Compare{
		Key: []byte(key), Target: wire.CompareLease, Relation: wire.CompareRelation(relation), Value: []byte{},
	}
	if !lease.IsZero() {
		compare.Value = lease[:]
	}
	return Compare{compare}
}
