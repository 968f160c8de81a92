package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
)

const (
	redialDelayMin = 50 * time.Millisecond
	redialDelayMax = 2 * time.Second
	// redialDelayRemovedMax replaces redialDelayMax if this replica was removed according to the peer.
	redialDelayRemovedMax = 30 * time.Second
	// stableConnAge is the time after which a connection is considered successful. Otherwise, we would redial in a tight
	// loop if a peer accepts connections and closes them at once.
	stableConnAge = time.Second
	// writePieceBytes is the size of a write to QUIC. Each write ends with a short packet and a system call, so with
	// 10 KiB, large values took a quarter more CPU time.
	writePieceBytes = 256 << 10
	dialTimeout     = 10 * time.Second
	// staleDialAge is the age at which a dial is cancelled and started again if the peer has shown that it is alive. A
	// younger dial is about to succeed, and two replicas that are started together must not cancel each other's dials.
	staleDialAge = time.Second
)

// lane is a connection to a peer that this replica maintains, with its queue.
type lane struct {
	peer   *peer
	number int
	queue  *queue
	redial chan struct{} // signals that the peer can be dialed

	failedDialCount int // failed dials; each further one may use another address of the peer

	mu         sync.Mutex
	cancelDial context.CancelFunc // nil if there is no dial in progress
	dialedAt   time.Duration      // start of the dial in progress, on the host's clock
}

func newLane(p *peer, number int, room *budget) *lane {
	return &lane{peer: p, number: number, queue: newQueue(room), redial: make(chan struct{}, 1)}
}

// redialNow makes a disconnected lane dial at once. It cancels a dial that is older than staleDialAge, because the
// retransmissions of that handshake are seconds apart, and a restarted peer would have to wait that long.
func (l *lane) redialNow() {
	select {
	case l.redial <- struct{}{}:
	default:
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cancelDial != nil && l.peer.host.clock()-l.dialedAt > staleDialAge {
		l.cancelDial()
	}
}

// dialLoop dials until the peer is stopped. The pause between two attempts is random, in an interval that doubles. This
// avoids that all replicas which have lost the same peer try to reconnect at the same time.
func (l *lane) dialLoop() {
	backoff := redialDelayMin
	for l.peer.ctx.Err() == nil {
		uptime, err := l.runConn()
		if l.peer.ctx.Err() != nil {
			return
		}
		l.peer.recordFailure(err, uptime)
		if uptime >= stableConnAge {
			backoff = redialDelayMin
		}
		longest := l.maxBackoff(err)
		l.backOff(backoff)
		backoff = min(2*backoff, longest)
	}
}

// backOff waits for a random part of backoff, or until the peer can be dialed.
func (l *lane) backOff(backoff time.Duration) {
	wait := time.NewTimer(time.Duration(l.peer.host.config.Rand() * float64(backoff)))
	defer wait.Stop()
	select {
	case <-wait.C:
	case <-l.redial:
	case <-l.peer.ctx.Done():
	}
}

// maxBackoff returns the longest pause after a failure. It is longer if this replica was removed, because further
// attempts fail as well. If err says that this replica is not a member, it also calls Config.OnNotMember.
func (l *lane) maxBackoff(err error) time.Duration {
	if why, found := l.peer.reportNotMember(err); found && why.Code == CloseRemoved {
		return redialDelayRemovedMax
	}
	return redialDelayMax
}

// runConn runs one connection. It returns the reason for its end, and how long the lane was connected, or 0 if it
// never was.
func (l *lane) runConn() (uptime time.Duration, err error) {
	conn, err := l.dial()
	if err != nil {
		return 0, fmt.Errorf("dial: %w", translateError(err))
	}
	stop := context.AfterFunc(l.peer.ctx, func() { l.peer.closeAfterStop(conn) })
	defer stop()
	stream, frames, hello, err := l.exchangeHellos(conn)
	if err != nil {
		closeConn(conn, closeCodeFor(err), err.Error())
		return 0, fmt.Errorf("exchange hellos: %w", closeCause(conn, err))
	}
	l.peer.laneUp(hello)
	up := l.peer.host.clock()
	defer func() { l.peer.laneDown(err) }()
	echoes := make(chan error, 1)
	go func() {
		err := l.readEchoes(frames)
		closeConn(conn, closeCodeFor(err), err.Error())
		echoes <- err
	}()
	err = l.writeLoop(conn, stream)
	closeConn(conn, closeCodeFor(err), err.Error())
	err = errors.Join(closeCause(conn, err), asProtocolError(<-echoes))
	return max(1, l.peer.host.clock()-up), err
}

// closeCause returns the reason why a connection has ended. If there is none, it returns err, which is often just a
// consequence.
func closeCause(conn *quic.Conn, err error) error {
	var local *quic.ApplicationError
	cause := context.Cause(conn.Context())
	if cause == nil || errors.As(cause, &local) && !local.Remote {
		return translateError(err)
	}
	return translateError(cause)
}

// asProtocolError returns err if the peer violated the protocol. Other errors are just consequences of the end of the
// connection.
func asProtocolError(err error) error {
	var broken protocolError
	if errors.As(err, &broken) {
		return broken
	}
	return nil
}

func (l *lane) dial() (*quic.Conn, error) {
	ctx, cancel := context.WithTimeout(l.peer.ctx, dialTimeout)
	defer cancel()
	l.setCancelDial(cancel)
	defer l.setCancelDial(nil)
	host := l.peer.host
	addr, err := resolve(ctx, host.Addr(), l.peer.nextDialAddr(l.failedDialCount))
	if err != nil {
		l.failedDialCount++
		return nil, err
	}
	tlsConfig := host.config.Credential.PeerConfig(l.peer.member)
	conn, err := host.quic.Dial(ctx, addr, tlsConfig, dialConfig())
	if err != nil {
		l.failedDialCount++
	}
	return conn, err
}

// setCancelDial stores the function that cancels the current dial, or nil at its end.
func (l *lane) setCancelDial(cancel context.CancelFunc) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cancelDial, l.dialedAt = cancel, l.peer.host.clock()
}

