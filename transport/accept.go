package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/identity"
)

// acceptLoop dispatches incoming connections. TLS has already checked their certificates.
func (h *Host) acceptLoop() {
	for {
		conn, err := h.listener.Accept(h.ctx)
		if err != nil {
			// Either the host is being closed or the socket has failed. In the second case, dialing fails as well, and an error
			// is reported for each peer.
			if h.ctx.Err() == nil {
				h.config.Logger.Error("cannot accept connections", slog.Any("reason", err))
			}
			return
		}
		releaseHandshakeSlot(conn)
		switch conn.ConnectionState().TLS.NegotiatedProtocol {
		case identity.PeerProtocol:
			h.wg.Go(func() { h.servePeer(conn) })
		default:
			h.enqueueClient(conn)
		}
	}
}

// enqueueClient passes a client's connection to AcceptClient, or closes it with CloseBusy if Config.ClientsMax clients
// are connected.
func (h *Host) enqueueClient(conn *quic.Conn) {
	if h.openClientCount.Add(1) > int64(h.config.ClientsMax) {
		h.openClientCount.Add(-1)
		closeConn(conn, CloseBusy, fmt.Sprintf("%d clients are already connected", h.config.ClientsMax))
		return
	}
	h.wg.Go(func() {
		defer h.openClientCount.Add(-1)
		select {
		case <-conn.Context().Done():
		case <-h.ctx.Done():
			closeConn(conn, CloseShutdown, "the replica is shutting down")
		}
	})
	select {
	case h.acceptedClients <- conn:
	default:
		closeConn(conn, CloseBusy, "too many clients are connecting at the same time")
	}
}

// servePeer receives from a member until the connection ends.
func (h *Host) servePeer(conn *quic.Conn) {
	p, err := h.peerOf(conn)
	if err != nil {
		var refused closeReason
		errors.As(err, &refused)
		if refused.code == CloseNotMember {
			h.checkNonMemberHello(conn)
		}
		closeConn(conn, refused.code, refused.reason)
		h.logRefusedCaller(conn.RemoteAddr(), err)
		return
	}
	stop := closeWhenDone(p.ctx, conn)
	defer stop()
	g, err := acceptHello(p.ctx, conn)
	if err == nil {
		err = p.receive(conn, g)
	}
	closeConnFor(conn, err)
	if g.lane > 0 {
		return // only the first lane logs and reports the end of the lane group
	}
	end := closeCause(conn, err)
	if h.ctx.Err() == nil {
		p.logger.Info("a connection from the peer ended", slog.Any("reason", end))
	}
	_, _ = p.reportNotMember(end)
}

// checkNonMemberHello is called for a replica that isn't a member. Its hello is passed to CheckHello before the
// connection is closed, because it may contain a membership that this replica missed.
func (h *Host) checkNonMemberHello(conn *quic.Conn) {
	name, err := identity.NameOf(conn.ConnectionState().TLS.PeerCertificates[0])
	if err != nil {
		return
	}
	if _, impostor := h.Members().Lookup(name.Replica); impostor { // it uses the ID of a member with another key
		return
	}
	if g, err := acceptHello(h.ctx, conn); err == nil && g.lane == 0 {
		_ = h.config.CheckHello(name.Replica, g.body) // we close the connection in any case
	}
}

// incomingHello is the first frame of a connection that another replica dialed.
type incomingHello struct {
	stream      *quic.Stream // the deadline for the hello is still set
	frameReader *frameReader
	hello       // hello.body is only valid until the next frame is read
}

func acceptHello(ctx context.Context, conn *quic.Conn) (g incomingHello, err error) {
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	if g.stream, err = conn.AcceptStream(ctx); err != nil {
		return g, err
	}
	if err = g.stream.SetDeadline(time.Now().Add(helloTimeout)); err != nil {
		return g, err
	}
	g.frameReader = newFrameReader(g.stream, helloFrameBytesMax)
	g.hello, err = readHello(g.frameReader)
	return g, err
}

// peerOf returns the member that has dialed a connection. The error is a closeReason. This must be checked after the
// TLS handshake, because TLS would not be able to send the reason to the caller.
func (h *Host) peerOf(conn *quic.Conn) (*peer, error) {
	now := h.peerTable.Load()
	cert := conn.ConnectionState().TLS.PeerCertificates[0]
	member, err := now.members.Verify(cert)
	if err != nil {
		name, _ := identity.NameOf(cert) // TLS has read it
		return nil, now.rejectionFor(name.Replica, err)
	}
	p, found := now.peers[member.Replica]
	if !found {
		return nil, closeReason{CloseNotMember, fmt.Sprintf("replica %d has connected to itself", member.Replica)}
	}
	return p, nil
}
