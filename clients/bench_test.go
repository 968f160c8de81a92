package clients_test

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

// dialLoopback serves one replica on a real socket and returns a client.
func dialLoopback(t testing.TB, p gateway.Proposer, opts ...clients.Option) *clients.Client {
	t.Helper()
	packets, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	t.Cleanup(listen(t, packets, serverTLS, gateway.New(gateway.Config{Proposer: p, Cluster: clusterID, Replica: 1}), new(atomic.Int32)))
	opts = append([]clients.Option{clients.WithTLS(clientTLS), clients.WithoutSession()}, opts...)
	c, err := clients.Dial(context.Background(), []string{packets.LocalAddr().String()}, opts...)
	require.NoError(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// echoProposer responds to each request before Propose returns.
type echoProposer struct{}

func (echoProposer) Propose(request gateway.Request, done func(wire.ClientResponse)) {
	echo(request, done)
}

func TestOnARealSocket(t *testing.T) {
	c := dialLoopback(t, echoProposer{})
	for i := range 100 {
		payload := fmt.Appendf(nil, "command %d", i)
		reply, err := c.Raw().Do(t.Context(), payload)
		if err != nil || string(reply.Result) != string(payload) {
			t.Fatalf("%q, %v", reply.Result, err)
		}
	}
}

// BenchmarkEcho measures the client, the gateway and two QUIC stacks in one process, using loopback. The proposer does
// not do any work.
func BenchmarkEcho(b *testing.B) {
	for _, inFlight := range []int{1, 16, 128} {
		b.Run(fmt.Sprintf("inflight=%d", inFlight), func(b *testing.B) {
			c := dialLoopback(b, echoProposer{}, clients.WithInFlight(inFlight))
			payload := make([]byte, 100)
			var failed atomic.Int64
			slots := make(chan struct{}, inFlight)
			done := func(_ clients.Reply, err error) {
				if err != nil {
					failed.Add(1)
				}
				<-slots
			}
			b.ReportAllocs()
			for b.Loop() {
				slots <- struct{}{}
				c.Raw().Start(b.Context(), clients.Request{Payload: payload, Done: done})
			}
			for range inFlight {
				slots <- struct{}{}
			}
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "req/s")
			if n := failed.Load(); n > 0 {
				b.Errorf("%d requests failed", n)
			}
		})
	}
}
