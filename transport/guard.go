package transport

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
	"github.com/quic-go/quic-go/qlogwriter"
)

// The reasons for which a guard ends a connection.
var (
	errHandshakeTooLarge = errors.New("the messages for TLS are too large")
	errHandshakeFlood    = errors.New("the handshake has too many packets or frames")
	errAckTooLate        = errors.New("an acknowledgement is far too late")
	errPacketNumber      = errors.New("a packet number is far too high")
)

// connGuard ends an accepted connection that exceeds a fixed bound. Beyond these bounds, a stranger could use up our
// memory, and a client could make quic-go panic (decision "The guard of QUIC"). quic-go has no options for them, so a
// guard follows the events of its tracer. It only sees a packet after quic-go has handled it, so each bound may be
// exceeded by one.
type connGuard struct {
	createdAt  time.Time
	hostClosed <-chan struct{}

	// Only the goroutine of the connection uses these fields.
	abortTLS            func()      // makes crypto/tls look at no further packet; nil once it has succeeded
	admitLargeHandshake func() bool // counts the handshake as a large one if there is room; nil once it was called
	handshakeBytes      int
	cryptoFrames        int
	metrics             qlog.MetricsUpdated // the last ones
	progressAt          time.Time           // of the last sample of the round trip, or of the first packet in flight

	mu        sync.Mutex
	violation error      // the first one
	conn      *quic.Conn // nil until armGuard is called
}

type guardKey struct{}

// withGuard returns a context for quic.Transport.ConnContext that gives the connection a guard. admitLarge must not
// block.
func withGuard(ctx context.Context, admitLarge func() bool) context.Context {
	ctx, abort := context.WithCancel(ctx) // crypto/tls uses this context
	return context.WithValue(ctx, guardKey{}, &connGuard{
		createdAt:           time.Now(),
		abortTLS:            abort,
		admitLargeHandshake: admitLarge,
	})
}

// guardTracer returns a quic.Config.Tracer for connections whose context comes from withGuard. No guard blocks after
// the end of host.
func guardTracer(host context.Context) func(context.Context, bool, quic.ConnectionID) qlogwriter.Trace {
	return func(ctx context.Context, _ bool, _ quic.ConnectionID) qlogwriter.Trace {
		g := ctx.Value(guardKey{}).(*connGuard)
		g.hostClosed = host.Done()
		return g
	}
}

// armGuard allows the guard of an accepted connection to close it. Until then, it can only abort the handshake.
func armGuard(conn *quic.Conn) {
	if g, guarded := conn.QlogTrace().(*connGuard); guarded {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.conn = conn
		g.closeIfViolated()
	}
}

// RecordEvent implements qlogwriter.Recorder. The reader of the socket also calls it, but only for dropped packets.
func (g *connGuard) RecordEvent(event qlogwriter.Event) {
	var err error
	switch e := event.(type) {
	case qlog.PacketReceived:
		err = g.checkPacket(&e)
	case qlog.MetricsUpdated:
		err = g.checkMetrics(&e)
	case qlog.KeyUpdated:
		if e.KeyType == qlog.KeyTypeClient1RTT {
			g.abortTLS = nil // after an abort, the listener would forget the connection without closing it
		}
	}
	if err != nil {
		g.abortConn(err)
	}
}

func (g *connGuard) checkPacket(e *qlog.PacketReceived) error {
	if e.Header.PacketType != qlog.PacketType1RTT {
		g.handshakeBytes += e.Raw.Length
	}
	var cryptoEnd int64
	for _, frame := range e.Frames {
		if f, ok := frame.Frame.(*qlog.CryptoFrame); ok {
			g.cryptoFrames, cryptoEnd = g.cryptoFrames+1, max(cryptoEnd, f.Offset+f.Length)
		}
	}
	hasLargeCertificates := e.Header.PacketType == qlog.PacketTypeHandshake && cryptoEnd > smallCertificatesBytesMax
	switch {
	case g.handshakeBytes > handshakePacketBytesMax, g.cryptoFrames > cryptoFramesMax:
		return errHandshakeFlood
	case cryptoEnd > tlsMessageBytesMax:
		return errHandshakeTooLarge
	case e.Header.PacketNumber > packetNumberMax:
		return errPacketNumber
	case g.metrics.BytesInFlight > 0 && time.Since(g.progressAt) > unackedPacketAgeMax:
		return errAckTooLate
	case hasLargeCertificates && g.admitLargeHandshake != nil:
		admit := g.admitLargeHandshake
		g.admitLargeHandshake = nil
		if !admit() {
			return errTooManyHandshakes
		}
	}
	return nil
}

// checkMetrics bounds the round trip. quic-go never takes a sample from a packet that is older than that of the
// previous sample. So the next one is at most the last one plus the time since progressAt, which checkPacket bounds.
func (g *connGuard) checkMetrics(e *qlog.MetricsUpdated) error {
	if g.metrics.BytesInFlight == 0 || e.LatestRTT != g.metrics.LatestRTT {
		g.progressAt = time.Now()
	}
	g.metrics = *e
	if e.LatestRTT > rttMax {
		return errAckTooLate
	}
	return nil
}

// abortConn aborts the handshake, or closes the connection.
func (g *connGuard) abortConn(violation error) {
	if g.abortTLS != nil {
		g.abortTLS()
		if errors.Is(violation, errHandshakeFlood) {
			g.awaitHandshakeTimeout()
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.violation == nil {
		g.violation = violation
		g.closeIfViolated()
	}
}

// awaitHandshakeTimeout blocks the connection until quic-go gives up its handshake. quic-go only notices an abort when
// it has the next bytes for TLS. Until then, it would keep any number of frames behind a gap.
func (g *connGuard) awaitHandshakeTimeout() {
	const timeout = 2*handshakeIdleTimeout + time.Second // after that of quic-go
	select {
	case <-time.After(timeout - time.Since(g.createdAt)):
	case <-g.hostClosed:
	}
}

// closeIfViolated needs mu. Closing waits for the goroutine of the connection, which may be the caller.
func (g *connGuard) closeIfViolated() {
	if g.violation != nil && g.conn != nil {
		go closeConn(g.conn, CloseProtocol, g.violation.Error())
	}
}

// AddProducer implements qlogwriter.Trace.
func (g *connGuard) AddProducer() qlogwriter.Recorder { return g }

// SupportsSchemas implements qlogwriter.Trace.
func (g *connGuard) SupportsSchemas(schema string) bool { return schema == qlog.EventSchema }

// Close implements qlogwriter.Recorder.
func (g *connGuard) Close() error { return nil }
