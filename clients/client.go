package clients

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

// endpointsMax limits the endpoints that replicas can announce.
const endpointsMax = wire.MembersMax

// Client maintains a connection to every replica of a cluster and sends operations to the nearest healthy one. It is
// safe for concurrent use.
type Client struct {
	options
	ctx       context.Context // done when the client is closed
	stop      context.CancelCauseFunc
	wg        sync.WaitGroup
	transport *quic.Transport
	slots     chan struct{} // one token per unfinished operation

	current   atomic.Pointer[conn] // serves operations that name no replica; nil if no replica is connected
	timerIdle atomic.Bool          // the timer loop only waits for the next probe
	timerWake chan struct{}        // wakes the timer loop

	// mu must be locked before a session's mu. Neither of them is held while an operation is being finished.
	mu            sync.Mutex
	closed        bool
	cluster       [16]byte // all zero until known
	dialers       []*dialer
	conns         []*conn // at most one per replica, only with members
	drainingConns []*conn // with former members, until their last response
	members       []wire.MemberInfo
	epoch         epaxos.Epoch   // of members, the newest we know of; 0 if unknown
	history       epaxos.History // the newest we know of; we do not use replicas of earlier ones
	selector      selector
	waiting       []*Future // queued operations without a session
	forbiddenErr  *Error    // why a replica has rejected the user; nil if one has accepted the user since

	session    *session     // the client's session
	sessionOps atomic.Int32 // session operations in flight; they take no slots

	changedEpoch atomic.Uint64 // the last epoch that ChangeMembers has begun

	throttle throttle
	hedger   hedger

	readTokenMu sync.Mutex
	readToken   ReadToken // covers all responses so far

	connected   latch // opens when the first replica is connected
	allRejected latch // opens when every endpoint has permanently rejected this client
}

// latch is a channel that can be closed several times.
type latch struct {
	opened chan struct{}
	once   *sync.Once
}

func newLatch() latch { return latch{opened: make(chan struct{}), once: new(sync.Once)} }

func (g latch) open() { g.once.Do(func() { close(g.opened) }) }

// Dial connects to the cluster at the given endpoints ("host:port"). It returns as soon as the first replica is
// connected. Connections to the other replicas are created in the background, including those that the first one
// announced.
//
// Dial fails when ctx ends, after 10 s if ctx has no deadline, or when every endpoint has rejected the client. The
// error matches ErrForbidden if the user does not exist or the certificate is revoked. ctx is no longer used after Dial
// has returned.
func Dial(ctx context.Context, endpoints []string, opts ...Option) (*Client, error) {
	o, err := newOptions(opts)
	if err != nil {
		return nil, fmt.Errorf("dial: %w", err)
	}
	if len(endpoints) == 0 {
		return nil, errors.New("dial: no endpoints: name at least one replica as host:port")
	}
	for _, endpoint := range endpoints {
		if _, _, err := net.SplitHostPort(endpoint); err != nil {
			return nil, fmt.Errorf("dial: endpoint %q: need host:port", endpoint)
		}
	}
	if len(o.tls.NextProtos) == 0 {
		o.tls = o.tls.Clone()
		o.tls.NextProtos = []string{clientproto.ALPN}
	}
	packets, err := o.packetConn()
	if err != nil {
		return nil, fmt.Errorf("dial: open a socket: %w", err)
	}
	c := &Client{
		options: o, cluster: o.cluster, history: o.history,
		transport:   &quic.Transport{Conn: packets},
		slots:       make(chan struct{}, o.inFlight),
		timerWake:   make(chan struct{}, 1),
		selector:    newSelector(o.policy),
		connected:   newLatch(),
		allRejected: newLatch(),
	}
	c.ctx, c.stop = context.WithCancelCause(context.Background())
	c.session = newSession(c, o.sessionTTL)
	c.mu.Lock()
	for _, endpoint := range endpoints {
		c.addDialer(endpoint, true)
	}
	c.mu.Unlock()
	c.wg.Add(1)
	go c.timerLoop()
	if o.sessionTTL > 0 {
		c.wg.Add(1)
		go c.session.maintainLoop()
	}
	if err := c.awaitFirstConn(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (c *Client) awaitFirstConn(ctx context.Context) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, dialTimeout)
		defer cancel()
	}
	select {
	case <-c.connected.opened:
		return nil
	case <-c.allRejected.opened:
		return fmt.Errorf("dial: every replica rejected the client: %w", c.dialErrors())
	case <-ctx.Done():
		return fmt.Errorf("dial: no replica answered: %w", errors.Join(ctx.Err(), c.dialErrors()))
	}
}

func (c *Client) dialErrors() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	errs := make([]error, 0, len(c.dialers))
	for _, d := range c.dialers {
		errs = append(errs, d.lastErr)
	}
	return errors.Join(errs...)
}

