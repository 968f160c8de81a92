package gateway_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

// stall keeps the gateway's side of a connection from ending until resume is called or the test ends.
func (f *fixture) stall(c *rawClient) (resume func()) {
	synctest.Wait()
	ctx, resume := context.WithCancel(f.t.Context())
	f.serverSocket.stalls.Store(c.conn.LocalAddr().String(), ctx.Done())
	return resume
}

// A response stops counting when we begin to close its connection, whose end the client can delay.
func TestClosingConnectionKeepsNoResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, gateway.Config{Status: func(string) []byte { return make([]byte, 2<<20) }})
		r.delay.Store(int64(70 * ms))
		c := r.handshake()
		c.sendRequest(wire.ClientRequest{ID: 1, Kind: wire.RequestStatus})
		_, err := c.frameReader.Next() // this opens the congestion window
		require.NoError(t, err)
		c.sendRequest(wire.ClientRequest{ID: 2, Kind: wire.RequestStatus})
		time.Sleep(100 * ms)
		r.stall(c)
		require.Equal(t, 1, r.gateway.WriterCount())
		r.gateway.DisconnectUnauthorized(func(string, uint64) error { return errors.New("it was removed") })
		synctest.Wait()
		require.Zero(t, r.gateway.WriterCount(), "violation of boundedness")
	})
}

func TestClosingConnectionKeepsNoIncompleteRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, gateway.Config{Proposer: proposerFunc(echo), RequestBytesMax: 400 << 10}).asUser("greedy")
		stuck := r.handshake()
		stuck.send(append(wire.AppendFrameLength(nil, 280<<10), make([]byte, 40<<10)...))
		time.Sleep(100 * ms)
		resume := r.stall(stuck)
		stuck.send([]byte{0}) // quic-go waits for the socket to take its acknowledgement
		time.Sleep(100 * ms)
		r.gateway.DisconnectUnauthorized(func(string, uint64) error { return errors.New("its rights have changed") })
		same := r.handshake()
		same.sendRequest(wire.ClientRequest{ID: 1, Kind: wire.RequestCommand, Payload: make([]byte, 50<<10)})
		require.Equal(t, wire.CodeOK, same.readResponse().Code, "violation of boundedness: the request stays")
		resume()
		require.ErrorContains(t, <-r.serveErrs, "its rights have changed")
	})
}

func TestClosingConnectionKeepsNoRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, gateway.Config{Proposer: &manualProposer{}})
		c := r.handshake()
		for id := range uint64(1000) {
			c.sendRequest(command(id + 1))
		}
		time.Sleep(100 * ms)
		r.stall(c)
		r.gateway.DisconnectUnauthorized(func(string, uint64) error { return errors.New("it was removed") })
		time.Sleep(time.Second)
		require.Zero(t, r.gateway.OpenRequestsPeak(), "violation of boundedness: the empty map stays")
	})
}

func TestClosingAConnectionDelaysNoDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, gateway.Config{
			Proposer: &manualProposer{}, RequestTimeout: 100 * ms, Status: func(string) []byte { <-t.Context().Done(); return nil },
		})
		removed := r.asUser("removed").handshake()
		// Its reader would otherwise close the connection before the timer does.
		removed.sendRequest(wire.ClientRequest{ID: 1, Kind: wire.RequestStatus})
		time.Sleep(100 * ms)
		r.stall(removed)
		r.gateway.DisconnectUnauthorized(func(string, uint64) error { return errors.New("it was removed") })
		other := r.asUser("other").handshake()
		other.sendRequest(command(1))
		require.NoError(t, other.stream.SetReadDeadline(time.Now().Add(time.Second)))
		_, err := other.frameReader.Next()
		require.NoError(t, err, "violation of progress: the timer waits for a connection")
	})
}
