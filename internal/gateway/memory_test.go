package gateway_test

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go/qlog"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/hostile"
)

// TestUnreadAnswersHaveAGlobalLimit checks that the clients with the most unread responses are disconnected if the
// limit for all clients together is exceeded.
func TestUnreadAnswersHaveAGlobalLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &manualProposer{}
		r := newFixture(t, gateway.Config{Proposer: h, OutboxBytesMax: 8 << 20, UnsentBytesMax: 4 << 20})
		reader := r.handshake()
		for range 4 {
			p := r.handshake()
			for id := range uint64(100) {
				p.sendRequest(command(id + 1))
			}
		}
		synctest.Wait()
		// The 400 responses of 20 KiB are about twice UnsentBytesMax, so two of the four clients must be disconnected.
		h.answerAll(gateway.Answer{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: make([]byte, 20<<10)})
		for range 2 {
			if err := <-r.serveErrs; err == nil || !strings.Contains(err.Error(), "more than any other client") {
				t.Errorf("violation of boundedness: Serve: %v", err)
			}
		}
		reader.sendRequest(command(1))
		synctest.Wait()
		h.answerAll(okAnswer)
		reader.wantResponse(1, wire.CodeOK, wire.OutcomeApplied, false)
	})
}

// The responses to overdue requests can exceed the limit for all clients in the tick in which the write timeout of
// their connection ends. The gateway must not keep choosing this connection, which would stop the event loop.
func TestUnreadAnswersExceedTheLimitAtTheWriteTimeout(t *testing.T) {
	const writeTimeout, resultBytes, resultPagesBytes = time.Second, 900 << 10, 904 << 10
	for timeout := writeTimeout - 50*time.Millisecond; timeout <= writeTimeout; timeout += 5 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, gateway.Config{
				WriteTimeout: writeTimeout, UnsentBytesMax: 2*resultPagesBytes + 1<<10,
				Proposer: proposerFunc(func(q gateway.Request, done func(gateway.Answer)) {
					if q.Kind == wire.RequestRead {
						done(gateway.Answer{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: make([]byte, resultBytes)})
					}
				}),
			})
			requests := make([]wire.ClientRequest, 30)
			for i := range requests {
				requests[i] = command(uint64(i + 2))
				requests[i].TimeoutMicros = uint64(timeout.Microseconds())
			}
			read := wire.ClientRequest{ID: 1, Kind: wire.RequestRead, Consistency: wire.Stale, Payload: []byte{0}}
			r.handshake().sendRequest(append(requests, read)...)
			time.Sleep(writeTimeout / 2)
			r.handshake().sendRequest(read) // so that the first connection stays below its own limit
			require.ErrorContains(t, <-r.serveErrs, "the client has not read")
		})
	}
}

// Connections share a pool of buffers.
func TestBlockedWriteKeepsItsBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const responses, resultBytes = 100, 20 << 10 // more than a receive window
		r := newFixture(t, gateway.Config{Proposer: proposerFunc(func(q gateway.Request, done func(gateway.Answer)) {
			done(gateway.Answer{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: bytes.Repeat(q.Payload, resultBytes)})
		})})
		slow, fast := r.handshake(), r.handshake()
		for id := range byte(responses) {
			slow.sendRequest(wire.ClientRequest{ID: 1 + uint64(id), Kind: wire.RequestCommand, Payload: []byte{id}})
			time.Sleep(200 * ms) // each response has its own buffer, until one does not fit into the window
			fast.sendRequest(wire.ClientRequest{ID: 1, Kind: wire.RequestCommand, Payload: []byte{responses}})
			fast.readResponse()
		}
		for id := range byte(responses) {
			got := bytes.Count(slow.readResponse().Result, []byte{id})
			require.Equal(t, resultBytes, got, "violation of integrity: the buffer was used again")
		}
	})
}

