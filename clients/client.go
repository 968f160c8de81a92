package clients

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

// Client maintains a connection to every replica of a cluster and sends operations to the nearest healthy one. It is
// safe for concurrent use.
type Client struct {
	options
	ctx           context.Context // done when the client is closed
	stop          context.CancelCauseFunc
	wg            sync.WaitGroup
	pool          *connPool
	inFlightSlots chan struct{} // one token per unfinished operation

	timerIdle atomic.Bool   // whether the timer loop sleeps until the next probe
	timerWake chan struct{} // wakes the timer loop

	mu         sync.Mutex // it is not held while an operation is being finished
	closed     bool
	waitingOps []*Future // queued operations without a connection

	session            *session     // makes writes take effect exactly once
	sessionOpsInFlight atomic.Int32 // number of session operations in flight; they take no inFlightSlots

	lastBegunEpoch atomic.Uint64 // the last epoch that ChangeMembers has begun

	sharedPolls sync.Map // *sharedPoll by the payload of its request

	userOnce sync.Once
	user     string

	throttle throttle
	hedger   hedger

	readTokenMu sync.Mutex
	readToken   ReadToken // covers all responses so far
}

// Dial connects to the cluster at the given endpoints ("host:port"), and in the background to the other replicas that
// they announce. The client uses the latest lineage that any replica reports, except for replicas whose certificates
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
	c := &Client{options: o, inFlightSlots: make(chan struct{}, o.inFlightLimit), timerWake: make(chan struct{}, 1)}
	c.ctx, c.stop = context.WithCancelCause(context.Background())
	c.session = newSession(c, o.sessionTTL)
	c.pool = newConnPool(c.ctx, &c.options, c.wakeTimerLoop)
	if err := c.pool.start(endpoints); err != nil {
		c.stop(ErrClosed)
		return nil, fmt.Errorf("dial: open a socket: %w", err)
	}
	c.wg.Add(1)
	go c.timerLoop()
	if o.sessionTTL > 0 {
		c.wg.Add(1)
		go c.session.maintainLoop()
	}
	if err := c.pool.awaitInitialConns(ctx); err != nil {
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
	waiting := c.waitingOps
	c.closed, c.waitingOps = true, nil
	c.mu.Unlock()
	c.stop(ErrClosed)
	for _, f := range waiting {
		f.fail(CodeClosed, "the client was closed", ErrClosed)
	}
	err := c.pool.close()
	c.wg.Wait()
	return err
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
func (c *Client) Replicas() []ReplicaInfo { return c.pool.replicas() }

// Done returns a channel that is closed when the client is closed. It can end background work that uses the client.
func (c *Client) Done() <-chan struct{} { return c.ctx.Done() }

// Logger returns the logger of WithLogger, or nil if there is none.
func (c *Client) Logger() *slog.Logger { return c.logOrNil }
