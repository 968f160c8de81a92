package state_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
	"github.com/epaxos/epaxos/verification/longtest"
)

var seeds = longtest.SeedFlags()

type sessionTest struct {
	t        *testing.T
	state    *state.State
	lastSlot epaxos.Slot
}

func newSessionTest(t *testing.T) *sessionTest {
	return &sessionTest{t: t, state: state.New(memstore.New(memstore.Options{}))}
}

func (s *sessionTest) execute(id epaxos.InstanceID, command *epaxos.Command) state.Result {
	s.t.Helper()
	results, err := s.state.Execute(state.NewMachine(kv.Machine{}), &graph.Vertex{ID: id, Command: command})
	require.NoError(s.t, err)
	return results[0]
}

func (s *sessionTest) nextInstance() epaxos.InstanceID {
	s.lastSlot++
	return epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: s.lastSlot}
}

// sessionOf returns a session ID of a lineage.
func sessionOf(lineage epaxos.LineageID, number uint64) epaxos.SessionID {
	var random [12]byte
	binary.BigEndian.PutUint64(random[:], number)
	return epaxos.NewSessionID(lineage, random)
}

func requestCommand(t *testing.T, session epaxos.SessionID, number uint64, op wire.Op) *epaxos.Command {
	t.Helper()
	request := epaxos.Request{Session: session, Number: number, Payload: wire.AppendOp(nil, &op)}
	own, err := kv.Machine{}.Footprint(request.Payload)
	require.NoError(t, err)
	return &epaxos.Command{
		Requests: []epaxos.Request{request}, Footprint: state.SessionFootprint(&request, own),
	}
}

func sessionCommand(session epaxos.SessionID, op wire.SessionOp) *epaxos.Command {
	request := epaxos.Request{Session: session, Payload: wire.AppendSessionOp(nil, &op)}
	return &epaxos.Command{
		Requests: []epaxos.Request{request}, Footprint: state.SessionFootprint(&request, nil),
	}
}

func increment(key string) wire.Op {
	return wire.Op{Kind: wire.OpIncrement, Key: []byte(key), Delta: 1}
}

func (s *sessionTest) open() epaxos.SessionID       { return s.createSession(wire.SessionOpen) }
func (s *sessionTest) grantLease() epaxos.SessionID { return s.createSession(wire.SessionGrantLease) }

func (s *sessionTest) createSession(kind wire.SessionOpKind) epaxos.SessionID {
	s.t.Helper()
	id := sessionOf(0, uint64(s.lastSlot)+1)
	if r := s.sessionOp(id, wire.SessionOp{Kind: kind, TTLMillis: 1000}); r.NotFound || r.ID != id {
		s.t.Fatalf("open a session: %+v", r)
	}
	return id
}

func (s *sessionTest) sessionOp(session epaxos.SessionID, op wire.SessionOp) wire.SessionResult {
	s.t.Helper()
	result, err := wire.DecodeSessionResult(s.execute(s.nextInstance(), sessionCommand(session, op)).Value)
	require.NoError(s.t, err)
	return result
}

func (s *sessionTest) increment(session epaxos.SessionID, number uint64) state.Result {
	s.t.Helper()
	return s.execute(s.nextInstance(), requestCommand(s.t, session, number, increment("k")))
}

func (s *sessionTest) counterValue() string {
	s.t.Helper()
	v, _, err := s.state.Get(epaxos.SpaceState, "k")
	require.NoError(s.t, err)
	return string(v)
}

// If there are several copies of a request, only one of them must take effect (rule O2).
func TestRequestTakesEffectOnce(t *testing.T) {
	s := newSessionTest(t)
	id := s.open()
	first := s.increment(id, 1)
	once := s.counterValue()
	if again := s.increment(id, 1); !bytes.Equal(again.Value, first.Value) || again.Status != state.Executed || s.counterValue() != once {
		t.Errorf("violation of once: a copy answers %+v, the first %+v", again, first)
	}
	if other := s.increment(id, 2); bytes.Equal(other.Value, first.Value) {
		t.Errorf("another number answers like the first: %+v", other)
	}
	twice := s.counterValue()
	if r := s.sessionOp(id, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: 5}); r.Session.Floor != 5 || fmt.Sprint(r.NotApplied) != "[3 4]" {
		t.Errorf("the checkpoint returned %+v", r)
	}
	for number, want := range map[uint64]state.Status{
		2: state.BelowFloor, 4: state.BelowFloor, 5 + wire.SessionWindow: state.BeyondWindow,
	} {
		if r := s.increment(id, number); r.Status != want || s.counterValue() != twice {
			t.Errorf("number %d: %+v, want verdict %d", number, r, want)
		}
	}
	if r := s.sessionOp(id, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: 2}); r.Session.Floor != 5 {
		t.Errorf("the floor went back to %d", r.Session.Floor)
	}
}