// resolve looks up an address and returns one that the socket can reach. This must be done before each attempt, because
// the result may change.
func resolve(ctx context.Context, local net.Addr, addr string) (*net.UDPAddr, error) {
	host, service, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	port, err := net.DefaultResolver.LookupPort(ctx, "udp", service)
	if err != nil {
		return nil, err
	}
	family := "ip"
	if udp, ok := local.(*net.UDPAddr); ok && udp.IP.To4() != nil {
		family = "ip4"
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, family, host)
	if err != nil {
		return nil, err
	}
	if len(ips) == 0 {
		return nil, fmt.Errorf("%s has no address that %s can reach", host, local)
	}
	return &net.UDPAddr{IP: ips[0].Unmap().AsSlice(), Port: port, Zone: ips[0].Zone()}, nil
}

// exchangeHellos opens the stream and exchanges hellos. It returns the peer's hello.
func (l *lane) exchangeHellos(conn *quic.Conn) (*quic.Stream, *frameReader, []byte, error) {
	ctx, cancel := context.WithTimeout(l.peer.ctx, helloTimeout)
	defer cancel()
	stream, err := conn.OpenStreamSync(ctx)
	if err != nil {
		return nil, nil, nil, err
	}
	config := &l.peer.host.config
	id := l.peer.member.Replica
	hello := config.Hello(id)
	switch {
	case len(hello) == 0:
		return nil, nil, nil, errNoHello
	case len(hello) > HelloBytesMax:
		return nil, nil, nil, fmt.Errorf("own hello of %d bytes: the limit is %d", len(hello), HelloBytesMax)
	}
	deadline := time.Now().Add(helloTimeout)
	if err := stream.SetDeadline(deadline); err != nil {
		return nil, nil, nil, err
	}
	if _, err := stream.Write(appendFrame(nil, frameHello, []byte{byte(l.number)}, hello)); err != nil {
		return nil, nil, nil, err
	}
	frames := newFrameReader(stream, 1+HelloBytesMax)
	_, answer, err := readHello(frames)
	if err != nil {
		return nil, nil, nil, err
	}
	if err := config.CheckHello(id, answer); err != nil {
		return nil, nil, nil, helloError{err}
	}
	if err := stream.SetDeadline(time.Time{}); err != nil {
		return nil, nil, nil, err
	}
	l.peer.markAlive()
	return stream, frames, slices.Clone(answer), nil
}