// TestReadsOfSlowClientsAreRejected checks that Request.ClientNotReading, on which the proposer rejects reads, is true
// while the client has many unread bytes, and false once it has read them.
func TestReadsOfSlowClientsAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests []gateway.Request
		r := newFixture(t, gateway.Config{OutboxBytesMax: 1 << 20, Proposer: proposerFunc(func(q gateway.Request, done func(gateway.Answer)) {
			if requests = append(requests, q); len(requests) == 1 {
				return // the first request stays open
			}
			done(gateway.Answer{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: make([]byte, 900<<10)})
		})})
		p := r.handshake()
		p.sendRequest(command(1), command(2))
		synctest.Wait()
		if !requests[0].ClientNotReading() {
			t.Error("violation of boundedness: the client still counts as a reader")
		}
		p.readResponse()
		synctest.Wait()
		if requests[0].ClientNotReading() {
			t.Error("the client has read everything, but does not count as a reader")
		}
	})
}

// TestRequestsAreLimitedByTheirBytes checks that the size of unanswered requests is limited.
func TestRequestsAreLimitedByTheirBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &manualProposer{}
		r := newFixture(t, gateway.Config{Proposer: h, RequestBytesMax: 1 << 20})
		p := r.handshake()
		long := wire.ClientRequest{Kind: wire.RequestCommand, Payload: make([]byte, 300<<10)}
		for range 2 {
			for long.ID = 1; long.ID <= 4; long.ID++ {
				p.sendRequest(long)
			}
			p.wantResponse(4, wire.CodeOverloaded, wire.OutcomeNotApplied, true)
			h.answerAll(okAnswer)
			for id := range uint64(3) {
				p.wantResponse(id+1, wire.CodeOK, wire.OutcomeApplied, false)
			}
		}
	})
}

// TestUnreadErrorsKeepOnlyWhatIsSent checks that the truncated text of an error does not keep the rest in memory.
func TestUnreadErrorsKeepOnlyWhatIsSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const requests, textBytes = 2000, 32 << 10
		r := newFixture(t, gateway.Config{Proposer: proposerFunc(func(_ gateway.Request, done func(gateway.Answer)) {
			done(gateway.Answer{Code: wire.CodeInvalid, Detail: strings.Repeat("x", textBytes)})
		})})
		p := r.handshake()
		before := hostile.LiveHeapBytes()
		for id := range uint64(requests) {
			p.sendRequest(command(id + 1))
		}
		synctest.Wait()
		if grown := hostile.LiveHeapBytes() - before; grown > requests*textBytes/4 {
			t.Errorf("violation of boundedness: %d unread errors hold %d bytes", requests, grown)
		}
	})
}

// TestShortFramesAreShared checks that a user cannot fill its receive windows with frames of one byte, and that frames
// stop counting when they are read or their connection ends.
func TestShortFramesAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pings = 100 // about 1,000 frames, or 300 KiB
		blocked := make(chan struct{})
		r := newFixture(t, gateway.Config{QUICFrameBytesMax: 1 << 20, Status: func() []byte { <-blocked; return nil }})
		sendBytewise := func(p *rawClient, count int) error {
			for id := range uint64(count) {
				for _, b := range clientproto.AppendFrame(nil, func(b []byte) []byte {
					return wire.AppendClientRequest(b, &wire.ClientRequest{ID: 2 + id, Kind: wire.RequestPing})
				}) {
					if _, err := p.stream.Write([]byte{b}); err != nil {
						return err
					}
					time.Sleep(ms)
				}
			}
			return nil
		}
		modest := r.asUser("modest").handshake()
		require.NoError(t, sendBytewise(modest, 10*pings), "frames count although they were read")
		for range 2 {
			greedy := r.asUser("greedy").handshake()
			greedy.sendRequest(wire.ClientRequest{ID: 1, Kind: wire.RequestStatus}) // blocks the reader
			require.NoError(t, sendBytewise(greedy, pings), "the frames of the previous connection still count")
			require.ErrorContains(t, sendBytewise(greedy, 10*pings), "small unread packets", "violation of boundedness")
			require.NoError(t, sendBytewise(modest, pings))
			blocked <- struct{}{}
			<-r.serveErrs
		}
		greedy := r.asUser("greedy").handshake()
		greedy.sendRequest(wire.ClientRequest{ID: 1, Kind: wire.RequestStatus})
		modest.sendRequest(wire.ClientRequest{ID: 1, Kind: wire.RequestStatus})
		require.NoError(t, sendBytewise(greedy, 5*pings/2))
		require.NoError(t, sendBytewise(modest, 3*pings/2), "the user with less is disconnected")
		require.Error(t, greedy.conn.Context().Err())
		close(blocked)
	})
}