// After a request has been settled, its outcome must not change (rule O5).
func TestSettledOutcomeIsFinal(t *testing.T) {
	s := newSessionTest(t)
	id := s.open()
	done := s.increment(id, 1)
	if r := s.sessionOp(id, wire.SessionOp{Kind: wire.SessionSettle, Number: 1}); r.Outcome != wire.OutcomeApplied || !bytes.Equal(r.Result, done.Value) {
		t.Errorf("of a request that was executed: %+v", r)
	}
	before := s.counterValue()
	for range 2 {
		if r := s.sessionOp(id, wire.SessionOp{Kind: wire.SessionSettle, Number: 2}); r.Outcome != wire.OutcomeNotApplied {
			t.Errorf("of one that was not: %+v", r)
		}
	}
	if r := s.increment(id, 2); r.Status != state.NeverApplied || s.counterValue() != before {
		t.Errorf("violation of once: settled as not applied, and then %+v", r)
	}
	s.sessionOp(id, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: 3})
	if r := s.sessionOp(id, wire.SessionOp{Kind: wire.SessionSettle, Number: 1}); r.Outcome != wire.OutcomeUnknown {
		t.Errorf("below the floor: %+v", r)
	}
}

// After the end of a session, late copies of its requests must have no effect. Their result must not say that no
// earlier copy had one (rule O4).
func TestSessionEnds(t *testing.T) {
	s := newSessionTest(t)
	id := s.open()
	s.increment(id, 1)
	before := s.counterValue()
	s.sessionOp(id, wire.SessionOp{Kind: wire.SessionKeepAlive})
	if r := s.sessionOp(id, wire.SessionOp{Kind: wire.SessionExpire, Version: 0}); r.NotFound {
		t.Error("it expired after a keep-alive")
	}
	if r := s.sessionOp(id, wire.SessionOp{Kind: wire.SessionExpire, Version: 1}); !r.NotFound {
		t.Errorf("it does not expire: %+v", r)
	}
	if r := s.increment(id, 1); r.Status != state.SessionGone || s.counterValue() != before {
		t.Errorf("violation of once: a copy after the end: %+v", r)
	}
	if r := s.sessionOp(id, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: 9}); !r.NotFound {
		t.Errorf("a checkpoint after the end: %+v", r)
	}
	for _, w := range s.state.TakeWrites() {
		if w.Key[0] == byte(epaxos.SpaceSession) && !w.Delete {
			t.Errorf("left of the session: %q", w.Key)
		}
	}
}

// Commands that don't interfere can be executed in different orders by two replicas. Their states and the results of
// all executed copies must still be the same.
func TestCopiesInAnyOrder(t *testing.T) {
	for _, seed := range seeds(500, 3000) {
		r := rand.New(rand.NewPCG(seed, 7))
		commands := drawCopies(t, r)
		other := append([]graph.Vertex(nil), commands...)
		for range 4 * len(other) {
			i := r.IntN(len(other) - 1)
			if !other[i].Command.Footprint.Interferes(other[i+1].Command.Footprint) {
				other[i], other[i+1] = other[i+1], other[i]
			}
		}
		a, b := newSessionTest(t), newSessionTest(t)
		answers := map[epaxos.InstanceID]state.Result{}
		effects := map[uint64]int{}
		for i := range commands {
			v := &commands[i]
			before := a.counterValue()
			answers[v.ID] = a.execute(v.ID, v.Command)
			if request := v.Command.Requests[0]; a.counterValue() != before {
				effects[request.Number]++
				if effects[request.Number] > 1 {
					t.Fatalf("seed %d: violation of once: number %d", seed, request.Number)
				}
			}
		}
		for i := range other {
			v := &other[i]
			got, want := b.execute(v.ID, v.Command), answers[v.ID]
			if got.Status != want.Status || !bytes.Equal(got.Value, want.Value) {
				t.Fatalf("seed %d: violation of order: %v answers %+v in one order and %+v in the other", seed, v.ID, want, got)
			}
		}
		if x, y := fmt.Sprint(a.state.TakeWrites()), fmt.Sprint(b.state.TakeWrites()); x != y {
			t.Fatalf("seed %d: violation of order: two states:\n%s\n%s", seed, x, y)
		}
	}
}

