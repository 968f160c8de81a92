package clients_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/big"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/testutils/simnet"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
)

const alpn = "epaxos-client/1"

// minMTULink only transmits packets of the size that IPv6 guarantees: 1,280 bytes including headers.
var minMTULink = simnet.LinkSettings{MTU: 1232}

var clusterID = [16]byte{1, 2, 3}

// serverTLS and clientTLS trust the same self-signed certificate.
var serverTLS, clientTLS = func() (*tls.Config, *tls.Config) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		panic(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), DNSNames: []string{"replica.test"},
		NotBefore: time.Unix(0, 0), NotAfter: time.Now().AddDate(100, 0, 0),
		IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		panic(err)
	}
	certificate, err := x509.ParseCertificate(der)
	if err != nil {
		panic(err)
	}
	pool := x509.NewCertPool()
	pool.AddCert(certificate)
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}},
		NextProtos:   []string{alpn},
	}, &tls.Config{
		RootCAs: pool, ServerName: "replica.test", NextProtos: []string{alpn},
	}
}()

// fakeProposer is a fake replica. The test can change its responses while it is running.
type fakeProposer struct {
	mu       sync.Mutex
	handler  func(gateway.Request, func(wire.ClientResponse))
	requests []gateway.Request
}

func (p *fakeProposer) Propose(request gateway.Request, done func(wire.ClientResponse)) {
	p.mu.Lock()
	p.requests = append(p.requests, request)
	answer := p.handler
	p.mu.Unlock()
	answer(request, done)
}

func (p *fakeProposer) setHandler(answer func(gateway.Request, func(wire.ClientResponse))) {
	p.mu.Lock()
	p.handler = answer
	p.mu.Unlock()
}

// requestCount returns the number of requests so far.
func (p *fakeProposer) requestCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.requests)
}

func echo(request gateway.Request, done func(wire.ClientResponse)) {
	done(wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, FastPath: true, Result: request.Payload})
}

func neverRespond(gateway.Request, func(wire.ClientResponse)) {}

func refuseWith(code wire.Code, outcome wire.Outcome, retry bool) func(gateway.Request, func(wire.ClientResponse)) {
	return func(_ gateway.Request, done func(wire.ClientResponse)) {
		done(wire.ClientResponse{Code: code, Outcome: outcome, Retryable: retry, Detail: "from the test"})
	}
}

// fakeCluster is a simulated network with one client and replicas at the given distances. It must run in a synctest
// bubble, so that all time is virtual.
type fakeCluster struct {
	t             *testing.T
	net           *simnet.Simnet
	mu            sync.Mutex
	rtt           map[string]time.Duration // round trips by the replica's address
	clientSockets []net.PacketConn         // sockets for further clients; all must exist before the network starts
	replicas      map[epaxos.ReplicaID]*fakeReplica

	lineages  map[epaxos.ReplicaID]epaxos.LineageID
	endpoints []string // what clients dial; nil for the address of replica 1
}

type fakeReplica struct {
	status        atomic.Pointer[[]byte] // the status that it reports, if set
	cluster       *fakeCluster
	id            epaxos.ReplicaID
	address       *net.UDPAddr
	gateway       *gateway.Gateway
	proposer      *fakeProposer
	socket        *unpluggableConn
	tls           atomic.Pointer[tls.Config] // replaces serverTLS, if set
	openConnCount atomic.Int32
	stop          func()
}

func newFakeCluster(t *testing.T, rtts ...time.Duration) *fakeCluster {
	t.Helper()
	return newFakeClusterWithLineages(t, map[epaxos.ReplicaID]epaxos.LineageID{}, rtts...)
}

// newFakeClusterWithLineages creates a fake cluster with replicas that may be in different lineages of the cluster.
func newFakeClusterWithLineages(t *testing.T, lineages map[epaxos.ReplicaID]epaxos.LineageID, rtts ...time.Duration) *fakeCluster {
	t.Helper()
	w := &fakeCluster{
		lineages: lineages,
		t:        t, net: &simnet.Simnet{Router: &simnet.PerfectRouter{}},
		rtt: make(map[string]time.Duration), replicas: make(map[epaxos.ReplicaID]*fakeReplica),
	}
	for i, rtt := range rtts {
		w.addReplica(epaxos.ReplicaID(i+1), rtt)
	}
	for i := range 2 {
		w.clientSockets = append(w.clientSockets, w.net.NewEndpoint(
			&net.UDPAddr{IP: net.IPv4(10, 0, 1, byte(i)), Port: 9000},
			simnet.NodeBiDiLinkSettings{
				LatencyFunc: w.latency, Downlink: minMTULink, Uplink: minMTULink,
			}))
	}
	for _, r := range w.replicas {
		r.start()
	}
	t.Cleanup(func() {
		for _, r := range w.replicas {
			r.stop()
		}
		w.net.Close()
	})
	return w
}

func (fc *fakeCluster) addReplica(id epaxos.ReplicaID, rtt time.Duration) {
	r := &fakeReplica{
		cluster: fc, id: id, proposer: &fakeProposer{handler: echo},
		address: &net.UDPAddr{IP: net.IPv4(10, 0, 0, byte(id)), Port: 7000},
	}
	fc.rtt[r.address.String()] = rtt
	r.socket = &unpluggableConn{PacketConn: fc.net.NewEndpoint(r.address, simnet.NodeBiDiLinkSettings{})}
	fc.replicas[id] = r
}

