package clients

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/identity"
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

// dialer maintains the connection to an endpoint until the client is closed or the endpoint belongs to a removed
// member.
type dialer struct {
	client       *Client
	endpoint     string
	isSeed       bool // whether the endpoint was passed to Dial, and not announced by a replica
	attemptCount int
	wakeup       chan struct{} // signals that the result of dialStateOf may have changed

	// Client.mu protects these fields.
	refused bool      // whether the last attempt failed permanently
	lastErr error     // error of the last attempt
	replica ReplicaID // last connected replica, or 0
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
	defer d.client.wg.Done()
	defer d.client.removeDialer(d)
	pause := redialDelayMin
	for d.client.ctx.Err() == nil {
		switch d.client.dialStateOf(d) {
		case dialObsolete:
			return
		case dialPaused:
			if !d.awaitWakeup() {
				return
			}
			continue
		}
		cn, err := d.connect()
		switch {
		case err == nil:
			d.client.log.Info("connected", "endpoint", d.endpoint, "replica", cn.hello.Replica)
			err = d.serve(cn)
			d.client.log.Info("connection ended", "endpoint", d.endpoint, "reason", err)
			if !errors.Is(err, errNotMember) {
				pause = redialDelayMin
			}
		case isPermanent(err):
			pause = redialDelayRefused
			d.client.recordDialError(d, err, true)
		default:
			d.client.recordDialError(d, err, false)
		}
		if !d.sleep(pause) {
			return
		}
		pause = min(2*pause, redialDelayMax)
	}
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
			if d.client.dialStateOf(d) == dialObsolete {
				return true
			}
		case <-d.client.ctx.Done():
			return false
		}
	}
}

// awaitWakeup waits until the dialer may be needed. It returns false if the client is closed.
func (d *dialer) awaitWakeup() bool {
	select {
	case <-d.wakeup:
		return true
	case <-d.client.ctx.Done():
		return false
	}
}

// serve runs a connection until it ends. If the replica is already connected through another endpoint, it waits until
// that connection has ended.
func (d *dialer) serve(cn *conn) error {
	other, err := d.client.addConn(d, cn)
	if err != nil {
		cn.close(err)
		return err
	}
	if other != nil {
		cn.close(errors.New("connected to this replica twice"))
		select {
		case <-other.done:
		case <-d.client.ctx.Done():
		}
		return fmt.Errorf("replica %d is connected by another endpoint", cn.hello.Replica)
	}
	d.client.wg.Add(1)
	go cn.writeLoop()
	err = cn.readLoop()
	if d.client.ctx.Err() != nil {
		err = ErrClosed
	}
	d.client.removeConn(cn)
	cn.close(err)
	return err
}

// connect dials the endpoint and exchanges hellos.
func (d *dialer) connect() (*conn, error) {
	c := d.client
	address, host, err := resolveEndpoint(c.ctx, d.endpoint, d.attemptCount)
	d.attemptCount++
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", d.endpoint, err)
	}
	config := c.options.tls
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName = host
	}
	quicConn, err := c.transport.Dial(c.ctx, address, config, &quic.Config{
		InitialPacketSize:     wire.InitialPacketBytes,
		HandshakeIdleTimeout:  helloTimeout,
		MaxIdleTimeout:        5 * time.Second,
		KeepAlivePeriod:       2500 * time.Millisecond, // rarely needed, because probes are more frequent
		MaxIncomingStreams:    -1,
		MaxIncomingUniStreams: -1,
	})
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", d.endpoint, explainDialError(err))
	}
	// Closing the connection interrupts the handshake, so that Client.Close does not wait for a silent replica.
	stop := context.AfterFunc(c.ctx, func() {
		clientproto.Close(quicConn, clientproto.CloseDone, "the client was closed")
	})
	cn, err := d.handshake(quicConn)
	stop()
	if err != nil {
		code := closeCode(err)
		if errors.Is(err, errWrongCluster) {
			code = clientproto.CloseWrongCluster
		}
		clientproto.Close(quicConn, code, err.Error())
		return nil, fmt.Errorf("connect to %s: %w", d.endpoint, explainDialError(err))
	}
	return cn, nil
}

var (
	errWrongCluster = errors.New("the replica belongs to another cluster")
	errOldHistory   = errors.New("the cluster was restored or continued without this replica")
)

