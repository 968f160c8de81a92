package gateway_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/framemeter"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/timeslice"
	"github.com/epaxos/epaxos/internal/wire"
)

// stall keeps the gateway's side of a connection from ending until resume is called or the test ends.
func (f *fixture) stall(c *rawClient) (resume func()) {
	synctest.Wait()
	ctx, resume := context.WithCancel(f.t.Context())
	f.serverSocket.stalls.Store(c.conn.LocalAddr().String(), ctx.Done())
	return resume
}

// receive shows the meter of a connection a packet with copies of a frame. The result is closed when quic-go could
// handle the next packet.
func (f *fixture) receive(c *rawClient, copies int, frame any) <-chan struct{} {
	conn, _ := f.serverConns.Load(c.conn.LocalAddr().String())
	handled := make(chan struct{})
	go func() {
		defer close(handled)
		framemeter.Of(conn.(*quic.Conn)).RecordEvent(qlog.PacketReceived{
			Header: qlog.PacketHeader{PacketType: qlog.PacketType1RTT},
			Frames: slices.Repeat([]qlog.Frame{{Frame: frame}}, copies),
		})
	}()
	return handled
}

func endsSoon(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-time.After(100 * ms):
		return false
	}
}

func TestEvictedConnectionsOfAUserEndOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, gateway.Config{})
		first, second, third := r.asUser("greedy").handshake(), r.handshake(), r.handshake()
		other := r.asUser("other").handshake()
		abuse := func(c *rawClient) <-chan struct{} { return r.receive(c, 100, &qlog.PathChallengeFrame{}) }
		resumeFirst := r.stall(first)
		r.stall(second)
		require.True(t, endsSoon(abuse(first)))
		require.True(t, endsSoon(abuse(first)), "violation of progress: a connection waits for itself")
		waiting := abuse(second)
		require.False(t, endsSoon(waiting), "violation of boundedness: two connections handle their last packets")
		require.True(t, endsSoon(abuse(other)), "violation of progress: a connection waits for another user")

		resumeFirst()
		require.True(t, endsSoon(waiting), "violation of progress: the slot is not released")
		waiting = abuse(third)
		require.False(t, endsSoon(waiting))
		go r.gateway.Close()
		require.True(t, endsSoon(waiting), "violation of progress: a connection waits during the shutdown")
	})
}

func TestFramesOfEvictedConnectionsCountUntilTheyEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, frameBytes = 1 << 20, 1536
		r := newFixture(t, gateway.Config{QUICFrameBytesMax: limit})
		first, second, third := r.asUser("greedy").handshake(), r.handshake(), r.handshake()
		modest := r.asUser("modest").handshake()
		survives := func(c *rawClient, bytes int) bool {
			handled := r.receive(c, bytes/frameBytes, &qlog.StreamFrame{Offset: 1000, Length: 200})
			return endsSoon(handled) && !endsSoon(c.conn.Context().Done())
		}
		resume := r.stall(first)
		require.True(t, survives(third, limit/8))
		survives(first, 2*limit)
		require.False(t, survives(second, limit/4), "violation of boundedness: an evicted connection does not count")
		require.True(t, survives(modest, limit*3/4), "violation of progress: another user is disconnected")
		require.True(t, survives(third, 0), "violation of progress: a connection that does not grow is closed")

		resume()
		<-r.serveErrs
		<-r.serveErrs
		require.True(t, survives(third, limit/16), "violation of progress: ended connections still count")
	})
}

