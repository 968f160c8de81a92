package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/dial"
	"github.com/epaxos/epaxos/internal/identity"
)

// An RPC is a connection with identity.RPCProtocol that carries one request and one response. Any replica or client of
// the cluster can send one to a replica, whether or not either of them is a member.

const (
	// RPCDialTimeout limits the handshake of an RPC, without the lookup. Callers often wait for all replicas, including
	// those that are down.
	RPCDialTimeout = 3 * time.Second
)

// IncomingRPC is an RPC that a replica serves. It is only valid until the handler returns.
type IncomingRPC struct {
	Caller      identity.Name
	Certificate *x509.Certificate // of the caller; TLS has verified it
	Addr        net.Addr          // where the RPC comes from
	stream      *quic.Stream
}

// Read reads from the request. It returns io.EOF at its end.
func (c *IncomingRPC) Read(p []byte) (int, error) { return c.stream.Read(p) }

// RemoveDeadline allows the RPC to take any time, as long as the caller is connected.
func (c *IncomingRPC) RemoveDeadline() error { return c.stream.SetDeadline(time.Time{}) }

// RPCHandler returns the response to an RPC. It does not have to read the whole request. Several RPCs may run at the
// same time.
type RPCHandler func(*IncomingRPC) (response []byte)

// rpcServer serves a limited number of RPCs. It is safe for concurrent use.
type rpcServer struct {
	handle RPCHandler // nil refuses all RPCs

	mu         sync.Mutex
	openCount  int
	openByName map[identity.Name]int
}

func newRPCServer(handle RPCHandler) *rpcServer {
	return &rpcServer{handle: handle, openByName: map[identity.Name]int{}}
}

// admit applies the limits of an RPC to a connection until release. If there is no room, it closes the connection.
func (s *rpcServer) admit(conn *quic.Conn) (rpc *IncomingRPC, ok bool) {
	rpc = &IncomingRPC{Certificate: conn.ConnectionState().TLS.PeerCertificates[0], Addr: conn.RemoteAddr()}
	rpc.Caller, _ = identity.NameOf(rpc.Certificate) // TLS has read it
	if !s.acquire(rpc.Caller) {
		closeConn(conn, CloseBusy, "too many calls at the same time")
		return nil, false
	}
	ReleaseHandshakeSlot(conn)
	return rpc, true
}

// serve serves the RPC on a connection, and closes it.
func (s *rpcServer) serve(ctx context.Context, conn *quic.Conn) {
	rpc, ok := s.admit(conn)
	if !ok {
		return
	}
	defer s.release(rpc.Caller)
	if s.handle == nil {
		closeConn(conn, CloseBusy, "this replica serves no calls")
		return
	}
	defer closeWhenDone(ctx, conn)()
	if err := s.respond(ctx, conn, rpc); err != nil {
		closeConnFor(conn, err)
		return
	}
	select { // closing the connection would discard the response
	case <-conn.Context().Done():
	case <-time.After(rpcTimeout):
		closeConn(conn, CloseTimeout, "the call has ended")
	}
}

func (s *rpcServer) respond(ctx context.Context, conn *quic.Conn, rpc *IncomingRPC) (err error) {
	deadline := time.Now().Add(rpcTimeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if rpc.stream, err = conn.AcceptStream(ctx); err != nil {
		return err
	}
	if err := rpc.stream.SetDeadline(deadline); err != nil {
		return err
	}
	response := s.handle(rpc)
	rpc.stream.CancelRead(0)
	if _, err := rpc.stream.Write(response); err != nil {
		return err
	}
	return rpc.stream.Close()
}

// acquire counts an RPC if there is room.
func (s *rpcServer) acquire(name identity.Name) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.openCount == rpcsMax || s.openByName[name] == rpcsPerNameMax {
		return false
	}
	s.openCount++
	s.openByName[name]++
	return true
}

func (s *rpcServer) release(name identity.Name) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.openCount--
	s.openByName[name]--
	if s.openByName[name] == 0 {
		delete(s.openByName, name)
	}
}

// RPCResponse is the response to an RPC.
type RPCResponse struct {
	Body        []byte
	Certificate *x509.Certificate // of the replica that has responded; TLS has verified it
}

// SendRPC sends a request to the replica at an address, from the port of this host, and returns the response.
func (h *Host) SendRPC(ctx context.Context, addr string, request io.Reader) (*RPCResponse, error) {
	return sendRPC(ctx, newDialer(h.quic, h.config.Conn, h.config.Credential.ClientConfig()), addr, request)
}

// SendRPC sends a request to the replica at an address, from a new socket, and returns the response. config is the TLS
// configuration of a client or replica.
func SendRPC(ctx context.Context, config *tls.Config, addr string, request io.Reader) (*RPCResponse, error) {
	return sendRPC(ctx, &dial.Dialer{TLS: config, QUIC: dialConfig(), Listen: dial.ListenUDP}, addr, request)
}

func sendRPC(ctx context.Context, d *dial.Dialer, addr string, request io.Reader) (*RPCResponse, error) {
	addrs, err := dial.Lookup(ctx, addr)
	if err != nil {
		return nil, err
	}
	d.TLS, d.Timeout = d.TLS.Clone(), RPCDialTimeout
	d.TLS.NextProtos = []string{identity.RPCProtocol}
	conn, err := d.Dial(ctx, addrs...)
	if err != nil {
		return nil, err
	}
	var sending sync.WaitGroup
	defer sending.Wait()
	hangUp := func() { closeConn(conn, CloseIdle, "the call has ended") }
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	stream, err := conn.OpenStreamSync(ctx)
	if err != nil {
		return nil, rpcError(ctx, conn, err)
	}
	sending.Go(func() {
		// The replica may respond before it has read everything. It notices by itself if the request is incomplete.
		_, _ = io.Copy(stream, request)
		_ = stream.Close()
	})
	response, err := io.ReadAll(io.LimitReader(stream, rpcResponseBytesMax))
	if err != nil {
		return nil, rpcError(ctx, conn, err)
	}
	return &RPCResponse{Body: response, Certificate: conn.ConnectionState().TLS.PeerCertificates[0]}, nil
}

// rpcError names the address and the cause for which an RPC has failed after its handshake.
func rpcError(ctx context.Context, conn *quic.Conn, err error) error {
	if ctx.Err() != nil {
		err = dial.ErrNoResponse
	}
	return fmt.Errorf("%s: %w", conn.RemoteAddr(), translateError(err))
}
