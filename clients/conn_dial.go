package clients

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/dial"
	"github.com/epaxos/epaxos/internal/wire"
)

const (
	redialDelayMin = 50 * time.Millisecond
	redialDelayMax = 5 * time.Second
	// redialDelayRefused is the pause after an error that an operator has to fix.
	redialDelayRefused = 30 * time.Second
	// helloTimeout limits the wait for the replica's hello.
	helloTimeout = 5 * time.Second
)

// dialer maintains the connections to an endpoint until the client is closed or the endpoint belongs to a removed
// member. It dials all addresses of the endpoint at once, because they may belong to different replicas.
type dialer struct {
	pool     *connPool
	endpoint string
	isSeed   bool          // whether the endpoint was passed to Dial, and not announced by a replica
	wakeup   chan struct{} // signals that the result of dialStateOf may have changed

	// connPool.mu protects these fields.
	addrs         []*net.UDPAddr   // the result of the last lookup
	lookupErr     error            // why the last lookup has failed
	lastErrByAddr map[string]error // for each of addrs, the result of its last attempt; missing until the first has ended
	lastReplica   ReplicaID        // last connected replica, or 0
}

// wake makes a waiting dialer check dialStateOf again.
func (d *dialer) wake() {
	select {
	case d.wakeup <- struct{}{}:
	default:
	}
}

// dialLoop dials, serves the connection until it ends, and dials again with exponential backoff.
func (d *dialer) dialLoop() {
	defer d.pool.wg.Done()
	defer d.pool.removeDialer(d)
	pause := redialDelayMin
	for d.pool.ctx.Err() == nil {
		switch d.pool.dialStateOf(d) {
		case dialObsolete:
			return
		case dialPaused:
			if !d.awaitWakeup() {
				return
			}
			continue
		}
		if d.dialAndServeAll() {
			pause = redialDelayMin
		} else if d.pool.isRefusedBy(d) {
			pause = redialDelayRefused
		}
		if !d.sleep(pause) {
			return
		}
		pause = min(2*pause, redialDelayMax)
	}
}

// dialAndServeAll connects to each address of the endpoint, and serves the connections until all have ended. It reports
// whether any of them could be used.
func (d *dialer) dialAndServeAll() bool {
	p := d.pool
	addrs, err := dial.Lookup(p.ctx, d.endpoint)
	p.recordLookup(d, addrs, err)
	var served atomic.Bool
	var attempts sync.WaitGroup
	for _, addr := range addrs {
		attempts.Go(func() {
			cn, err := d.connect(addr)
			if err == nil {
				err = d.serve(addr, cn)
			}
			if err != nil {
				p.recordDialResult(d, addr, err)
			} else {
				served.Store(true)
			}
		})
	}
	attempts.Wait()
	return served.Load()
}

// sleep waits for a random time between pause/2 and pause. This avoids that all clients of a restarted replica
// reconnect at the same time. It ends early if the dialer is no longer needed, and returns false if the client is
// closed.
func (d *dialer) sleep(pause time.Duration) bool {
	timer := time.NewTimer(pause/2 + rand.N(pause/2))
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			return true
		case <-d.wakeup:
			if d.pool.dialStateOf(d) == dialObsolete {
				return true
			}
		case <-d.pool.ctx.Done():
			return false
		}
	}
}

// awaitWakeup waits until the dialer may be needed. It returns false if the client is closed.
func (d *dialer) awaitWakeup() bool {
	select {
	case <-d.wakeup:
		return true
	case <-d.pool.ctx.Done():
		return false
	}
}

// serve runs a connection until it ends. If the replica is already connected through another address, it waits until
// that connection has ended. It returns an error if the replica cannot be used.
func (d *dialer) serve(addr *net.UDPAddr, cn *conn) error {
	p := d.pool
	other, err := p.addConn(d, cn)
	if err != nil {
		closeUnused(cn.quicConn, err)
		return fmt.Errorf("%s: %w", addr, err)
	}
	p.recordDialResult(d, addr, nil)
	if other != nil {
		cn.close(errors.New("connected to this replica twice"))
		select {
		case <-other.done:
		case <-p.ctx.Done():
		}
		return nil
	}
	p.log.Info("connected", "endpoint", d.endpoint, "replica", cn.firstHello.Replica)
	p.wg.Add(1)
	go cn.writeLoop()
	err = dial.WithRemoteCloseReason(cn.readLoop())
	if p.ctx.Err() != nil {
		err = ErrClosed
	}
	p.removeConn(cn)
	cn.close(err)
	p.log.Info("connection ended", "endpoint", d.endpoint, "reason", err)
	return nil
}

