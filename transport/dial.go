package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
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
	dialTimeout   = 10 * time.Second
	// staleDialAge is the age at which a dial is cancelled and started again if the peer has shown that it is alive. A
	// younger dial is about to succeed, and two replicas that are started together must not cancel each other's dials.
	staleDialAge = time.Second
)

// dialer keeps a peer connected. It dials the first lane of a lane group, and again when this group has ended.
type dialer struct {
	peer   *peer
	redial chan struct{} // signals that the peer is alive, so that we dial without a pause

	failedDialCount int       // failed dials; each further one may use another address of the peer
	expectOnce      sync.Once // only the first dial exempts a connection, because strangers can cause more dials

	mu          sync.Mutex
	cancelDial  context.CancelFunc // nil if there is no dial in progress
	dialedAt    time.Duration      // start of the dial in progress, on the host's clock
	sender      *sender            // nil if no lane group is connected
	connectedAt time.Duration      // when sender was set, on the host's clock
}

// endSilentGroup ends the connected lane group if the peer is suspected. It must be called when the peer has dialed us,
// before that counts as a sign of life. The peer has then probably been restarted, and a stateless reset can take
// seconds, because a connection whose congestion window is full only sends rare probes.
//
// A silence that began with the group does not count. Our own dial may have caused it, by ending the group of the peer,
// and two distant replicas would keep doing this to each other.
func (d *dialer) endSilentGroup() {
	d.mu.Lock()
	defer d.mu.Unlock()
	wasStable := time.Duration(d.peer.lastFrameAt.Load()) > d.connectedAt+stableConnAge
	if d.sender != nil && wasStable && d.peer.suspected() {
		d.sender.cancel(closeReason{CloseRedial, "the peer has connected again after a silence"})
	}
}

// redialNow dials at once if the peer is not connected. It cancels a dial that is older than staleDialAge, because the
// retransmissions of that handshake are seconds apart, and a restarted peer would have to wait that long.
func (d *dialer) redialNow() {
	signal(d.redial)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cancelDial != nil && d.peer.host.clock()-d.dialedAt > staleDialAge {
		d.cancelDial()
	}
}

// dialLoop dials until the peer is stopped. The pause between two attempts is random, in an interval that doubles. This
// avoids that all replicas which have lost the same peer try to reconnect at the same time.
func (d *dialer) dialLoop() {
	backoff := redialDelayMin
	for d.peer.ctx.Err() == nil {
		uptime, err := d.runLaneGroup()
		if d.peer.ctx.Err() != nil {
			return
		}
		d.peer.recordFailure(err, uptime)
		if uptime >= stableConnAge {
			backoff = redialDelayMin
		}
		longest := d.maxBackoff(err)
		d.backOff(backoff)
		backoff = min(2*backoff, longest)
	}
}

// backOff waits for a random part of backoff, or until the peer can be dialed.
func (d *dialer) backOff(backoff time.Duration) {
	wait := time.NewTimer(time.Duration(d.peer.host.config.Rand() * float64(backoff)))
	defer wait.Stop()
	select {
	case <-wait.C:
	case <-d.redial:
	case <-d.peer.ctx.Done():
	}
}

// maxBackoff returns the longest pause after a failure. It is longer if this replica was removed, because further
// attempts fail as well. If err says that this replica is not a member, it also calls Config.OnNotMember.
func (d *dialer) maxBackoff(err error) time.Duration {
	if why, found := d.peer.reportNotMember(err); found && why.Code == CloseRemoved {
		return redialDelayRemovedMax
	}
	return redialDelayMax
}

// runLaneGroup runs one lane group. It returns the reason for its end, and how long it was connected, or 0 if it never
// was.
func (d *dialer) runLaneGroup() (uptime time.Duration, err error) {
	conn, err := d.dial()
	if err != nil {
		return 0, fmt.Errorf("dial: %w", translateError(err))
	}
	p := d.peer
	s := newSender(p, conn.RemoteAddr())
	defer s.cancel(nil)
	first, hello, err := s.openLane(conn, 0)
	if err != nil {
		if closed, ok := errors.AsType[*PeerError](err); ok && closed.Code == CloseWrongReplica {
			d.failedDialCount++ // the peer may be at one of its other addresses
		}
		return 0, fmt.Errorf("exchange hellos: %w", err)
	}
	d.setSender(s)
	defer d.setSender(nil)
	p.connected(hello)
	up := p.host.clock()
	err = s.run(first)
	p.disconnected(err)
	return max(1, p.host.clock()-up), err
}

func (d *dialer) dial() (*quic.Conn, error) {
	ctx, cancel := context.WithTimeout(d.peer.ctx, dialTimeout)
	defer cancel()
	d.setCancelDial(cancel)
	defer d.setCancelDial(nil)
	addr, err := resolve(ctx, d.peer.host.Addr(), d.peer.nextDialAddr(d.failedDialCount))
	if err != nil {
		d.failedDialCount++
		return nil, err
	}
	d.expectOnce.Do(func() { d.peer.expectConnFrom(addr) })
	conn, err := d.peer.dial(ctx, addr)
	if err != nil {
		d.failedDialCount++
	}
	return conn, err
}

func (p *peer) dial(ctx context.Context, addr net.Addr) (*quic.Conn, error) {
	conn, err := p.host.quic.Dial(ctx, addr, p.host.config.Credential.PeerConfig(p.member), dialConfig())
	if err == nil {
		p.host.trackConn(conn)
	}
	return conn, err
}

// setCancelDial stores the function that cancels the current dial, or nil at its end.
func (d *dialer) setCancelDial(cancel context.CancelFunc) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cancelDial, d.dialedAt = cancel, d.peer.host.clock()
}

func (d *dialer) setSender(s *sender) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sender, d.connectedAt = s, d.peer.host.clock()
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
