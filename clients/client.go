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

	current atomic.Pointer[session] // serves operations that name no replica; nil if no replica is connected
	asleep  atomic.Bool             // the keeper only waits for the next probe
	poke    chan struct{}           // wakes the keeper

	// mu must be locked before a session's mu. Neither of them is held while an operation is being finished.
	mu       sync.Mutex
	closed   bool
	cluster  [16]byte // all zero until known
	links    []*link
	sessions []*session // at most one per replica, only with members
	leaving  []*session // with former members, until their last response
	members  []wire.MemberInfo
	epoch    epaxos.Epoch   // of members, the newest we know of; 0 if unknown
	history  epaxos.History // the newest we know of; we do not use replicas of earlier ones
	selector selector
	waiting  []*Future // queued operations without a session
	denied   *Error    // why a replica has rejected the user; nil if one has accepted the user since

	ledger    *ledger      // the client's session
	operating atomic.Int32 // session operations in flight; they take no slots

	changed atomic.Uint64 // the last epoch that ChangeMembers has begun

	throttle throttle
	hedging  hedging

	seenMu sync.Mutex
	seen   ReadToken // covers all responses so far

	firstUp  gate // opens when the first replica is connected
	hopeless gate // opens when every endpoint has permanently rejected this client
}

// gate is a channel that can be closed several times.
type gate struct {
	opened chan struct{}
	once   *sync.Once
}

func newGate() gate { return gate{opened: make(chan struct{}), once: new(sync.Once)} }

func (g gate) open() { g.once.Do(func() { close(g.opened) }) }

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
		transport: &quic.Transport{Conn: packets},
		slots:     make(chan struct{}, o.inFlight),
		poke:      make(chan struct{}, 1),
		selector:  newSelector(o.policy),
		firstUp:   newGate(),
		hopeless:  newGate(),
	}
	c.ctx, c.stop = context.WithCancelCause(context.Background())
	c.ledger = newLedger(c, o.sessionTTL)
	c.mu.Lock()
	for _, endpoint := range endpoints {
		c.addLink(endpoint, true)
	}
	c.mu.Unlock()
	c.wg.Add(1)
	go c.keep()
	if o.sessionTTL > 0 {
		c.wg.Add(1)
		go c.ledger.tend()
	}
	if err := c.awaitFirst(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (c *Client) awaitFirst(ctx context.Context) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, dialTimeout)
		defer cancel()
	}
	select {
	case <-c.firstUp.opened:
		return nil
	case <-c.hopeless.opened:
		return fmt.Errorf("dial: every replica rejected the client: %w", c.lastErr())
	case <-ctx.Done():
		return fmt.Errorf("dial: no replica answered: %w", errors.Join(ctx.Err(), c.lastErr()))
	}
}

func (c *Client) lastErr() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	errs := make([]error, 0, len(c.links))
	for _, l := range c.links {
		errs = append(errs, l.lastErr)
	}
	return errors.Join(errs...)
}

// Close closes the client's session and connections, and waits until all goroutines of the client have ended.
// Operations in flight fail with ErrClosed. If a write was already sent, its outcome is Unknown. In this case, the
// session stays open until it expires, so that the outcome can be looked up by another client.
//
// Close must not be called from Request.Done.
func (c *Client) Close() error {
	c.ledger.close()
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		c.wg.Wait()
		return nil
	}
	c.closed = true
	c.current.Store(nil)
	waiting, sessions := c.waiting, slices.Concat(c.sessions, c.leaving)
	c.waiting = nil
	c.mu.Unlock()

	c.stop(ErrClosed)
	for _, s := range sessions {
		s.abort(ErrClosed)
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
	infos := make([]ReplicaInfo, 0, len(c.selector.standings))
	for i := range c.selector.standings {
		st := &c.selector.standings[i]
		info := ReplicaInfo{
			Replica: st.replica, RTT: st.rtt, Draining: st.draining, Learner: st.learner,
			Current: st.replica == c.selector.current,
		}
		if s := c.session(st.replica); s != nil {
			info.Via = s.via
		}
		for _, m := range c.members {
			if m.Replica == st.replica {
				info.Endpoint, info.Name = m.Endpoint, m.Name
			}
		}
		infos = append(infos, info)
	}
	return infos
}

// named ensures that an operation has a request ID if it needs one. It returns false if no ID is available yet.
func (c *Client) named(f *Future) bool { return !f.once() || f.id.Load() != nil || c.ledger.number(f) }