// drawCopies draws a session, copies of some of its requests, and operations on the session.
func drawCopies(t *testing.T, r *rand.Rand) []graph.Vertex {
	t.Helper()
	session := sessionOf(0, 1)
	commands := []graph.Vertex{{
		ID:      epaxos.InstanceID{Epoch: 1, Replica: 9, Slot: 1},
		Command: sessionCommand(session, wire.SessionOp{Kind: wire.SessionOpen, TTLMillis: 10}),
	}}
	for i := range 4 + r.IntN(12) {
		id := epaxos.InstanceID{Epoch: 1, Replica: epaxos.ReplicaID(1 + r.IntN(3)), Slot: epaxos.Slot(i + 2)}
		number := uint64(1 + r.IntN(4))
		command := requestCommand(t, session, number, increment([]string{"k", "l"}[number%2]))
		switch r.IntN(10) {
		case 0:
			command = sessionCommand(session, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: number})
		case 1:
			command = sessionCommand(session, wire.SessionOp{Kind: wire.SessionSettle, Number: number})
		case 2:
			command = sessionCommand(session, wire.SessionOp{Kind: wire.SessionKeepAlive})
		case 3:
			command = sessionCommand(session, wire.SessionOp{Kind: wire.SessionExpire, Version: uint64(r.IntN(2))})
		}
		commands = append(commands, graph.Vertex{ID: id, Command: command})
	}
	return commands
}

// If a request reuses the number of another one, the result must say so (rule O2).
func TestReusedRequestIDIsRejected(t *testing.T) {
	s := newSessionTest(t)
	id := s.open()
	s.increment(id, 1)
	before := s.counterValue()
	other := s.execute(s.nextInstance(), requestCommand(t, id, 1, increment("other")))
	if other.Status != state.RequestIDReused || other.Value != nil || s.counterValue() != before {
		t.Errorf("violation of once: another request under the same name: %+v", other)
	}
	if r := s.execute(s.nextInstance(), requestCommand(t, id, 2, increment("other"))); r.Status != state.Executed {
		t.Errorf("under a name of its own: %+v", r)
	}
}

// Clients of the old cluster may still use the sessions in a restored state. They must not be able to execute requests,
// but it must be possible to end these sessions (rule O8).
func TestSessionOfAnotherLineage(t *testing.T) {
	s := newSessionTest(t)
	id, lease := s.open(), s.grantLease()
	s.put("leased", lease)
	s.increment(id, 1)
	before := s.counterValue()
	s.state.SetLineage(1)
	if r := s.increment(id, 1); r.Status != state.SessionGone {
		t.Errorf("a copy of a request: %+v", r)
	}
	if r := s.increment(id, 2); r.Status != state.SessionGone || s.counterValue() != before {
		t.Errorf("violation of once: a new request: %+v", r)
	}
	for _, kind := range []wire.SessionOpKind{
		wire.SessionKeepAlive, wire.SessionSettle, wire.SessionCheckpoint, wire.SessionOpen, wire.SessionGrantLease,
	} {
		if r := s.leaseOp(lease, wire.SessionOp{Kind: kind, Number: 1, TTLMillis: 1}, s.attachedKeys(lease)); !r.NotFound || r.Outcome != 0 {
			t.Errorf("operation %d: %+v", kind, r)
		}
	}
	if r := s.leaseOp(sessionOf(0, 99), wire.SessionOp{Kind: wire.SessionOpen, TTLMillis: 1}, nil); !r.NotFound {
		t.Errorf("a session of the lineage before can be opened: %+v", r)
	}
	if r := s.do(putWithLease("late", lease)); r.Status != wire.OpLeaseGone || s.get("late").Found {
		t.Errorf("a put under the lease: %+v", r)
	}
	if r := s.leaseOp(lease, wire.SessionOp{Kind: wire.SessionInspect}, s.attachedKeys(lease)); fmt.Sprint(r.Keys) != "[leased]" {
		t.Errorf("inspected: %+v", r)
	}
	if r := s.leaseOp(lease, wire.SessionOp{Kind: wire.SessionExpire}, s.attachedKeys(lease)); !r.NotFound || s.get("leased").Found {
		t.Errorf("the end of the lease: %+v", r)
	}
}