// readHello reads the first frame of a connection.
func readHello(frames *frameReader) (lane int, hello []byte, err error) {
	kind, body, err := frames.next()
	switch {
	case err != nil:
		return 0, nil, err
	case kind != frameHello || len(body) == 0:
		return 0, nil, protocolError{fmt.Sprintf("first frame is %s: need a hello", kind)}
	case int(body[0]) > bulkLane:
		return 0, nil, protocolError{fmt.Sprintf("lane %d: the limit is %d", body[0], LanesMax)}
	}
	return int(body[0]), body[1:], nil
}

// writeLoop sends the queue and heartbeats until the connection ends.
func (l *lane) writeLoop(conn *quic.Conn, stream *quic.Stream) error {
	ticker := time.NewTicker(l.peer.host.config.HeartbeatInterval)
	defer ticker.Stop()
	l.queue.wake()
	var spare []byte
	for {
		select {
		case <-conn.Context().Done():
			return context.Cause(conn.Context())
		case <-ticker.C:
			if err := l.sendHeartbeat(stream); err != nil {
				return err
			}
		case <-l.queue.ready:
			batch := l.queue.take(spare)
			if err := l.writeBatch(stream, batch, &l.peer.counters.bytesSent); err != nil {
				return err
			}
			spare = batch
		}
	}
}

// writeBatch writes complete frames in pieces. If it fails, the batch is lost, because we don't know how much of it
// has arrived and can't continue a frame on another connection.
func (l *lane) writeBatch(stream io.Writer, batch []byte, sent *atomic.Uint64) error {
	rest := batch
	defer func() { l.queue.budget.release(len(rest)) }()
	for len(rest) > 0 {
		piece := rest[:min(len(rest), writePieceBytes)]
		if _, err := stream.Write(piece); err != nil {
			return err
		}
		l.queue.budget.release(len(piece))
		sent.Add(uint64(len(piece)))
		rest = rest[len(piece):]
	}
	return nil
}

// sendHeartbeat sends a heartbeat. It is not added to the queue, because the time stamp must measure the path and not
// the queue.
func (l *lane) sendHeartbeat(stream io.Writer) error {
	var body [heartbeatBytes]byte
	binary.BigEndian.PutUint64(body[:], uint64(l.peer.host.clock()))
	_, err := stream.Write(appendFrame(nil, frameHeartbeat, body[:]))
	return err
}

// readEchoes handles the responses to heartbeats until the connection ends.
func (l *lane) readEchoes(frames *frameReader) error {
	for {
		kind, body, err := frames.next()
		if err != nil {
			return err
		}
		if kind != frameEcho || len(body) < 8 {
			return protocolError{fmt.Sprintf("unexpected frame: %s of %d bytes", kind, len(body))}
		}
		l.peer.markAlive()
		sent := binary.BigEndian.Uint64(body)
		// A wrong time stamp would only affect the estimate for the peer that has sent it. However, time stamps in the future
		// must be ignored, because the estimate would become negative.
		if now := l.peer.host.clock(); sent <= uint64(now) {
			l.peer.rtt.add(now - time.Duration(sent))
		}
	}
}
