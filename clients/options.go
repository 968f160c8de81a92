package clients

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Defaults of the options.
const (
	timeoutDefault       = 10 * time.Second
	dialTimeout          = 10 * time.Second
	probeIntervalDefault = 500 * time.Millisecond
	inFlightDefault      = 1024
	sessionTTLDefault    = time.Minute
)

// Option configures a Client. Options are passed to Dial.
type Option func(*options)

type options struct {
	tls            *tls.Config
	openPacketConn func() (net.PacketConn, error)
	probeInterval  time.Duration
	name           string
	cluster        [16]byte
	lineageID      LineageID
	policy         Policy
	inFlightLimit  int
	timeout        time.Duration
	sessionTTL     time.Duration // 0 for no session
	observer       Observer
	log            *slog.Logger
	logOrNil       *slog.Logger // like log, but nil by default
}

// WithTLS sets the client's certificate and the trusted authorities. It is required. config is not modified. The
// protocol name (ALPN) is set on a copy.
func WithTLS(config *tls.Config) Option { return func(o *options) { o.tls = config } }

// WithPacketConn sets the packet connection of the client, for example one that emulates a wide-area network. open is
// called once, and the connection is closed at the end. By default, each connection has a new UDP socket. The
// optimizations of QUIC are only supported by UDP sockets.
func WithPacketConn(open func() (net.PacketConn, error)) Option {
	return func(o *options) { o.openPacketConn = open }
}

// WithProbeInterval sets how often the round trip to each replica is measured. The default is 500 ms, the minimum 10
// ms. For replicas that are not in use and not nearer, the interval is four times as long.
func WithProbeInterval(interval time.Duration) Option {
	return func(o *options) { o.probeInterval = interval }
}

// WithName sets the client's name in the logs of replicas, up to 64 bytes.
func WithName(name string) Option { return func(o *options) { o.name = name } }

// WithCluster makes the client reject replicas of other clusters. By default, the cluster of the first replica that
// it reaches is accepted.
func WithCluster(id [16]byte) Option { return func(o *options) { o.cluster = id } }

// WithLineage makes the client reject replicas of earlier lineages, which may still be running beside a restored
// cluster. By default, they are only rejected after a replica of a later one has been found.
func WithLineage(lineage LineageID) Option { return func(o *options) { o.lineageID = lineage } }

// WithPolicy sets when the client moves to another replica.
func WithPolicy(policy Policy) Option { return func(o *options) { o.policy = policy } }

// WithInFlight limits the operations in flight. Further ones wait. The default is 1024.
func WithInFlight(limit int) Option { return func(o *options) { o.inFlightLimit = limit } }

// WithTimeout sets the timeout of operations if their context has no deadline. The default is 10 s.
func WithTimeout(timeout time.Duration) Option { return func(o *options) { o.timeout = timeout } }

// WithRequestTimeout returns a context in which each request has this timeout instead of that of WithTimeout. Unlike a
// deadline, it does not limit work that takes many requests, such as a Scan. A deadline of the context replaces it.
func WithRequestTimeout(ctx context.Context, timeout time.Duration) context.Context {
	return context.WithValue(ctx, requestTimeoutKey{}, timeout)
}

type requestTimeoutKey struct{}

// requestTimeout returns the timeout of a request whose context has no deadline.
func (o *options) requestTimeout(ctx context.Context) time.Duration {
	if timeout, ok := ctx.Value(requestTimeoutKey{}).(time.Duration); ok {
		return timeout
	}
	return o.timeout
}

// WithSessionTTL sets how long the client's session survives without a connection to the cluster. When the session has
// expired, the outcomes of its requests can no longer be looked up. The default is 1 min; it can be between 100 ms and
// a day.
func WithSessionTTL(ttl time.Duration) Option { return func(o *options) { o.sessionTTL = ttl } }

// WithoutSession makes the client write without a session. Writes still take effect at most once, because a write is
// not repeated if it may have taken effect. However, unknown outcomes stay unknown. It saves the round trip that is
// required to open the session.
func WithoutSession() Option { return func(o *options) { o.sessionTTL = 0 } }

// WithLogger logs connections and moves to other replicas. By default, nothing is logged.
func WithLogger(log *slog.Logger) Option { return func(o *options) { o.logOrNil = log } }

func newOptions(opts []Option) (options, error) {
	o := options{sessionTTL: sessionTTLDefault}
	for _, opt := range opts {
		opt(&o)
	}
	o.probeInterval = cmp.Or(o.probeInterval, probeIntervalDefault)
	o.inFlightLimit = cmp.Or(o.inFlightLimit, inFlightDefault)
	o.timeout = cmp.Or(o.timeout, timeoutDefault)
	o.policy = o.policy.withDefaults()
	o.log = cmp.Or(o.logOrNil, slog.New(slog.DiscardHandler))
	return o, o.validate()
}

func (o *options) validate() error {
	switch {
	case o.tls == nil:
		return errors.New("no TLS configuration: pass WithTLS")
	case o.probeInterval < probeIntervalMin:
		return fmt.Errorf("probe interval %v: need at least %v", o.probeInterval, probeIntervalMin)
	case len(o.name) > wire.NameBytesMax:
		return fmt.Errorf("name of %d bytes: the limit is %d", len(o.name), wire.NameBytesMax)
	case o.inFlightLimit < 1 || o.inFlightLimit > inFlightMax:
		return fmt.Errorf("%d operations in flight: must be between 1 and %d", o.inFlightLimit, inFlightMax)
	case o.sessionTTL != 0 && (o.sessionTTL < sessionTTLMin || o.sessionTTL > sessionTTLMax):
		return fmt.Errorf("session TTL %v: must be between %v and %v", o.sessionTTL, sessionTTLMin, sessionTTLMax)
	case o.timeout < time.Millisecond:
		return fmt.Errorf("timeout %v: need at least 1ms", o.timeout)
	}
	return o.policy.validate()
}

func (p *Policy) validate() error {
	switch {
	case p.Ratio <= 0 || p.Ratio > 1:
		return fmt.Errorf("policy: ratio %v: need 0 < ratio <= 1", p.Ratio)
	case p.Margin < 0 || p.Rounds < 0:
		return fmt.Errorf("policy: margin %v, rounds %d: neither may be negative", p.Margin, p.Rounds)
	case min(p.SuspectAfter, p.StallAfter, p.AvoidFor, p.HedgeAfter) <= 0:
		return fmt.Errorf("policy: suspect after %v, stall after %v, avoid for %v, hedge after %v: all must be positive",
			p.SuspectAfter, p.StallAfter, p.AvoidFor, p.HedgeAfter)
	}
	return nil
}