// A distant client gets a large congestion window. It must neither fill the memory with it, nor be disconnected.
func TestResponsesWaitForAcknowledgements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, responses = 1 << 20, 8
		r := newFixture(t, gateway.Config{
			QUICFrameBytesMax: limit, Status: func() []byte { return make([]byte, limit) },
		})
		r.delay.Store(int64(70 * ms))
		c := r.handshake()
		for id := range uint64(responses) {
			c.sendRequest(wire.ClientRequest{ID: 1 + id, Kind: wire.RequestStatus})
		}
		for range responses {
			began := time.Now()
			_, err := c.frameReader.Next()
			require.NoError(t, err, "violation of progress: the client is disconnected")
			roundTrips := int(time.Since(began) / (70 * ms))
			require.GreaterOrEqual(t, roundTrips, 4, "violation of boundedness: too much is in flight")
			require.LessOrEqual(t, roundTrips, 16, "violation of progress: too little is in flight")
		}
	})
}

// Retransmissions pack many short frames, in both directions. They must neither look like a flood, nor count forever.
func TestLossDoesNotDisconnectAClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pings = 10_000
		r := newFixture(t, gateway.Config{QUICFrameBytesMax: 1 << 20})
		r.delay.Store(int64(70 * ms))
		c := r.handshake()
		go func() {
			for id := range uint64(pings) {
				if id%2000 == 500 {
					r.router.lossPercent.Store(100)
					time.AfterFunc(500*ms, func() { r.router.lossPercent.Store(3) })
				}
				c.sendRequest(wire.ClientRequest{ID: 1 + id, Kind: wire.RequestPing})
				time.Sleep(ms / 2)
			}
		}()
		for range pings {
			c.readResponse()
		}
		for began := time.Now(); time.Since(began) < 20*time.Minute; time.Sleep(time.Second) { // no packet is overdue
			c.sendRequest(wire.ClientRequest{ID: 1, Kind: wire.RequestPing})
			c.readResponse()
		}
	})
}

// Rule U24.
func TestConnMemoryIsLimited(t *testing.T) {
	const limit = 3 << 20 // with the largest request, there is room for two connections
	holders := map[string]func(*fixture, *rawClient){
		"an incomplete request": func(_ *fixture, c *rawClient) {
			c.send(append(wire.AppendFrameLength(nil, 3<<20), make([]byte, 40<<10)...))
		},
		"an unread response": func(_ *fixture, c *rawClient) {
			c.sendRequest(wire.ClientRequest{ID: 1, Kind: wire.RequestStatus})
		},
		"short frames": func(r *fixture, c *rawClient) { <-r.receive(c, 384, &qlog.StreamFrame{Offset: 1000, Length: 1}) },
	}
	for name, hold := range holders {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newFixture(t, gateway.Config{
					Status:  func() []byte { return make([]byte, 3<<20) },
					IsAdmin: func(user string) bool { return user == "admin" },
				})
				connect := func(user string, count int) (conns []*rawClient) {
					for range count {
						conns = append(conns, r.asUser(user).handshake())
						hold(r, conns[len(conns)-1])
					}
					return conns
				}
				greedy := connect("greedy", 4)
				spared := slices.Concat(connect("modest", 2), connect("admin", 4), []*rawClient{r.asUser("greedy").handshake()})
				time.Sleep(time.Second)
				r.gateway.LimitConnMemory(limit)
				time.Sleep(time.Second)
				require.Equal(t, 2, countOpen(greedy), "violation of boundedness: connections with %s", name)
				require.Equal(t, len(spared), countOpen(spared), "violation of progress: other connections are closed")
			})
		})
	}
}