// handshake opens the stream, sends our hello and waits for that of the replica.
func (d *dialer) handshake(quicConn *quic.Conn) (*conn, error) {
	c := d.client
	stream, err := quicConn.OpenStreamSync(c.ctx)
	if err != nil {
		return nil, fmt.Errorf("open the stream: %w", err)
	}
	start := time.Now()
	if _, err := stream.Write(helloFrame(c)); err != nil {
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
	if err := c.checkHello(&hello); err != nil {
		return nil, err
	}
	if err := c.checkReplicaName(&hello, quicConn.ConnectionState().TLS.PeerCertificates[0]); err != nil {
		return nil, err
	}
	if err := stream.SetReadDeadline(time.Time{}); err != nil {
		return nil, fmt.Errorf("wait for responses: %w", err)
	}
	return &conn{
		client: c, quicConn: quicConn, stream: stream, frameReader: frames, endpoint: d.endpoint, hello: hello, helloRTT: rtt,
		wake: make(chan struct{}, 1), done: make(chan struct{}),
		inFlight: make(map[uint64]attempt), hedgedAttempts: make(map[uint64]attempt),
	}, nil
}

// checkReplicaName returns an error if a replica claims the ID of a member with another name. If the certificate has no
// name, we rely on the caller's TLS configuration.
func (c *Client) checkReplicaName(hello *wire.ServerHello, cert *x509.Certificate) error {
	name, unnamed := identity.NameOf(cert)
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.members, func(m wire.MemberInfo) bool { return m.Replica == hello.Replica })
	if unnamed == nil && i >= 0 && hello.HistoryID == c.historyID && c.members[i].Name != name.Replica {
		return fmt.Errorf("%w hello: it names replica %d, which is %s, but the certificate belongs to %s",
			wire.ErrMalformed, hello.Replica, c.members[i].Name, name.Replica)
	}
	return nil
}

func helloFrame(c *Client) []byte {
	return clientproto.AppendFrame(nil, func(buf []byte) []byte {
		return wire.AppendClientHello(buf, &wire.ClientHello{
			Cluster: c.options.cluster, FormatMin: wire.FormatMin, FormatMax: wire.Format,
			Name: c.options.name,
		})
	})
}

// explainDialError adds advice to TLS errors, because with TLS, the rejected side does not learn the reason. It turns
// the rejection of a user into an *Error.
func explainDialError(err error) error {
	if closed, ok := errors.AsType[*quic.ApplicationError](err); ok && closed.ErrorCode == clientproto.CloseForbidden {
		return &Error{Code: CodeForbidden, Outcome: NotApplied, Detail: closed.ErrorMessage, causes: []error{err}}
	}
	failed, ok := errors.AsType[*quic.TransportError](err)
	switch {
	case !ok || !failed.ErrorCode.IsCryptoError():
		return err
	case clientproto.IsHandshakeAborted(failed.ErrorCode):
		return fmt.Errorf("the replica has too many handshakes in progress, or is stopping: %w", err)
	case failed.Remote:
		return fmt.Errorf("the replica rejected this client's certificate; see the replica's log for the reason: %w", err)
	default:
		return fmt.Errorf("this client does not trust the replica's certificate; correct the authority (ca) "+
			"or the endpoint: %w", err)
	}
}

// isPermanent reports whether the next attempt is going to fail for the same reason.
func isPermanent(err error) bool {
	if errors.Is(err, errWrongCluster) || errors.Is(err, errOldHistory) || errors.Is(err, wire.ErrMalformed) {
		return true
	}
	if failed, ok := errors.AsType[*quic.TransportError](err); ok && failed.ErrorCode.IsCryptoError() {
		return !clientproto.IsHandshakeAborted(failed.ErrorCode) // one end does not accept a certificate or an authority
	}
	closed, ok := errors.AsType[*quic.ApplicationError](err)
	return ok && closed.Remote && clientproto.IsPermanent(closed.ErrorCode)
}

// resolveEndpoint returns the address of an endpoint, and the host name for the certificate check. Since some addresses
// of the host may be unreachable, they are used in turn, IPv4 first.
func resolveEndpoint(ctx context.Context, endpoint string, attempt int) (*net.UDPAddr, string, error) {
	host, service, err := net.SplitHostPort(endpoint)
	if err != nil {
		return nil, "", err
	}
	port, err := strconv.ParseUint(service, 10, 16)
	if err != nil {
		return nil, "", fmt.Errorf("port %q: must be a number below 65536", service)
	}
	addresses, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	if err != nil {
		return nil, "", err
	}
	slices.SortStableFunc(addresses, func(a, b net.IPAddr) int { return len(b.IP.To4()) - len(a.IP.To4()) })
	pick := addresses[attempt%len(addresses)]
	return &net.UDPAddr{IP: pick.IP, Zone: pick.Zone, Port: int(port)}, host, nil
}
