package clients

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"
	"time"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

// newFuzzedConn returns a connection with three requests in flight, the second of which only reads, and a probe. Its
// client has the maximum number of endpoints, so it does not dial other endpoints.
func newFuzzedConn(stream []byte) (*conn, []*Future) {
	const futures = 3
	c := &Client{
		options:       options{policy: Policy{}.withDefaults(), probeInterval: probeIntervalDefault},
		inFlightSlots: make(chan struct{}, futures), timerWake: make(chan struct{}, 1),
	}
	c.log = slog.New(slog.DiscardHandler)
	p := newConnPool(context.Background(), &c.options, c.wakeTimerLoop)
	for range endpointsMax {
		p.dialers = append(p.dialers, &dialer{pool: p, wakeup: make(chan struct{}, 1)})
	}
	cn := &conn{
		pool: p, frameReader: newFrameReader(bytes.NewReader(stream)), firstHello: wire.ServerHello{Replica: 1, Format: 1},
		wake: make(chan struct{}, 1), done: make(chan struct{}), inFlight: map[uint64]attempt{},
		probe: probe{state: probeSent, id: 9, startedAt: time.Now()},
	}
	c.pool, p.conns = p, []*conn{cn}
	p.selector.add(1)
	var all []*Future
	for id := range uint64(futures) {
		future := &Future{
			client: c, ctx: context.Background(), request: Request{ReadOnly: id == 1}, ready: make(chan struct{}),
			deadline: time.Now().Add(time.Hour),
		}
		future.state.Store(stateSent)
		c.inFlightSlots <- struct{}{}
		cn.inFlight[id+1] = attempt{Future: future}
		all = append(all, future)
	}
	return cn, all
}

// FuzzReadResponses passes the bytes from a replica after its hello to a client. Each operation must end at most once
// and with an outcome, and the error must explain why the stream has ended.
func FuzzReadResponses(f *testing.F) {
	answer := func(r wire.ClientResponse) func([]byte) []byte {
		return func(b []byte) []byte { return wire.AppendClientResponse(b, &r) }
	}
	hello := func(h wire.ServerHello) func([]byte) []byte {
		return func(b []byte) []byte { return wire.AppendServerHello(b, &h) }
	}
	for _, messages := range [][]func([]byte) []byte{
		{
			answer(wire.ClientResponse{ID: 1, Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Replica: 1}),
			answer(wire.ClientResponse{ID: 1, Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Replica: 1}),
			answer(wire.ClientResponse{ID: 9, Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Replica: 1}),
		},
		{
			answer(wire.ClientResponse{ID: 1, Code: wire.CodeOverloaded, Outcome: wire.OutcomeNotApplied, Retryable: true, Replica: 1}),
			answer(wire.ClientResponse{ID: 2, Code: wire.CodeInternal, Outcome: wire.OutcomeUnknown, Replica: 2}),
			answer(wire.ClientResponse{ID: 3, Code: wire.CodeTimeout, Outcome: wire.OutcomeUnknown, Retryable: true, Replica: 1}),
		},
		{
			hello(wire.ServerHello{Replica: 1, Format: 1, Draining: true, Members: []wire.MemberInfo{{Replica: 2, Endpoint: "b:1"}}}),
			hello(wire.ServerHello{Replica: 2, Format: 1}),
		},
		{
			hello(wire.ServerHello{Replica: 1, Format: 1, Epoch: 3, Members: []wire.MemberInfo{
				{Replica: 1, Endpoint: "a:1", Role: wire.RoleLearner}, {Replica: 2, Endpoint: "b:1"},
			}}),
			hello(wire.ServerHello{Replica: 1, Format: 1, Epoch: 2, Members: []wire.MemberInfo{{Replica: 1, Endpoint: "a:1"}}}),
			hello(wire.ServerHello{Replica: 1, Format: 1, Epoch: 4, Members: []wire.MemberInfo{{Replica: 2, Endpoint: "b:1"}}}),
			answer(wire.ClientResponse{ID: 1, Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Replica: 1}),
		},
		{func(b []byte) []byte {
			return wire.AppendClientRequest(b, &wire.ClientRequest{ID: 1, Kind: wire.RequestPing})
		}},
	} {
		var stream []byte
		for _, m := range messages {
			stream = clientproto.AppendFrame(stream, m)
		}
		f.Add(stream)
	}
	f.Add([]byte{0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, stream []byte) {
		cn, futures := newFuzzedConn(stream)
		err := cn.readLoop()
		if !errors.Is(err, wire.ErrMalformed) && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Fatalf("violation of integrity: the stream ends with %v", err)
		}
		finished := 0
		for i, future := range futures {
			if !future.finished() {
				continue
			}
			finished++
			if _, err := future.Wait(); err != nil && (future.err.Outcome == 0 || future.err.Code == 0) {
				t.Errorf("violation of integrity: operation %d ended without an outcome: %+v", i+1, future.err)
			}
			if e := future.err; e != nil && e.Retryable && e.Outcome == Unknown {
				t.Errorf("violation of once: operation %d may have been applied, and its error is retryable", i+1)
			}
		}
		if open := len(futures[0].client.inFlightSlots); open != len(futures)-finished {
			t.Errorf("violation of once: %d of %d operations ended, but %d are open", finished, len(futures), open)
		}
	})
}
