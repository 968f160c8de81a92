package gateway

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

// The hellos begin a connection. We send ours again whenever it has changed.

// exchangeHellos waits for the client's stream and hello, checks the hello and responds with ours.
func (c *conn) exchangeHellos() (*bufio.Reader, error) {
	deadline := time.Now().Add(c.gateway.config.HelloTimeout)
	if err := c.authorize(deadline); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithDeadline(c.quic.Context(), deadline)
	defer cancel()
	stream, err := c.quic.AcceptStream(ctx)
	if err != nil {
		return nil, fmt.Errorf("wait for the client's stream: %w", err)
	}
	if err := stream.SetReadDeadline(deadline); err != nil {
		return nil, fmt.Errorf("wait for the client's hello: %w", err)
	}
	input := bufio.NewReaderSize(stream, readBufferBytes)
	body, err := wire.NewFrameReader(input, readBufferBytes).Next()
	if err != nil {
		return nil, fmt.Errorf("wait for the client's hello: %w", malformedFrame(err))
	}
	hello, err := wire.DecodeClientHello(body)
	if err != nil {
		return nil, malformed(fmt.Errorf("read the client's hello: %w", err))
	}
	if err := c.checkHello(&hello); err != nil {
		return nil, err
	}
	if err := stream.SetReadDeadline(time.Time{}); err != nil {
		return nil, fmt.Errorf("wait for requests: %w", err)
	}
	c.stream, c.clientName = stream, hello.Name
	host, _, _ := net.SplitHostPort(c.quic.RemoteAddr().String())
	c.clientLabel = strings.TrimSpace(hello.Name + " " + host)
	c.sendFirstHello(min(hello.FormatMax, wire.Format))
	return input, nil
}

// checkHello returns an error if a client with this hello cannot be served.
func (c *conn) checkHello(hello *wire.ClientHello) error {
	ours := c.gateway.config.Cluster
	if hello.Cluster != ours && hello.Cluster != ([16]byte{}) {
		return closeError{clientproto.CloseWrongCluster, fmt.Errorf(
			"the client wants cluster %x, but this is %x: correct its configuration", hello.Cluster, ours)}
	}
	if hello.FormatMin > wire.Format || hello.FormatMax < wire.FormatMin {
		return closeError{clientproto.CloseNoCommonFormat, fmt.Errorf(
			"the client supports formats %d to %d, and this replica %d to %d: upgrade the older one",
			hello.FormatMin, hello.FormatMax, wire.FormatMin, wire.Format)}
	}
	return nil
}

// sendFirstHello stores the negotiated format, queues the replica's hello and opens the connection for requests.
func (c *conn) sendFirstHello(format uint32) {
	c.helloMu.Lock()
	defer c.helloMu.Unlock()
	c.format = format
	hello := c.gateway.hello(c.format)
	c.mu.Lock()
	if c.state == connAwaitingHello {
		c.state = connOpen
	}
	c.enqueueHello(&hello)
	c.mu.Unlock()
	c.wakeWriter()
}

// resendHello sends our hello again after it has changed.
func (c *conn) resendHello() {
	c.helloMu.Lock()
	defer c.helloMu.Unlock()
	hello := c.gateway.hello(c.format)
	c.mu.Lock()
	if c.state == connOpen {
		c.enqueueHello(&hello)
	}
	c.mu.Unlock()
	c.wakeWriter()
}

func (g *Gateway) hello(format uint32) wire.ServerHello {
	g.mu.Lock()
	defer g.mu.Unlock()
	return wire.ServerHello{
		Cluster: g.config.Cluster, Format: format, Replica: g.config.Replica,
		Draining: g.draining.Load(), Members: g.members, Epoch: g.epoch,
		LineageID: g.config.LineageID, Isolated: g.isolated.Load(), Slowness: time.Duration(g.announcedSlowness.Load()),
		CatchingUp: g.catchingUp.Load(), Revocations: g.revocations, ClusterFormat: g.clusterFormat.Load(),
		UnixMillis: g.agreedMillis(),
	}
}

// agreedMillis returns the agreed time in Unix milliseconds, or 0 if it is unknown.
func (g *Gateway) agreedMillis() uint64 {
	now, ok := g.config.AgreedTime()
	if !ok {
		return 0
	}
	return uint64(now.UnixMilli())
}

func (g *Gateway) broadcastHello() {
	for _, c := range g.connList() {
		c.resendHello()
	}
}

// SetMembers announces the members of an epoch to all current and future clients. They connect to new members and
// disconnect from removed ones, which may include this replica. It does nothing if the epoch is outdated or nothing has
// changed.
func (g *Gateway) SetMembers(epoch epaxos.Epoch, members []wire.MemberInfo) {
	g.mu.Lock()
	changed := epoch > g.epoch || epoch == g.epoch && !slices.Equal(members, g.members)
	if changed {
		g.epoch, g.members = epoch, slices.Clone(members)
	}
	g.mu.Unlock()
	if changed {
		g.broadcastHello()
	}
}

// SetRevocations announces the revoked certificates of replicas to all current and future clients.
func (g *Gateway) SetRevocations(revocations []wire.Revocation) {
	g.mu.Lock()
	changed := !slices.Equal(revocations, g.revocations)
	if changed {
		g.revocations = slices.Clone(revocations)
	}
	g.mu.Unlock()
	if changed {
		g.broadcastHello()
	}
}

// SetClusterFormat tells all clients which format level the cluster has.
func (g *Gateway) SetClusterFormat(level uint32) {
	if g.clusterFormat.Swap(level) != level {
		g.broadcastHello()
	}
}

// SetDraining requests that all clients use another replica, or announces that this replica is available again. While
// draining, requests are rejected as "unavailable, not applied, retry".
func (g *Gateway) SetDraining(draining bool) {
	if g.draining.Swap(draining) != draining {
		g.broadcastHello()
	}
}

// SetIsolated tells all clients whether the replica is cut off from a quorum. They then prefer other replicas.
func (g *Gateway) SetIsolated(isolated bool) {
	if g.isolated.Swap(isolated) != isolated {
		g.broadcastHello()
	}
}

// SetCatchingUp tells all clients whether the replica is far behind the others. They then prefer other replicas.
func (g *Gateway) SetCatchingUp(catchingUp bool) {
	if g.catchingUp.Swap(catchingUp) != catchingUp {
		g.broadcastHello()
	}
}

// SetSlowness informs all clients how much longer a write takes because this replica is slow, so that they can choose
// another one. Changes by less than a factor of two are ignored.
func (g *Gateway) SetSlowness(d time.Duration) {
	if announced := time.Duration(g.announcedSlowness.Load()); d > 2*announced || announced > 2*d {
		g.announcedSlowness.Store(int64(d))
		g.broadcastHello()
	}
}