// putAside queues an operation until the keeper can place it.
func (c *Client) putAside(f *Future) {
	c.mu.Lock()
	closed := c.closed
	if !closed {
		c.waiting = append(c.waiting, f)
	}
	c.mu.Unlock()
	switch {
	case closed:
		f.fail(CodeClosed, "the client was closed", ErrClosed)
	case f.polls():
		c.wakeKeeper() // it sleeps longer while only watches are open
	}
}

// place passes an operation to a session, or queues it until there is one.
func (c *Client) place(f *Future) {
	if !c.named(f) {
		c.putAside(f)
		return
	}
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		f.fail(CodeClosed, "the client was closed", ErrClosed)
		return
	}
	s := c.pick(f, time.Now())
	if s == nil && f.hopeless {
		c.mu.Unlock()
		c.endSnapshotRead(f)
		return
	}
	if denied := c.denied; denied != nil && len(c.sessions) == 0 {
		c.mu.Unlock()
		f.fail(CodeForbidden, denied.Detail)
		return
	}
	waits := false
	if s == nil || !s.enqueue(f) {
		c.waiting = append(c.waiting, f)
		waits = f.polls()
	}
	c.mu.Unlock()
	if waits {
		c.wakeKeeper()
	}
}

// pick returns the session that should serve an operation, or nil. mu must be held.
func (c *Client) pick(f *Future, now time.Time) *session {
	switch {
	case f.request.Replica != 0:
		return c.session(f.request.Replica)
	case !f.request.Snapshot.IsZero():
		return c.session(c.selector.untried(f.without, f.avoid, now))
	case f.request.Consistency == Stale:
		if nearest := c.selector.nearest(f.avoid, now); nearest != 0 {
			return c.session(nearest)
		}
	case f.avoid != 0:
		if other := c.selector.alternative(f.avoid, now); other != 0 {
			return c.session(other)
		}
	}
	return c.current.Load()
}

func (c *Client) session(replica ReplicaID) *session {
	for _, s := range c.sessions {
		if s.hello.Replica == replica {
			return s
		}
	}
	return nil
}

// rescue places an operation that a session returned. It should not be sent to the same replica again.
func (c *Client) rescue(f *Future, from ReplicaID) {
	f.avoid = from
	c.place(f)
}

const (
	retryMin = 10 * time.Millisecond
	retryMax = time.Second
)

// answered delivers a response. If a retry is safe and might help, the operation is retried instead.
func (c *Client) answered(f *Future, response *wire.ClientResponse) {
	c.saw(response.Token)
	if f.throttled() {
		c.throttle.answered(time.Now(), response.Code == wire.CodeOverloaded)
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
		c.tryOtherSnapshot(f, err)
		return
	}
	switch {
	case f.request.ReadOnly, f.kind == wire.RequestSession: // watches are ReadOnly
		if err.Outcome == Unknown {
			f.uncertain.Store(true) // the result of a repeated checkpoint is incomplete, see ledger.perform
		}
		err.Outcome = NotApplied
		err.Retryable = !err.Is(ErrInvalid) && err.Code != CodeHistory && err.Code != CodeForbidden
	case f.id.Load() != nil:
		c.judge(f, err)
	}
	if !err.Retryable || err.Outcome != NotApplied && !f.repeats() {
		err.Retryable = err.Retryable && err.Outcome != Unknown
		f.finish(stateSent, Reply{}, err)
		return
	}
	if (err.Code == CodeUnavailable || err.Code == CodeInternal) && !f.polls() {
		c.refused(err.Replica)
	}
	c.retry(f, err)
}

// judge determines the outcome of the request from the outcome of one copy, and decides whether another copy should
// be sent.
func (c *Client) judge(f *Future, err *Error) {
	if err.Code == CodeSettled || err.Code == CodeRequestIDReused || err.Code == CodeOverBudget || err.Outcome == Applied {
		return
	}
	if err.Code == CodeTooManyRecords {
		c.ledger.releaseRecords()
	}
	gone := err.Code == CodeSessionGone
	if gone {
		c.ledger.gone(err.Request.Session)
		err.Outcome, err.Retryable = NotApplied, f.once() // this copy had no effect
	}
	switch {
	case err.Outcome == Unknown && (err.Code == CodeInternal || err.Is(ErrOverloaded)):
		f.uncertain.Store(true)
		err.Retryable = true // at another replica
	case err.Outcome == NotApplied && f.uncertain.Load():
		err.Outcome = Unknown // another copy may have taken effect
		err.Retryable = err.Retryable && !gone
	case gone && f.once():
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
	f.refusal.Store(refusal)
	if refusal.Code == CodeOverloaded && f.throttled() && c.throttle.refuses(time.Now(), rand.Float64()) {
		f.fail(CodeOverloaded, throttled)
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
	c.putAside(f)
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
