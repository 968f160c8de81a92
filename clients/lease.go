package clients

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/contexts"
	"github.com/epaxos/epaxos/internal/wire"
)

// LeaseID identifies a lease. Keep it secret, because it allows any client to use the lease. The zero value means no
// lease.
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

	// Clocks may run at different rates. Therefore, a lease counts as lost when 1/leaseMarginDivisor of its time to live
	// is left.
	leaseMarginDivisor = 10
	// keepAlivesPerTTL is the number of keep-alives per time to live.
	keepAlivesPerTTL = 3
)

var (
	// ErrLeaseGone means that the lease does not exist: it expired, was revoked, or never existed. If it was used for a
	// put, nothing was written.
	ErrLeaseGone = errors.New("the lease is gone: it expired, was revoked, or never existed")
	// ErrLeaseUnconfirmed means that the lease may have expired, because no keep-alive was acknowledged in time.
	ErrLeaseUnconfirmed = errors.New("no keep-alive of the lease was acknowledged in time: it may have expired")
	// ErrLeaseClosed means that the lease was closed or revoked by this process.
	ErrLeaseClosed = errors.New("this process has closed the lease")
)

// Lease is a lease that is kept alive by this process. When it ends, all keys that were written with WithLease are
// deleted together. It is safe for concurrent use.
//
// A lease ends at the same point in the order of commands on every replica. This process uses its own clock to predict
// that point. The prediction is safe as long as the rates of all clocks differ by less than a tenth. However, a process
// that was suspended notices the end too late. To protect a resource from such a process, use the version of a leased
// key as a fencing token. It is greater for each new holder.
type Lease struct {
	client *Client
	id     LeaseID
	ttl    time.Duration
	ctx    context.Context
	stop   context.CancelFunc
	done   chan struct{}

	mu          sync.Mutex
	validUntil  time.Time // the lease exists at least until then
	expiryTimer *time.Timer
	err         error // why the lease has ended; nil until done is closed
}

// GrantLease creates a lease with a time to live from 1 ms to LeaseTTLMax. It is kept alive in the background until it
// is closed, revoked or lost, or until the client is closed. If the outcome of GrantLease is unknown, there may be a
// lease that expires after ttl.
func (c *Client) GrantLease(ctx context.Context, ttl time.Duration) (*Lease, error) {
	if err := checkTTL("lease", ttl, LeaseTTLMax); err != nil {
		return nil, err
	}
	sent := time.Now()
	result, err := c.requestLease(ctx, ttl)
	if err != nil {
		return nil, err
	}
	return c.startLease(LeaseID(result.ID), &result.Session, sent)
}

func (c *Client) requestLease(ctx context.Context, ttl time.Duration) (wire.SessionResult, error) {
	op := wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: uint64(ttl.Milliseconds())}
	return c.createSessionOrLease(ctx, &op)
}

// ResumeLease keeps an existing lease alive, for example that of a process that has ended.
func (c *Client) ResumeLease(ctx context.Context, id LeaseID) (*Lease, error) {
	sent := time.Now()
	result, err := c.leaseOp(ctx, id, wire.SessionKeepAlive)
	if err != nil {
		return nil, err
	}
	return c.startLease(id, &result.Session, sent)
}

// KeepAliveOnce keeps a lease alive once, but not in the background. The lease exists for at least the returned time,
// counted from the call.
func (c *Client) KeepAliveOnce(ctx context.Context, id LeaseID) (ttl time.Duration, err error) {
	result, err := c.leaseOp(ctx, id, wire.SessionKeepAlive)
	if err != nil {
		return 0, err
	}
	return ttlOf(result.Session.TTLMillis), nil
}

// RevokeLease ends a lease and atomically deletes its keys. It returns nil if the lease does not exist.
func (c *Client) RevokeLease(ctx context.Context, id LeaseID) error {
	return c.Raw().CloseSession(ctx, SessionID(id))
}