// Keys can be attached to leases but not to other sessions, because they are listed and counted separately.
func TestSessionsHoldNoKeys(t *testing.T) {
	s := newSessionTest(t)
	if r := s.do(putWithLease("k", s.open())); r.Status != wire.OpLeaseGone || s.get("k").Found {
		t.Errorf("a put under a session: %+v", r)
	}
}

// The footprint of a command can have more keys than its only request, see takeOwnUnfinished in package epaxos.
func TestOnlyTheKeysOfTheRequestNeedRights(t *testing.T) {
	s := state.New(memstore.New(memstore.Options{}))
	_, err := s.SetUser(epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}, &wire.User{Name: "eve", Write: []string{"e/"}})
	require.NoError(t, err)
	footprint := epaxos.Footprint{{Mode: epaxos.Write, Key: "a"}, {Mode: epaxos.Write, Key: "e/1"}}
	for key, want := range map[string]state.Status{"a": state.Forbidden, "e/1": state.Executed} {
		request := epaxos.Request{Payload: wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: []byte(key)}), User: "eve"}
		results, err := s.Execute(state.NewMachine(kv.Machine{}), &graph.Vertex{Command: &epaxos.Command{
			Requests: []epaxos.Request{request}, Footprint: footprint,
		}})
		require.NoError(t, err)
		require.Equal(t, want, results[0].Status, key)
	}
}

// TestRequestsUseCurrentRights changes rights, and checks that each request is executed with the rights at its
// position.
func TestRequestsUseCurrentRights(t *testing.T) {
	s := state.New(memstore.New(memstore.Options{}))
	put := func(user, key string) state.Status {
		payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: []byte("x")})
		footprint, err := kv.Machine{}.Footprint(payload)
		require.NoError(t, err)
		results, err := s.Execute(state.NewMachine(kv.Machine{}), &graph.Vertex{Command: &epaxos.Command{
			Requests: []epaxos.Request{{Payload: payload, User: user}}, Footprint: footprint,
		}})
		require.NoError(t, err)
		return results[0].Status
	}
	set := func(want string, u wire.User) {
		t.Helper()
		refused, err := s.SetUser(epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}, &u)
		if err != nil || (want == "") != (refused == "") || !strings.Contains(refused, want) {
			t.Fatalf("set %+v: %q, %v, want %q", u, refused, err, want)
		}
	}
	check := func(user string, want state.Status, keys ...string) {
		t.Helper()
		for _, key := range keys {
			if got := put(user, key); got != want {
				t.Errorf("user %q puts %q: verdict %d, want %d", user, key, got, want)
			}
		}
	}
	check("", state.Executed, "a")
	check(wire.FirstUser, state.Executed, "a", "b")
	check("eve", state.Forbidden, "a")
	set("", wire.User{Name: "eve", Read: []string{""}, Write: []string{"e/"}})
	check("eve", state.Forbidden, "a", "e")
	check("eve", state.Executed, "e/", "e/1")
	set("", wire.User{Name: "eve"})
	check("eve", state.Forbidden, "e/1")
	set("no administrator", wire.User{Name: wire.FirstUser})
	set("", wire.User{Name: "root", Admin: true})
	set("", wire.User{Name: wire.FirstUser})
	check(wire.FirstUser, state.Forbidden, "a")
	set("no administrator", wire.User{Name: "root", Write: []string{""}})
	check("root", state.Executed, "a")
	for i := range 3 {
		long := wire.User{Name: string(rune('a' + i)), Read: slices.Repeat([]string{strings.Repeat("k", wire.KeyBytesMax)}, wire.UserPrefixesMax)}
		set([]string{"", "too many prefixes", "too many prefixes"}[i], long)
	}
	set("", wire.User{Name: "a"})
	if all, err := s.Users(); err != nil || len(all) != 1 || all[0].Name != "root" {
		t.Errorf("users are %+v, %v", all, err)
	}
}