// latency delays the packets to the client by the whole round trip time.
func (fc *fakeCluster) latency(p simnet.Packet) time.Duration {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	return fc.rtt[p.From.String()]
}

func (fc *fakeCluster) setRTT(id epaxos.ReplicaID, rtt time.Duration) {
	fc.mu.Lock()
	fc.rtt[fc.replicas[id].address.String()] = rtt
	fc.mu.Unlock()
}

func (fc *fakeCluster) members() []wire.MemberInfo {
	var members []wire.MemberInfo
	for id := epaxos.ReplicaID(1); int(id) <= len(fc.replicas); id++ {
		members = append(members, wire.MemberInfo{
			Replica: id, Endpoint: fc.replicas[id].address.String(), Name: fmt.Sprintf("site%d", id),
		})
	}
	return members
}

// dial connects a client without a session to replica 1. The client is closed at the end of the test.
func (fc *fakeCluster) dial(opts ...clients.Option) *clients.Client {
	fc.t.Helper()
	c, err := fc.tryDial(opts...)
	require.NoError(fc.t, err)
	fc.t.Cleanup(func() { c.Close() })
	return c
}

func (fc *fakeCluster) tryDial(opts ...clients.Option) (*clients.Client, error) {
	open := func() (net.PacketConn, error) {
		socket := fc.clientSockets[0]
		fc.clientSockets = fc.clientSockets[1:]
		return socket, nil
	}
	opts = append([]clients.Option{
		clients.WithTLS(clientTLS), clients.WithPacketConn(open), clients.WithoutSession(),
	}, opts...)
	if fc.endpoints != nil {
		return clients.Dial(context.Background(), fc.endpoints, opts...)
	}
	return clients.Dial(context.Background(), []string{fc.replicas[1].address.String()}, opts...)
}

// start runs the replica's gateway until stop is called.
func (r *fakeReplica) start() {
	r.gateway = gateway.New(gateway.Config{
		Proposer: r.proposer, Cluster: clusterID, LineageID: r.cluster.lineages[r.id], Replica: r.id,
		Members: r.cluster.members(),
		Status: func(string) []byte {
			if status := r.status.Load(); status != nil {
				return *status
			}
			return fmt.Appendf(nil, `{"replica":%d}`, r.id)
		},
	})
	config := serverTLS.Clone()
	config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return r.tls.Load(), nil }
	r.stop = sync.OnceFunc(listen(r.cluster.t, r.socket, config, r.gateway, &r.openConnCount))
}

// listen serves client connections on a socket. Call the returned function to stop it gracefully.
func listen(t testing.TB, packets net.PacketConn, config *tls.Config, g *gateway.Gateway, openConns *atomic.Int32) func() {
	t.Helper()
	transport := &quic.Transport{Conn: packets}
	listener, err := transport.Listen(config, &quic.Config{
		InitialPacketSize: wire.InitialPacketBytes, MaxIdleTimeout: 5 * time.Second,
	})
	require.NoError(t, err)
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			conn, err := listener.Accept(context.Background())
			if err != nil {
				return
			}
			wg.Go(func() {
				openConns.Add(1)
				defer openConns.Add(-1)
				_ = g.Serve(conn)
			})
		}
	})
	return func() {
		listener.Close()
		g.Close()
		transport.Close()
		packets.Close()
		wg.Wait()
	}
}

// unpluggableConn is a network interface that can be unplugged. All packets are then lost.
type unpluggableConn struct {
	net.PacketConn
	mu        sync.Mutex
	unplugged bool
}

func (c *unpluggableConn) setPlugged(in bool) {
	c.mu.Lock()
	c.unplugged = !in
	c.mu.Unlock()
}

func (c *unpluggableConn) isUnplugged() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.unplugged
}

func (c *unpluggableConn) WriteTo(p []byte, to net.Addr) (int, error) {
	if c.isUnplugged() {
		return len(p), nil
	}
	return c.PacketConn.WriteTo(p, to)
}

func (c *unpluggableConn) ReadFrom(p []byte) (int, net.Addr, error) {
	for {
		n, from, err := c.PacketConn.ReadFrom(p)
		if err != nil || !c.isUnplugged() {
			return n, from, err
		}
	}
}

func (c *unpluggableConn) SetReadBuffer(int) error  { return nil }
func (c *unpluggableConn) SetWriteBuffer(int) error { return nil }

// currentReplica returns the replica that is currently being used for requests.
func currentReplica(c *clients.Client) epaxos.ReplicaID {
	for _, r := range c.Replicas() {
		if r.Current {
			return r.Replica
		}
	}
	return 0
}

func startWrite(ctx context.Context, c *clients.Client, payload []byte) *clients.Future {
	return c.Raw().Start(ctx, clients.Request{Payload: payload})
}

// seeds returns the seeds of a random test, as selected by -seed and -runs.
var seeds = longtest.SeedFlags()
