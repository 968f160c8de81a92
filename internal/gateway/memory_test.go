package gateway_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/hostile"
)

// Clients that have stopped reading cannot exceed the share of their user, and cost no other client its connection.
func TestModestClientSurvivesGreedyOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, resultBytes = 4 << 20, 700 << 10 // more than a receive window
		h := &manualProposer{}
		r := newFixture(t, gateway.Config{Proposer: h, UnsentBytesMax: limit}).asUser("greedy")
		ask := func(c *rawClient, resultBytes int) *rawClient {
			c.sendRequest(command(1))
			synctest.Wait()
			h.answerAll(wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: make([]byte, resultBytes)})
			return c
		}
		var frozen []*rawClient
		for range 2 * limit / resultBytes {
			frozen = append(frozen, ask(r.handshake(), resultBytes))
		}
		ask(r.handshake(), 20<<10).wantResponse(1, wire.CodeOK, wire.OutcomeApplied, false)
		ask(r.asUser("modest").handshake(), resultBytes).wantResponse(1, wire.CodeOK, wire.OutcomeApplied, false)

		last := frozen[len(frozen)-1]
		refusal := last.readResponse()
		require.Equal(t, wire.CodeOverloaded, refusal.Code, "violation of boundedness: every result has room")
		require.True(t, refusal.Outcome == wire.OutcomeUnknown && refusal.Retryable)
		used := 0
		for _, c := range frozen[:len(frozen)-1] {
			used += len(c.readResponse().Result)
		}
		require.Less(t, used, limit, "violation of boundedness: the results exceed the limit")
		ask(last, resultBytes).wantResponse(1, wire.CodeOK, wire.OutcomeApplied, false)
		require.Empty(t, r.serveErrs, "violation of progress: a client was disconnected")
	})
}

// The responses to overdue requests can exceed the limit for all clients in the tick in which the write timeout of
// their connection ends. The connection must still end, and the timer go on.
func TestUnreadAnswersExceedTheLimitAtTheWriteTimeout(t *testing.T) {
	const writeTimeout, resultBytes, resultPagesBytes = time.Second, 900 << 10, 904 << 10
	for timeout := writeTimeout - 50*time.Millisecond; timeout <= writeTimeout; timeout += 5 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, gateway.Config{
				WriteTimeout: writeTimeout, UnsentBytesMax: 2*resultPagesBytes + 1<<10,
				Proposer: proposerFunc(func(q gateway.Request, done func(wire.ClientResponse)) {
					if q.Kind == wire.RequestRead {
						done(wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: make([]byte, resultBytes)})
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

// TestReadsOfSlowClientsAreRejected checks that Request.ClientNotReading, on which the proposer rejects reads, is true
// while the client has many unread bytes, and false once it has read them.
func TestReadsOfSlowClientsAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests []gateway.Request
		r := newFixture(t, gateway.Config{OutboxBytesMax: 1 << 20, Proposer: proposerFunc(func(q gateway.Request, done func(wire.ClientResponse)) {
			requests = append(requests, q)
			if len(requests) == 1 {
				return // the first request stays open
			}
			done(wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: make([]byte, 900<<10)})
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
		r := newFixture(t, gateway.Config{Proposer: proposerFunc(func(_ gateway.Request, done func(wire.ClientResponse)) {
			done(wire.ClientResponse{Code: wire.CodeInvalid, Detail: strings.Repeat("x", textBytes)})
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