// Close closes the client's session and connections, and waits until all goroutines of the client have ended.
// Operations in flight fail with ErrClosed. If a write was already sent, its outcome is Unknown. In this case, the
// session stays open until it expires, so that the outcome can be looked up by another client.
//
// Close must not be called from Request.Done.
func (c *Client) Close() error {
	c.session.close()
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		c.wg.Wait()
		return nil
	}
	c.closed = true
	c.current.Store(nil)
	waiting, conns := c.waiting, slices.Concat(c.conns, c.drainingConns)
	c.waiting = nil
	c.mu.Unlock()

	c.stop(ErrClosed)
	for _, cn := range conns {
		cn.close(ErrClosed)
	}
	for _, f := range waiting {
		f.fail(CodeClosed, "the client was closed", ErrClosed)
	}
	c.wg.Wait()
	err := c.transport.Close()
	return errors.Join(err, ignoreClosed(c.transport.Conn.Close()))
}

func (c *Client) start(ctx context.Context, request Request, kind wire.RequestKind) *Future {
	f := &Future{client: c, ctx: ctx, request: request, kind: kind}
	f.start()
	return f
}

// ReplicaInfo describes a connected replica.
type ReplicaInfo struct {
	Replica  ReplicaID
	Endpoint string        // empty if the replicas do not announce it
	Via      string        // the endpoint through which the client is connected, which may differ from Endpoint
	Name     string        // region or site
	RTT      time.Duration // smoothed round trip
	Draining bool
	Learner  bool // only serves stale reads and operations that name it
	Current  bool // serves operations that name no replica
}

// Replicas returns the connected replicas in the order of their IDs.
func (c *Client) Replicas() []ReplicaInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	infos := make([]ReplicaInfo, 0, len(c.selector.replicas))
	for i := range c.selector.replicas {
		r := &c.selector.replicas[i]
		info := ReplicaInfo{
			Replica: r.replica, RTT: r.rtt, Draining: r.draining, Learner: r.learner,
			Current: r.replica == c.selector.current,
		}
		if cn := c.connTo(r.replica); cn != nil {
			info.Via = cn.endpoint
		}
		for _, m := range c.members {
			if m.Replica == r.replica {
				info.Endpoint, info.Name = m.Endpoint, m.Name
			}
		}
		infos = append(infos, info)
	}
	return infos
}

// assignRequestID ensures that an operation has a request ID if it needs one. It returns false if no ID is available yet.
func (c *Client) assignRequestID(f *Future) bool {
	return !f.usesClientSession() || f.id.Load() != nil || c.session.assignID(f)
}

// enqueueWaiting queues an operation until the timer loop can place it.
func (c *Client) enqueueWaiting(f *Future) {
	c.mu.Lock()
	closed := c.closed
	if !closed {
		c.waiting = append(c.waiting, f)
	}
	c.mu.Unlock()
	switch {
	case closed:
		f.fail(CodeClosed, "the client was closed", ErrClosed)
	case f.isWatchPoll():
		c.wakeTimerLoop() // it sleeps longer while only watches are open
	}
}

// route passes an operation to a session, or queues it until there is one.
func (c *Client) route(f *Future) {
	if !c.assignRequestID(f) {
		c.enqueueWaiting(f)
		return
	}
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		f.fail(CodeClosed, "the client was closed", ErrClosed)
		return
	}
	cn := c.pickConn(f, time.Now())
	if cn == nil && f.allLackSnapshot {
		c.mu.Unlock()
		c.failSnapshotRead(f)
		return
	}
	if denied := c.forbiddenErr; denied != nil && len(c.conns) == 0 {
		c.mu.Unlock()
		f.fail(CodeForbidden, denied.Detail)
		return
	}
	waits := false
	if cn == nil || !cn.enqueue(f) {
		c.waiting = append(c.waiting, f)
		waits = f.isWatchPoll()
	}
	c.mu.Unlock()
	if waits {
		c.wakeTimerLoop()
	}
}

// pickConn returns the session that should serve an operation, or nil. mu must be held.
func (c *Client) pickConn(f *Future, now time.Time) *conn {
	switch {
	case f.request.Replica != 0:
		return c.connTo(f.request.Replica)
	case !f.request.Snapshot.IsZero():
		return c.connTo(c.selector.bestUntried(f.lackSnapshot, f.avoid, now))
	case f.request.Consistency == Stale:
		if nearest := c.selector.nearest(f.avoid, now); nearest != 0 {
			return c.connTo(nearest)
		}
	case f.avoid != 0:
		if other := c.selector.alternative(f.avoid, now); other != 0 {
			return c.connTo(other)
		}
	}
	return c.current.Load()
}