func countOpen(conns []*rawClient) (count int) {
	for _, c := range conns {
		if c.conn.Context().Err() == nil {
			count++
		}
	}
	return count
}

// Rule U24. Whatever the estimates miss, the limit falls until only a few connections are left.
func TestFullHeapLimitsIdleConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const kept = 16 + 32 // the least limit, and as much as the largest request
		r := newFixture(t, gateway.Config{IsAdmin: func(user string) bool { return user == "admin" }})
		var greedy, admin []*rawClient
		for range kept + 2 {
			greedy, admin = append(greedy, r.asUser("greedy").handshake()), append(admin, r.asUser("admin").handshake())
		}
		r.gateway.LimitConnMemory(-1)
		time.Sleep(time.Second)
		require.Equal(t, kept, countOpen(greedy), "violation of boundedness: idle connections")
		require.Equal(t, len(admin), countOpen(admin))
		r.asUser("greedy").wantNoMemory()
		r.asUser("admin").handshake()
		r.asUser("other").handshake()

		r.gateway.LimitConnMemory(1 << 30)
		r.asUser("greedy").handshake()
	})
}

func (f *fixture) wantNoMemory() {
	conn, err := f.dial()
	if err == nil {
		time.Sleep(100 * ms)
		err = context.Cause(conn.Context())
	}
	require.ErrorContains(f.t, err, "short of memory", "violation of boundedness: a new connection is admitted")
}

// Rule U24.
func TestAdmittedConnectionsLeaveRoomForALargeRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count, requestBytes = 30, 3 << 20
		r := newFixture(t, gateway.Config{}).asUser("modest")
		r.gateway.LimitConnMemory(count * gateway.ConnBytes)
		var conns []*rawClient
		for range count {
			conns = append(conns, r.handshake())
		}
		r.wantNoMemory()
		conns[0].send(append(wire.AppendFrameLength(nil, requestBytes), make([]byte, 40<<10)...))
		time.Sleep(100 * ms)
		r.gateway.LimitConnMemory(count*gateway.ConnBytes - requestBytes/2) // the request is part of the heap
		time.Sleep(time.Second)
		require.Equal(t, count, countOpen(conns), "violation of progress: the busy connection is closed")
	})
}

// Rule U24.
func TestEvictedConnectionsCountForTheMemoryOfTheirUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, frameBytes = 16 << 20, 8 << 10
		r := newFixture(t, gateway.Config{}).asUser("greedy")
		ending, large, growing, idle := r.handshake(), r.handshake(), r.handshake(), r.handshake()
		resume := r.stall(ending)
		<-r.receive(ending, limit/frameBytes+1, &qlog.StreamFrame{Offset: 1000, Length: 1})
		<-r.receive(large, limit/4*3/frameBytes, &qlog.StreamFrame{Offset: 1000, Length: 1})
		for _, open := range []int{1, 0} {
			r.gateway.LimitConnMemory(limit)
			time.Sleep(time.Second)
			require.Equal(t, open, countOpen([]*rawClient{large}), "violation of boundedness: an evicted connection is free")
			r.wantNoMemory()
		}
		r.receive(growing, 200, &qlog.StreamFrame{Offset: 1000, Length: 1})
		time.Sleep(100 * ms)
		require.Equal(t, 1, countOpen([]*rawClient{growing, idle}), "violation of boundedness: another connection grows")
		require.NoError(t, idle.conn.Context().Err())
		resume()
		time.Sleep(time.Second)
		r.handshake()
	})
}

// Rule U24.
func TestConnectionThatIsClosedForItsFramesCountsAsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, gateway.Config{QUICFrameBytesMax: 100 << 10}).asUser("greedy")
		c := r.handshake()
		defer r.stall(c)()
		<-r.receive(c, 1000, &qlog.StreamFrame{Offset: 1000, Length: 1})
		r.gateway.LimitConnMemory(4 << 20)
		time.Sleep(100 * ms)
		r.wantNoMemory()
	})
}