// A response stops counting when we begin to close its connection, whose end the client can delay.
func TestClosingConnectionKeepsNoResponse(t *testing.T) {
	for waitsFor, frameBytesMax := range map[string]int{"QUIC": 0, "acknowledgements": 1 << 20} {
		t.Run(waitsFor, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newFixture(t, gateway.Config{
					QUICFrameBytesMax: frameBytesMax, Status: func() []byte { return make([]byte, 2<<20) },
				})
				r.delay.Store(int64(70 * ms))
				c := r.handshake()
				c.sendRequest(wire.ClientRequest{ID: 1, Kind: wire.RequestStatus})
				_, err := c.frameReader.Next() // this opens the congestion window
				require.NoError(t, err)
				c.sendRequest(wire.ClientRequest{ID: 2, Kind: wire.RequestStatus})
				time.Sleep(100 * ms)
				r.stall(c)
				require.Equal(t, 1, r.gateway.WriterCount())
				r.gateway.Disconnect(func(string, uint64) error { return errors.New("it was removed") })
				synctest.Wait()
				require.Zero(t, r.gateway.WriterCount(), "violation of boundedness")
			})
		})
	}
}

func TestEvictedConnectionKeepsNoIncompleteRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, gateway.Config{Proposer: proposerFunc(echo), RequestBytesMax: 400 << 10}).asUser("greedy")
		stuck, same := r.handshake(), r.handshake()
		stuck.send(append(wire.AppendFrameLength(nil, 280<<10), make([]byte, 40<<10)...))
		time.Sleep(100 * ms)
		resume := r.stall(stuck)
		stuck.send([]byte{0}) // quic-go waits for the socket to take its acknowledgement
		time.Sleep(100 * ms)
		<-r.receive(stuck, 100, &qlog.PathChallengeFrame{})
		same.sendRequest(wire.ClientRequest{ID: 1, Kind: wire.RequestCommand, Payload: make([]byte, 50<<10)})
		require.Equal(t, wire.CodeOK, same.readResponse().Code, "violation of boundedness: the request stays")
		resume()
		require.ErrorContains(t, <-r.serveErrs, "too many QUIC frames")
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
		r.gateway.Disconnect(func(string, uint64) error { return errors.New("it was removed") })
		time.Sleep(time.Second)
		require.Zero(t, r.gateway.OpenRequestsPeak(), "violation of boundedness: the empty map stays")
	})
}

func TestClosingAConnectionDelaysNoDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, gateway.Config{
			Proposer: &manualProposer{}, RequestTimeout: 100 * ms, Status: func() []byte { <-t.Context().Done(); return nil },
		})
		removed := r.asUser("removed").handshake()
		// Its reader would otherwise close the connection before the timer does.
		removed.sendRequest(wire.ClientRequest{ID: 1, Kind: wire.RequestStatus})
		time.Sleep(100 * ms)
		r.stall(removed)
		r.gateway.Disconnect(func(string, uint64) error { return errors.New("it was removed") })
		other := r.asUser("other").handshake()
		other.sendRequest(command(1))
		require.NoError(t, other.stream.SetReadDeadline(time.Now().Add(time.Second)))
		_, err := other.frameReader.Next()
		require.NoError(t, err, "violation of progress: the timer waits for a connection")
	})
}

func TestPacketsOfAUserArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sleep atomic.Int64
		r := newFixture(t, gateway.Config{Pace: func(user string, took time.Duration) time.Duration {
			if user != "greedy" || took != timeslice.Length {
				return 0
			}
			return time.Duration(sleep.Load())
		}})
		conn, _ := r.serverConns.Load(r.asUser("greedy").handshake().conn.LocalAddr().String())
		slice := framemeter.Of(conn.(*quic.Conn)).SetTimeSlice(nil)
		sleep.Store(int64(time.Second))
		began := time.Now()
		slice.Use(timeslice.Length)
		require.Equal(t, time.Second, time.Since(began), "violation of boundedness: packets pass the throttle")
	})
}

func TestEachUserHasATimeSlice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, gateway.Config{})
		connect := func(user string) *timeslice.Slice {
			conn, _ := r.serverConns.Load(r.asUser(user).handshake().conn.LocalAddr().String())
			return framemeter.Of(conn.(*quic.Conn)).SetTimeSlice(nil)
		}
		slice := connect("greedy")
		require.NotSame(t, slice, connect("other"), "violation of progress: strangers share a slice")
		require.Same(t, slice, connect("greedy"), "violation of boundedness: a second slice")
	})
}
