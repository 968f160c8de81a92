package gateway_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

func TestSharesSurviveReconnects(t *testing.T) {
	for name, test := range map[string]struct {
		config  gateway.Config
		request wire.ClientRequest
	}{
		"requests":         {gateway.Config{OpenRequestsMax: 16}, wire.ClientRequest{Kind: wire.RequestRead}},
		"watches":          {gateway.Config{WatchesMax: 16}, wire.ClientRequest{Kind: wire.RequestWatch}},
		"bytes":            {gateway.Config{RequestBytesMax: 40_000}, wire.ClientRequest{Kind: wire.RequestRead, Payload: make([]byte, 1400)}},
		"bytes of watches": {gateway.Config{RequestBytesMax: 40_000}, wire.ClientRequest{Kind: wire.RequestWatch, Payload: make([]byte, 1400)}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := &manualProposer{}
				test.config.Proposer, test.config.IsAdmin = h, func(user string) bool { return user == "admin" }
				r := newFixture(t, test.config)
				flood := func(user string, want int) {
					t.Helper()
					p, before := r.asUser(user).handshake(), r.gateway.OpenRequestCount()
					for test.request.ID = range uint64(20) {
						p.sendRequest(test.request)
					}
					synctest.Wait()
					p.conn.CloseWithError(0, "")
					<-r.serveErrs
					if got := r.gateway.OpenRequestCount() - before; got != want {
						t.Errorf("%s got %d, want %d", user, got, want)
					}
				}
				flood("greedy", 12)
				flood("greedy", 0)
				flood("second", 3)
				flood("admin", 1)
				h.answerAll(okAnswer)
				flood("greedy", 12)
			})
		})
	}
}

// Another user can shrink a share until the waiting watches fill it.
func TestWatchesLeaveRoomForRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, gateway.Config{Proposer: &manualProposer{}, RequestBytesMax: 40_000})
		c := r.asUser("user").handshake()
		for i, kind := range []wire.RequestKind{wire.RequestWatch, wire.RequestRead} {
			for id := range 20 {
				c.sendRequest(wire.ClientRequest{ID: uint64(20*i + id), Kind: kind, Payload: make([]byte, 1400)})
			}
			synctest.Wait()
			require.Equal(t, 12*(i+1), r.gateway.OpenRequestCount(), "violation of progress: they have one share")
		}
	})
}

func TestConnectionsAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var admitted atomic.Int64
		r := newFixture(t, gateway.Config{
			Proposer: proposerFunc(echo), ConnsMax: 4, OnConnAdmitted: func(*quic.Conn) { admitted.Add(1) },
		}).asUser("greedy")
		for range 3 {
			r.handshake()
		}
		r.wantRefused(clientproto.CloseTooManyConns, `user "greedy" has 3 connections`)
		r.asUser("modest").handshake()
		require.EqualValues(t, 4, admitted.Load(), "violation of boundedness: a refused connection counts for no limit")
	})
}

func TestIncompleteRequestsCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, gateway.Config{Proposer: proposerFunc(echo), RequestBytesMax: 400 << 10}).asUser("greedy")
		stuck, same, other := r.handshake(), r.handshake(), r.asUser("modest").handshake()
		stuck.send(append(wire.AppendFrameLength(nil, 280<<10), make([]byte, 40<<10)...))
		synctest.Wait()
		large := wire.ClientRequest{ID: 1, Kind: wire.RequestCommand, Payload: make([]byte, 50<<10)}
		same.sendRequest(large, command(2))
		same.wantResponse(1, wire.CodeOverloaded, wire.OutcomeNotApplied, true)
		same.wantResponse(2, wire.CodeOK, wire.OutcomeApplied, false)
		other.sendRequest(large)
		other.wantResponse(1, wire.CodeOK, wire.OutcomeApplied, false)

		stuck.conn.CloseWithError(0, "")
		<-r.serveErrs
		same.sendRequest(large)
		same.wantResponse(1, wire.CodeOK, wire.OutcomeApplied, false)
	})
}