// LeaseInfo describes a lease. Keys is not set by Client.Leases, and Holder and Idle are not set by Client.LeaseInfo.
type LeaseInfo struct {
	ID     LeaseID
	Holder string // name (WithName) and address of the client that created it
	TTL    time.Duration
	Idle   time.Duration // time since the last keep-alive that the replica has seen
	Count  int           // number of keys; for Client.Leases, it includes some that were detached recently
	Keys   []string      // the attached keys, in ascending order
}

// Leases iterates over the leases of the cluster in the order of their IDs. It reads the current state of the nearest
// replica, which may be slightly behind. The iteration ends after an error.
func (c *Client) Leases(ctx context.Context) iter.Seq2[LeaseInfo, error] {
	return c.listSessionsOrLeases(ctx, true)
}

// listSessionsOrLeases lists leases or other sessions. On the replicas, a lease is a session that can have keys.
func (c *Client) listSessionsOrLeases(ctx context.Context, leases bool) iter.Seq2[LeaseInfo, error] {
	return func(yield func(LeaseInfo, error) bool) {
		next := wire.SessionsRequest{ListLeases: leases}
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
					ID: LeaseID(s.ID), Holder: s.Holder, TTL: ttlOf(s.TTLMillis), Idle: ttlOf(s.IdleMillis),
					Count: int(min(s.KeyCount, wire.LeaseKeysMax)),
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
	reply, err := c.startOperation(ctx, request, wire.RequestListSessions).Wait()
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
	return LeaseInfo{ID: id, TTL: ttlOf(result.Session.TTLMillis), Count: len(result.Keys), Keys: result.Keys}, nil
}

func (c *Client) leaseOp(ctx context.Context, id LeaseID, kind wire.SessionOpKind) (wire.SessionResult, error) {
	f, result, err := c.doSessionOp(ctx, SessionID(id), &wire.SessionOp{Kind: kind})
	if err == nil && result.NotFound {
		err = &Error{
			Code: CodeSessionGone, Outcome: NotApplied, Replica: ReplicaID(f.lastReplica.Load()),
			Detail: "the lease is gone: " + c.sessionGoneReason(SessionID(id)),
			causes: []error{ErrLeaseGone},
		}
	}
	return result, err
}

// ttlOf converts milliseconds from a replica to a duration of at most one day.
func ttlOf(milliseconds uint64) time.Duration {
	return time.Duration(min(milliseconds, wire.LeaseTTLMillisMax)) * time.Millisecond
}

// startLease starts to keep a lease alive. sent is when the request that granted or resumed the lease was sent.
func (c *Client) startLease(id LeaseID, s *wire.Session, sent time.Time) (*Lease, error) {
	l := &Lease{client: c, id: id, ttl: ttlOf(s.TTLMillis), done: make(chan struct{})}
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
	l.validUntil = sent.Add(l.safeTTL())
	l.expiryTimer = time.AfterFunc(time.Until(l.validUntil), l.checkExpiry)
	l.mu.Unlock()
	go l.keepAliveLoop(sent)
	return l, nil
}

// ID returns the ID of the lease, which can be passed to WithLease and to other processes.
func (l *Lease) ID() LeaseID { return l.id }

// TTL returns how long the lease exists after a keep-alive.
func (l *Lease) TTL() time.Duration { return l.ttl }

// Done returns a channel that is closed when the lease has ended, may have ended, or was closed by this process.
// According to the clock of this process, this is never later than any replica could end the lease.
func (l *Lease) Done() <-chan struct{} { return l.done }

// Err returns nil until Done is closed, and then the reason: ErrLeaseGone, ErrLeaseUnconfirmed, ErrLeaseClosed, or
// ErrClosed if the client was closed.
func (l *Lease) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// ValidUntil returns the time at which Done is closed if no further keep-alive is acknowledged.
func (l *Lease) ValidUntil() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.validUntil
}

// Close closes Done and stops the keep-alives. The keys stay until the lease expires, unless another process resumes
// it.
func (l *Lease) Close() { l.end(ErrLeaseClosed) }

