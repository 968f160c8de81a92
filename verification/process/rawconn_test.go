package process

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

// Replicas limit the rate of handshakes for each address, so the victim needs another address than the attacker.
var victimIP, attackerIP = net.IPv4(127, 0, 0, 2), net.IPv4(127, 0, 0, 3)

// namespaceVariable and the address of a replica name the environment variable with the path of its network namespace.
const namespaceVariable = "NAMESPACE_OF_"

// listenNear opens a socket that reaches a replica without the emulated network.
func listenNear(addr string, from net.IP) (socket *net.UDPConn, err error) {
	listen := func() (err error) {
		socket, err = net.ListenUDP("udp", &net.UDPAddr{IP: from})
		return err
	}
	if path := os.Getenv(namespaceVariable + addr); path != "" {
		err = inNamespace(path, listen)
	} else {
		err = listen()
	}
	return socket, err
}

// rawConn is a connection to one replica, without the limits, retries and failovers of package clients.
type rawConn struct {
	profile *profile.Profile
	addr    string
	socket  *net.UDPConn
	quic    *quic.Conn
	stream  *quic.Stream
	frames  *wire.FrameReader
	hello   wire.ServerHello
	lease   epaxos.SessionID // see openLease
	lastID  uint64

	watchToken []byte   // see pollWatch
	next       *rawConn // see readStateAtTwoReplicas
}

func dialRaw(p *profile.Profile, addr string, from net.IP) (*rawConn, error) {
	return dialFar(p, addr, from, 0)
}

// dialFar is like dialRaw, and adds rtt to the round trip.
func dialFar(p *profile.Profile, addr string, from net.IP, rtt time.Duration) (_ *rawConn, err error) {
	c := &rawConn{profile: p, addr: addr}
	remote, err := net.ResolveUDPAddr("udp", addr)
	if err != nil {
		return nil, err
	}
	if c.socket, err = listenNear(addr, from); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			c.close()
		}
	}()
	config := &quic.Config{KeepAlivePeriod: time.Second}
	if c.quic, err = quic.Dial(context.Background(), withDelay(c.socket, rtt), remote, p.TLS, config); err != nil {
		return nil, err
	}
	if c.stream, err = c.quic.OpenStream(); err != nil {
		return nil, err
	}
	hello := wire.ClientHello{FormatMin: wire.FormatMin, FormatMax: wire.Format}
	c.stream.Write(clientproto.AppendFrame(nil, func(b []byte) []byte { return wire.AppendClientHello(b, &hello) }))
	c.frames = wire.NewFrameReader(bufio.NewReader(c.stream), wire.ClientFrameMax)
	body, err := c.frames.Next()
	if err != nil {
		return nil, err
	}
	c.hello, err = wire.DecodeServerHello(body)
	return c, err
}

func (c *rawConn) close() {
	if c.quic != nil {
		c.quic.CloseWithError(0, "")
	}
	c.socket.Close()
}

// send sends requests with one write.
func (c *rawConn) send(requests ...wire.ClientRequest) error {
	var frames []byte
	for _, r := range requests {
		c.lastID++
		r.ID = c.lastID
		frames = clientproto.AppendFrame(frames, func(b []byte) []byte { return wire.AppendClientRequest(b, &r) })
	}
	_, err := c.stream.Write(frames)
	return err
}

// receive returns the next response, and skips hellos.
func (c *rawConn) receive() (wire.ClientResponse, error) {
	for {
		body, err := c.frames.Next()
		if err != nil {
			return wire.ClientResponse{}, err
		}
		if response, err := wire.DecodeClientResponse(body); err == nil {
			return response, nil
		}
	}
}

// call repeats a request until it is applied, or must not be repeated.
func (c *rawConn) call(r wire.ClientRequest) ([]byte, error) {
	for ; ; time.Sleep(probeInterval) {
		sendErr := c.send(r)
		switch response, err := c.receive(); {
		case sendErr != nil || err != nil:
			return nil, errors.Join(sendErr, err)
		case response.Code == wire.CodeOK:
			return response.Result, nil
		case !response.Retryable:
			return nil, fmt.Errorf("code %d: %s", response.Code, response.Detail)
		}
	}
}

func (c *rawConn) do(r wire.ClientRequest) error {
	_, err := c.call(r)
	return err
}

// openLease sets c.lease to a new lease.
func (c *rawConn) openLease() error {
	body, err := c.call(sessionOp(epaxos.SessionID{}, wire.SessionGrantLease, time.Hour))
	if err != nil {
		return err
	}
	result, err := wire.DecodeSessionResult(body)
	c.lease = result.ID
	return err
}

func get(key string) wire.Op { return wire.Op{Kind: wire.OpGet, Key: []byte(key)} }

// randomValue returns a value of the maximum size. It is random, so that it does not compress.
var randomValue = sync.OnceValue(func() []byte {
	value := make([]byte, wire.ValueMax)
	rand.Read(value)
	return value
})

func put(key string, bytes int) wire.Op {
	return wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: randomValue()[:bytes]}
}

func command(op wire.Op) wire.ClientRequest {
	return wire.ClientRequest{Kind: wire.RequestCommand, Payload: wire.AppendOp(nil, &op)}
}

func read(consistency wire.Consistency, op wire.Op) wire.ClientRequest {
	return wire.ClientRequest{Kind: wire.RequestRead, Consistency: consistency, Payload: wire.AppendOp(nil, &op)}
}

func sessionOp(id epaxos.SessionID, kind wire.SessionOpKind, ttl time.Duration) wire.ClientRequest {
	op := wire.SessionOp{Kind: kind, TTLMillis: uint64(ttl.Milliseconds())}
	return wire.ClientRequest{Kind: wire.RequestSession, Session: id, Payload: wire.AppendSessionOp(nil, &op)}
}