func (c *Client) connTo(replica ReplicaID) *conn {
	for _, cn := range c.conns {
		if cn.hello.Replica == replica {
			return cn
		}
	}
	return nil
}

// reroute places an operation that a session returned. It should not be sent to the same replica again.
func (c *Client) reroute(f *Future, from ReplicaID) {
	f.avoid = from
	c.route(f)
}

const (
	retryMin = 10 * time.Millisecond
	retryMax = time.Second
)

// handleResponse delivers a response. If a retry is safe and might help, the operation is retried instead.
func (c *Client) handleResponse(f *Future, response *wire.ClientResponse) {
	c.mergeResponseToken(response.Token)
	if f.isThrottleable() {
		c.throttle.recordResponse(time.Now(), response.Code == wire.CodeOverloaded)
	}
	if response.Code == wire.CodeOK {
		f.succeed(Reply{
			Result: response.Result, Replica: response.Replica, Fast: response.Fast, Home: response.Home,
			Age: ageOf(response.Age),
		})
		return
	}
	err := &Error{
		Code: Code(response.Code), Outcome: Outcome(response.Outcome), Retryable: response.Retry,
		Replica: response.Replica, Request: f.RequestID(), Detail: response.Detail,
	}
	if err.Code == CodeSnapshotGone && f.request.ReadOnly {
		c.retrySnapshotRead(f, err)
		return
	}
	switch {
	case f.request.ReadOnly, f.kind == wire.RequestSession: // watches are ReadOnly
		if err.Outcome == Unknown {
			f.maybeApplied.Store(true) // the result of a repeated checkpoint is incomplete, see ledger.perform
		}
		err.Outcome = NotApplied
		err.Retryable = !err.Is(ErrInvalid) && err.Code != CodeHistory && err.Code != CodeForbidden
	case f.id.Load() != nil:
		c.classifyError(f, err)
	}
	if !err.Retryable || err.Outcome != NotApplied && !f.isIdempotent() {
		err.Retryable = err.Retryable && err.Outcome != Unknown
		f.finish(stateSent, Reply{}, err)
		return
	}
	if (err.Code == CodeUnavailable || err.Code == CodeInternal) && !f.isWatchPoll() {
		c.penalizeReplica(err.Replica)
	}
	c.retry(f, err)
}

// classifyError determines the outcome of the request from the outcome of one copy, and decides whether another copy should
// be sent.
func (c *Client) classifyError(f *Future, err *Error) {
	if err.Code == CodeSettled || err.Code == CodeRequestIDReused || err.Code == CodeOverBudget || err.Outcome == Applied {
		return
	}
	if err.Code == CodeTooManyRecords {
		c.session.forceCheckpoint()
	}
	gone := err.Code == CodeSessionGone
	if gone {
		c.session.markExpired(err.Request.Session)
		err.Outcome, err.Retryable = NotApplied, f.usesClientSession() // this copy had no effect
	}
	switch {
	case err.Outcome == Unknown && (err.Code == CodeInternal || err.Is(ErrOverloaded)):
		f.maybeApplied.Store(true)
		err.Retryable = true // at another replica
	case err.Outcome == NotApplied && f.maybeApplied.Load():
		err.Outcome = Unknown // another copy may have taken effect
		err.Retryable = err.Retryable && !gone
	case gone && f.usesClientSession():
		f.id.Store(nil) // there is no other copy, so it gets an ID from the next session
	}
}

func ageOf(age uint64) time.Duration {
	if age > uint64(math.MaxInt64/time.Microsecond) {
		return -1
	}
	return time.Duration(age) * time.Microsecond
}

// retry queues a rejected operation with exponential backoff. The replica that has rejected it should be avoided,
// except after the first "overloaded", since queues are drained quickly and the other replicas are farther away.
func (c *Client) retry(f *Future, refusal *Error) {
	if !f.state.CompareAndSwap(stateSent, stateQueued) {
		return
	}
	f.lastRefusal.Store(refusal)
	if refusal.Code == CodeOverloaded && f.isThrottleable() && c.throttle.reject(time.Now(), rand.Float64()) {
		f.fail(CodeOverloaded, throttledDetail)
		return
	}
	f.attempts++
	f.avoid = 0
	if refusal.Code != CodeOverloaded || f.attempts > 1 {
		f.avoid = refusal.Replica
	}
	pause := min(retryMin<<min(f.attempts-1, 16), retryMax)
	f.notBefore = time.Now().Add(pause/2 + rand.N(pause/2))
	if f.deadline.Sub(f.notBefore) < pause/8 { // the response would be too late, and the outcome unknown
		f.notBefore = f.deadline.Add(pause)
	}
	c.enqueueWaiting(f)
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