// Rule U24.
func TestFreedMemoryOfAnEvictedConnectionDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count = 60
		r := newFixture(t, gateway.Config{}).asUser("modest")
		var idle []*rawClient
		for range count {
			idle = append(idle, r.handshake())
		}
		large := r.handshake()
		large.send(append(wire.AppendFrameLength(nil, 4<<20), make([]byte, 40<<10)...))
		time.Sleep(100 * ms)
		resume := r.stall(large)
		for range 2 {
			r.gateway.LimitConnMemory(count/2*gateway.ConnBytes + 1<<20)
			time.Sleep(100 * ms)
		}
		require.Equal(t, count, countOpen(idle), "violation of progress: idle connections pay for a freed request")
		resume()
		require.ErrorContains(t, <-r.serveErrs, "short of memory")
	})
}

// Rule U24.
func TestEvictedIdleConnectionsDoNotCloseTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, gateway.Config{}).asUser("modest")
		const limit, keptCount = 6 << 20, 64 // with the largest request
		var kept []*rawClient
		for range keptCount - 8 { // frames take some of the room
			kept = append(kept, r.handshake())
		}
		for range 52 {
			c := r.handshake()
			defer r.stall(c)()
			<-r.receive(c, 1, &qlog.StreamFrame{Offset: 1000, Length: 1})
		}
		r.gateway.LimitConnMemory(limit)
		time.Sleep(100 * ms)
		r.receive(kept[0], 200, &qlog.StreamFrame{Offset: 1000, Length: 1})
		time.Sleep(100 * ms)
		require.Equal(t, len(kept), countOpen(kept), "violation of progress: a kept connection cannot receive")
		r.gateway.LimitConnMemory(limit) // the one with the frames is now the largest
		time.Sleep(100 * ms)
		require.Equal(t, len(kept)-1, countOpen(kept[1:]), "violation of progress: idle ones cause further evictions")
	})
}

// Rule U24.
func TestConnectionThatEndsDuringAMeasurementDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var measuring atomic.Bool
		ended := make(chan struct{})
		r := newFixture(t, gateway.Config{IsAdmin: func(string) bool {
			if measuring.Swap(false) {
				<-ended
			}
			return false
		}}).asUser("greedy")
		c := r.handshake()
		resume := r.stall(c)
		<-r.receive(c, 1000, &qlog.StreamFrame{Offset: 1000, Length: 1})
		<-r.receive(c, 100, &qlog.PathChallengeFrame{})
		measuring.Store(true)
		r.gateway.LimitConnMemory(4 << 20)
		synctest.Wait()
		resume()
		<-r.serveErrs
		close(ended)
		synctest.Wait()
		next := r.connect()
		time.Sleep(time.Second)
		require.NoError(t, next.conn.Context().Err(), "violation of progress: the user stays locked out")
	})
}

// Rule U23.
func TestDefragmentClosesConnectionsWithManyOldFrames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blocked := make(chan struct{})
		defer close(blocked)
		r := newFixture(t, gateway.Config{
			QUICFrameBytesMax: 1 << 20, // 32 old frames
			Status:            func() []byte { <-blocked; return nil },
			IsAdmin:           func(user string) bool { return user == "admin" },
		})
		leaveUnread := func(user string, frames uint64) *rawClient {
			c := r.asUser(user).handshake()
			for id := range 1 + frames { // the first one blocks the reader
				c.sendRequest(wire.ClientRequest{ID: 1 + id, Kind: wire.RequestStatus})
				time.Sleep(10 * ms)
			}
			return c
		}
		largest := leaveUnread("greedy", 25)
		kept := []*rawClient{leaveUnread("greedy", 15), leaveUnread("modest", 25), leaveUnread("admin", 100)}
		for _, isClosed := range []bool{false, true} {
			r.gateway.Defragment()
			time.Sleep(time.Second)
			require.Equal(t, isClosed, largest.conn.Context().Err() != nil, "violation of boundedness: old frames")
		}
		for _, c := range kept {
			require.NoError(t, c.conn.Context().Err())
		}
	})
}
