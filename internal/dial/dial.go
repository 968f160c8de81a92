// Package dial resolves the addresses of replicas, and opens QUIC connections to them. Replicas, clients and commands
// all use it.
package dial

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/clientproto"
)

const (
	// nextAddrDelay is the head start of an address over the next one of its name, as in RFC 8305.
	nextAddrDelay = 250 * time.Millisecond
	// newPortDelay is the head start of Dialer.Transport over a new socket.
	newPortDelay = time.Second
)

// Dialer opens connections. It is safe for concurrent use.
//
// A load balancer or a NAT may send the packets of one source port to a dead machine for as long as they keep coming.
// So each connection has a new socket, unless it must come from a known port and that port works.
type Dialer struct {
	TLS     *tls.Config
	QUIC    *quic.Config
	Timeout time.Duration // for the handshakes with one address; it does not include the lookup

	Transport   *quic.Transport                // if set, it is preferred to a new socket
	Listen      func() (net.PacketConn, error) // opens a new socket; if it is nil, only Transport is used
	OpenSockets *sync.WaitGroup                // if set, it counts the new sockets, which end with their connections
}

// ListenUDP opens a socket on a free port of all addresses.
func ListenUDP() (net.PacketConn, error) { return net.ListenUDP("udp", nil) }

// Dial connects to the first of the addresses that accepts the connection. They are usually the result of Lookup. The
// error names each address with the cause of its failure, as Explain describes it.
func (d *Dialer) Dial(ctx context.Context, addrs ...*net.UDPAddr) (*quic.Conn, error) {
	attempts := make([]attempt, len(addrs))
	for i, addr := range addrs {
		attempts[i] = func(ctx context.Context) (*quic.Conn, error) {
			conn, err := d.dialAddr(ctx, addr)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", addr, Explain(err))
			}
			return conn, nil
		}
	}
	conn, errs := race(ctx, nextAddrDelay, attempts...)
	if conn != nil {
		return conn, nil
	}
	err := errs[0]
	for _, next := range errs[1:] {
		err = fmt.Errorf("%w; %w", err, next)
	}
	return nil, err
}

func (d *Dialer) dialAddr(ctx context.Context, addr *net.UDPAddr) (*quic.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, d.Timeout, ErrNoResponse)
	defer cancel()
	switch {
	case d.Transport == nil:
		return d.dialFromNewPort(ctx, addr)
	case d.Listen == nil:
		return d.Transport.Dial(ctx, addr, d.TLS, d.QUIC)
	}
	conn, errs := race(ctx, newPortDelay,
		func(ctx context.Context) (*quic.Conn, error) {
			conn, err := d.Transport.Dial(ctx, addr, d.TLS, d.QUIC)
			if err != nil {
				cancel() // the replica has refused, or the time is up
			}
			return conn, err
		},
		func(ctx context.Context) (*quic.Conn, error) { return d.dialNewPortThenShared(ctx, addr) })
	if conn != nil {
		return conn, nil
	}
	return nil, errs[0]
}

// dialNewPortThenShared connects from a new port. It then gives Transport another try, because the replica may just
// have come up.
func (d *Dialer) dialNewPortThenShared(ctx context.Context, addr *net.UDPAddr) (*quic.Conn, error) {
	spare, err := d.dialFromNewPort(ctx, addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, newPortDelay)
	defer cancel()
	conn, err := d.Transport.Dial(ctx, addr, d.TLS, d.QUIC)
	if err != nil {
		return spare, nil
	}
	closeUnusedConn(spare)
	return conn, nil
}

func (d *Dialer) dialFromNewPort(ctx context.Context, addr *net.UDPAddr) (*quic.Conn, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	socket, err := d.Listen()
	if err != nil {
		return nil, fmt.Errorf("open a socket: %w", err)
	}
	t := &quic.Transport{Conn: socket}
	closeSocket := func() { _ = errors.Join(t.Close(), socket.Close()) } // nothing is left to send
	conn, err := t.Dial(ctx, addr, d.TLS, d.QUIC)
	if err != nil {
		closeSocket()
		return nil, err
	}
	if d.OpenSockets == nil {
		context.AfterFunc(conn.Context(), closeSocket)
	} else {
		d.OpenSockets.Go(func() {
			<-conn.Context().Done()
			closeSocket()
		})
	}
	return conn, nil
}

type attempt func(context.Context) (*quic.Conn, error)

// race starts each attempt when the previous one has failed or had its head start. It returns the first connection, or
// else the error of each attempt.
func race(ctx context.Context, headStart time.Duration, attempts ...attempt) (winner *quic.Conn, errs []error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	errs = make([]error, len(attempts))
	var mu sync.Mutex
	var running sync.WaitGroup
	for i, try := range attempts {
		ended := make(chan struct{})
		running.Go(func() {
			defer close(ended)
			conn, err := try(ctx)
			mu.Lock()
			defer mu.Unlock()
			errs[i] = err
			switch {
			case err != nil:
			case winner != nil:
				closeUnusedConn(conn)
			default:
				winner = conn
				cancel()
			}
		})
		select {
		case <-ended:
		case <-time.After(headStart):
		}
		mu.Lock()
		won := winner != nil
		mu.Unlock()
		if won {
			break
		}
	}
	running.Wait()
	return winner, errs
}

func closeUnusedConn(conn *quic.Conn) {
	clientproto.Close(conn, clientproto.CloseDone, "another connection is used instead")
}