// Revoke closes the lease, ends it on the cluster and atomically deletes its keys. If there is an error, the lease may
// exist until it expires, and Revoke can be called again.
//
// If ctx has already ended, Revoke still tries for up to five seconds, so you can defer it with the context that ends
// your program.
func (l *Lease) Revoke(ctx context.Context) error {
	ctx, cancel := contexts.ForCleanUp(ctx)
	defer cancel()
	l.Close() // first, so that Done is closed before another process can take what the lease protects
	return l.client.RevokeLease(ctx, l.id)
}

// safeTTL returns how long the lease exists for certain after a keep-alive was sent, provided that it is acknowledged.
// Replicas start to count later, when they execute the keep-alive.
func (l *Lease) safeTTL() time.Duration { return l.ttl - l.ttl/leaseMarginDivisor }

// checkExpiry closes Done if the lease may have expired. Otherwise, it restarts expiryTimer.
func (l *Lease) checkExpiry() {
	l.mu.Lock()
	left := time.Until(l.validUntil)
	if left > 0 && l.err == nil {
		l.expiryTimer.Reset(left)
	}
	l.mu.Unlock()
	if left <= 0 {
		l.end(ErrLeaseUnconfirmed)
	}
}

// end closes Done, stops the keep-alives and sets Err to reason. Only the first call has an effect.
func (l *Lease) end(reason error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return
	}
	l.err = reason
	close(l.done)
	l.expiryTimer.Stop()
	l.stop()
}

// recordKeepAlive extends validUntil after the acknowledgement of a keep-alive that was sent at the given time.
func (l *Lease) recordKeepAlive(sent time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if until := sent.Add(l.safeTTL()); until.After(l.validUntil) {
		l.validUntil = until
	}
}

// keepAliveLoop sends keepAlivesPerTTL keep-alives per time to live until the lease ends, and retries failed ones with
// backoff. sent is when the request that granted or resumed the lease was sent.
func (l *Lease) keepAliveLoop(sent time.Time) {
	defer l.client.wg.Done()
	interval := l.ttl / keepAlivesPerTTL
	next, failures := sent.Add(interval), 0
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
		ctx, cancel := context.WithTimeout(l.ctx, max(interval, retryDelayMin))
		_, err := l.client.leaseOp(ctx, l.id, wire.SessionKeepAlive)
		cancel()
		switch {
		case err == nil:
			l.recordKeepAlive(sent)
			next, failures = sent.Add(interval), 0
		case errors.Is(err, ErrLeaseGone):
			l.end(ErrLeaseGone)
			return
		default: // retry soon; the rest of the TTL leaves time for a few attempts at other replicas
			failures++
			next = time.Now().Add(min(retryDelayMin<<min(failures-1, 16), interval/2, retryDelayMax))
		}
		timer.Reset(max(time.Until(next), 0))
	}
}

// PutOption is an option of Put and of the other methods that set a value.
type PutOption interface{ applyPut(op *wire.Op) }

type withLease LeaseID

func (l withLease) applyPut(op *wire.Op) { op.Lease = SessionID(l) }

// WithLease attaches the key to a lease, which means that it is deleted when the lease ends. A later put without this
// option detaches the key. Append, Increment and Add do not change the lease of a key.
//
// If the lease does not exist, nothing is written and ErrLeaseGone is returned. A lease can have up to LeaseKeysMax
// keys, whose names must not exceed LeaseBytesMax bytes in total. Otherwise, ErrLimit is returned. In both cases, a
// transaction fails as a whole.
func WithLease(id LeaseID) PutOption { return withLease(id) }

func putOp(op wire.Op, options []PutOption) wire.Op {
	op.OmitValueIfCompareFails = op.Kind == wire.OpCompareAndSet
	for _, option := range options {
		option.applyPut(&op)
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

// checkTTL returns an error unless a lease, session or snapshot may have a TTL.
func checkTTL(what string, ttl, limit time.Duration) error {
	if ttl < time.Millisecond || ttl > limit {
		return invalidError(fmt.Errorf("%s with a TTL of %v: the TTL must be between 1ms and %v", what, ttl, limit))
	}
	return nil
}
