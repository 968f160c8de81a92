package clients

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/dial"
	"github.com/epaxos/epaxos/internal/wire"
)

// endpointsMax limits the endpoints that replicas can announce.
const endpointsMax = wire.MembersMax

// Client maintains a connection to every replica of a cluster and sends operations to the nearest healthy one. It is
// safe for concurrent use.
type Client struct {
	options
	ctx           context.Context // done when the client is closed
	stop          context.CancelCauseFunc
	wg            sync.WaitGroup
	quicDialer    dial.Dialer
	inFlightSlots chan struct{} // one token per unfinished operation

	currentConn atomic.Pointer[conn] // serves operations that name no replica; nil if no replica is connected
	timerIdle   atomic.Bool          // whether the timer loop sleeps until the next probe
	timerWake   chan struct{}        // wakes the timer loop

	// mu must be locked before the mu of a conn. Neither of them is held while an operation is being finished.
	mu            sync.Mutex
	closed        bool
	cluster       [16]byte // all zero until known
	dialers       []*dialer
	conns         []*conn // at most one per replica, only with members
	hasConnected  bool    // whether there has been such a connection, and not all have become drainingConns
	drainingConns []*conn // connections with former members, until their last response
	reports       reports // what the replicas have announced; the next three fields follow from it
	members       []wire.MemberInfo
	epoch         epaxos.Epoch     // the newest known epoch, to which members belongs; 0 if unknown
	historyID     epaxos.HistoryID // the newest known history; we do not use replicas of earlier ones
	selector      selector
	quorum        quorumTracker
	waitingOps    []*Future // queued operations without a connection
	forbiddenErr  *Error    // why a replica has rejected the user; nil once any replica has accepted the user

	session            *session     // makes writes take effect exactly once
	sessionOpsInFlight atomic.Int32 // number of session operations in flight; they take no inFlightSlots

	changedEpoch atomic.Uint64 // the last epoch that ChangeMembers has begun

	throttle throttle
	hedger   hedger

	readTokenMu sync.Mutex
	readToken   ReadToken // covers all responses so far

	dialProgress chan struct{} // signals to Dial that a lookup or an attempt has a result
}

// latch is a channel that is closed by the first call to open. Further calls do nothing.
type latch struct {
	opened chan struct{}
	once   *sync.Once
}

func newLatch() latch { return latch{opened: make(chan struct{}), once: new(sync.Once)} }

func (l latch) open() { l.once.Do(func() { close(l.opened) }) }

func (l latch) isOpen() bool {
	select {
	case <-l.opened:
		return true
	default:
		return false
	}
}

// Dial connects to the cluster at the given endpoints ("host:port"), and in the background to the other replicas that
// they announce. The client uses the latest history that any replica reports, except for replicas whose certificates
// the others have revoked.
//
// So that the first answer does not decide, Dial waits for the other endpoints: for at most 50 ms once it is connected
// to as many replicas as a majority of the endpoints, and otherwise for at most a second after the first.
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
	c := &Client{
		options: o, cluster: o.cluster, historyID: o.historyID,
		inFlightSlots: make(chan struct{}, o.inFlightLimit),
		timerWake:     make(chan struct{}, 1),
		selector:      newSelector(o.policy),
		quorum:        quorumTracker{lost: newLatch()},
		dialProgress:  make(chan struct{}, 1),
	}
	if c.quicDialer, err = c.newDialer(); err != nil {
		return nil, fmt.Errorf("dial: open a socket: %w", err)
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
	if err := c.awaitReplicas(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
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
	c.currentConn.Store(nil)
	waiting, conns := c.waitingOps, slices.Concat(c.conns, c.drainingConns)
	c.waitingOps = nil
	c.mu.Unlock()

	c.stop(ErrClosed)
	for _, cn := range conns {
		cn.close(ErrClosed)
	}
	for _, f := range waiting {
		f.fail(CodeClosed, "the client was closed", ErrClosed)
	}
	c.wg.Wait()
	if t := c.quicDialer.Transport; t != nil {
		return errors.Join(t.Close(), ignoreClosed(t.Conn.Close()))
	}
	return nil
}

func (c *Client) startOperation(ctx context.Context, request Request, kind wire.RequestKind) *Future {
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
	Learner  bool // whether it is a learner, which only serves stale reads and operations that name it
	Current  bool // whether it serves the operations that name no replica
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

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