// newQUICDialer returns what opens the connections of a client.
func (p *connPool) newQUICDialer() (dial.Dialer, error) {
	d := dial.Dialer{TLS: p.tls, Timeout: 2 * helloTimeout, QUIC: &quic.Config{
		InitialPacketSize:     wire.InitialPacketBytes,
		HandshakeIdleTimeout:  helloTimeout,
		MaxIdleTimeout:        5 * time.Second,
		KeepAlivePeriod:       2500 * time.Millisecond, // rarely needed, because probes are more frequent
		MaxIncomingStreams:    -1,
		MaxIncomingUniStreams: -1,
	}}
	if p.openPacketConn == nil {
		d.Listen, d.OpenSockets = dial.ListenUDP, &p.wg
		return d, nil
	}
	packets, err := p.openPacketConn()
	d.Transport = &quic.Transport{Conn: packets}
	return d, err
}

// connect dials an address of the endpoint and exchanges hellos.
func (d *dialer) connect(addr *net.UDPAddr) (*conn, error) {
	p := d.pool
	quicDialer := p.quicDialer
	if p.tls.ServerName == "" {
		quicDialer.TLS = p.tls.Clone()
		quicDialer.TLS.ServerName, _, _ = net.SplitHostPort(d.endpoint) // Lookup has checked it
	}
	quicConn, err := quicDialer.Dial(p.ctx, addr)
	if err != nil {
		return nil, err
	}
	// Closing the connection interrupts the handshake, so that Client.Close does not wait for a silent replica.
	stop := context.AfterFunc(p.ctx, func() {
		clientproto.Close(quicConn, clientproto.CloseDone, "the client was closed")
	})
	cn, err := d.handshake(quicConn)
	stop()
	if err != nil {
		closeUnused(quicConn, err)
		return nil, fmt.Errorf("%s: %w", addr, explainHelloError(err))
	}
	return cn, nil
}

// closeUnused closes a connection that has carried no requests, and tells the replica why.
func closeUnused(quicConn *quic.Conn, reason error) {
	code := closeCode(reason)
	if errors.Is(reason, errWrongCluster) {
		code = clientproto.CloseWrongCluster
	}
	clientproto.Close(quicConn, code, reason.Error())
}

var errWrongCluster = errors.New("the replica belongs to another cluster")

// handshake opens the stream, sends our hello and waits for that of the replica.
func (d *dialer) handshake(quicConn *quic.Conn) (*conn, error) {
	p := d.pool
	stream, err := quicConn.OpenStreamSync(p.ctx)
	if err != nil {
		return nil, fmt.Errorf("open the stream: %w", err)
	}
	start := time.Now()
	if _, err := stream.Write(helloFrame(p)); err != nil {
		return nil, fmt.Errorf("send the hello: %w", err)
	}
	if err := stream.SetReadDeadline(start.Add(helloTimeout)); err != nil {
		return nil, fmt.Errorf("wait for the hello: %w", err)
	}
	frames := newFrameReader(stream)
	body, err := frames.Next()
	if err != nil {
		return nil, fmt.Errorf("wait for the hello: %w", err)
	}
	rtt := time.Since(start)
	hello, err := wire.DecodeServerHello(body)
	if err != nil {
		return nil, fmt.Errorf("read the hello: %w", err)
	}
	if err := p.checkHello(&hello); err != nil {
		return nil, err
	}
	p.updateClockError(hello.UnixMillis, start)
	if err := stream.SetReadDeadline(time.Time{}); err != nil {
		return nil, fmt.Errorf("wait for responses: %w", err)
	}
	return &conn{
		pool: p, quicConn: quicConn, stream: stream, frameReader: frames, endpoint: d.endpoint,
		firstHello: hello, helloRTT: rtt,
		certificate: certificateIDOf(quicConn.ConnectionState().TLS.PeerCertificates[0]),
		wake:        make(chan struct{}, 1), done: make(chan struct{}),
		inFlight: make(map[uint64]attempt), hedgedAttempts: make(map[uint64]attempt),
		health: connHealth{stalledSince: time.Now()},
	}, nil
}

func helloFrame(p *connPool) []byte {
	return clientproto.AppendFrame(nil, func(buf []byte) []byte {
		return wire.AppendClientHello(buf, &wire.ClientHello{
			Cluster: p.options.cluster, FormatMin: wire.FormatMin, FormatMax: wire.Format,
			Name: p.options.name,
		})
	})
}

// explainHelloError turns the rejection of a user into an *Error, and explains the errors of QUIC.
func explainHelloError(err error) error {
	if closed, ok := errors.AsType[*quic.ApplicationError](err); ok && closed.ErrorCode == clientproto.CloseForbidden {
		return &Error{Code: CodeForbidden, Outcome: NotApplied, Detail: closed.ErrorMessage, causes: []error{err}}
	}
	return dial.Explain(err)
}

// isPermanentDialError reports whether the next attempt is going to fail for the same reason.
func isPermanentDialError(err error) bool {
	causes := []error{errWrongCluster, errOldLineage, wire.ErrMalformed, dial.ErrUntrusted, dial.ErrCertificateTime}
	for _, cause := range causes {
		if errors.Is(err, cause) {
			return true
		}
	}
	closed, ok := errors.AsType[*quic.ApplicationError](err)
	return ok && closed.Remote && clientproto.IsPermanent(closed.ErrorCode)
}
