package state

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/wire"
)

// buggyMachine writes a key, and then runs a function.
type buggyMachine struct {
	then    func(execution.View) error
	refuses bool // whether Footprint refuses all payloads
}

var allKeysFromA = epaxos.Footprint{{Mode: epaxos.Write, Range: true, Key: "a"}}

func (m buggyMachine) Footprint([]byte) (epaxos.Footprint, error) {
	if m.refuses {
		panic("unknown payload")
	}
	return allKeysFromA, nil
}

func (m buggyMachine) Apply(view execution.View, _ []byte) ([]byte, error) {
	view.Put("written", []byte("1"))
	return nil, m.then(view)
}

func (buggyMachine) Merge([]byte, bool, []byte) ([]byte, bool, error) { panic("in Merge") }

func executeOne(s *State, m execution.StateMachine, request epaxos.Request) (Result, error) {
	command := &epaxos.Command{Footprint: allKeysFromA, Requests: []epaxos.Request{request}}
	results, err := s.Execute(NewMachine(m), &graph.Vertex{Command: command})
	if err != nil {
		return Result{}, err
	}
	return results[0], nil
}

type nilError struct{ cause error }

func (e *nilError) Error() string { return e.cause.Error() }
func (e *nilError) Unwrap() error { return e.cause }

// Rule X5.
func TestBugOfTheMachineFailsOneRequest(t *testing.T) {
	for want, bug := range map[string]func(execution.View) error{
		"plain":                     func(execution.View) error { return errors.New("plain") },
		"panic at failure_test.go:": func(execution.View) error { panic(1) },
		"nil pointer":               func(execution.View) error { return (*nilError)(nil) },
		"in Merge":                  func(v execution.View) error { v.Merge("b", nil); return nil },
		`write to key "0"`:          func(v execution.View) error { defer func() { recover() }(); v.Put("0", nil); return nil },
		"in visit": func(v execution.View) error {
			v.Scan("a", "", func(string, []byte) bool { panic("in visit") })
			return nil
		},
		`read of key "0"`: func(v execution.View) error {
			for { // only ends if the view ends Apply
				v.Get("0")
			}
		},
	} {
		s := New(newFakeStore())
		r, err := executeOne(s, buggyMachine{then: bug}, epaxos.Request{})
		require.NoError(t, err, want)
		require.Equal(t, Failed, r.Status, want)
		require.ErrorContains(t, r.Failure, want)
		require.Empty(t, s.TakeWrites(), "violation of whole: %s", want)
	}
}

type panickingStore struct{ *fakeStore }

func (s panickingStore) Head(key []byte) ([]byte, int, bool, error) {
	if string(key[1:]) == "bad" {
		panic("in the store")
	}
	return s.fakeStore.Head(key)
}

// Other replicas may execute these requests, so this one must not go on without them.
func TestProblemOfTheReplicaStopsIt(t *testing.T) {
	for name, test := range map[string]struct {
		machine buggyMachine
		user    string
		want    string
	}{
		"the store panics": {machine: buggyMachine{then: func(v execution.View) error { v.Get("bad"); return nil }}, want: "in the store"},
		"Apply hides that": {machine: buggyMachine{then: func(v execution.View) error {
			defer func() { recover() }()
			v.Get("bad")
			return nil
		}}, want: "in the store"},
		"Apply says so": {machine: buggyMachine{then: func(execution.View) error {
			return fmt.Errorf("no licence: %w", execution.ErrReplica)
		}}, want: "no licence"},
		"an older program": {machine: buggyMachine{refuses: true, then: func(execution.View) error {
			return errors.New("unknown")
		}}, want: "Footprint refuses"},
		"an older program checks rights": {machine: buggyMachine{refuses: true}, user: "ann", want: "Footprint refuses"},
	} {
		s := New(panickingStore{newFakeStore()})
		_, err := s.SetUser(epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}, &wire.User{Name: "ann", Write: []string{"a"}})
		require.NoError(t, err)
		_, err = executeOne(s, test.machine, epaxos.Request{User: test.user})
		require.ErrorContains(t, err, test.want, name)
	}
}

// Rule O2: copies get the refusal, and the text stays out of the state.
func TestFailureIsRecordedWithoutItsText(t *testing.T) {
	var states []string
	for _, text := range []string{"here", "there"} {
		s, session := New(newFakeStore()), epaxos.NewSessionID(0, [12]byte{1})
		s.putSession(session, &wire.Session{Floor: 1})
		failure := fmt.Errorf("%w %s", execution.Refusal("sold out"), text)
		for range 2 {
			r, err := executeOne(s, buggyMachine{then: func(execution.View) error { return failure }}, epaxos.Request{Session: session, Number: 1})
			require.NoError(t, err)
			require.ErrorIs(t, r.Failure, execution.Refusal("sold out"))
			failure = nil // a copy that ran would succeed
		}
		states = append(states, formatWrites(s.TakeWrites()))
	}
	require.Equal(t, states[0], states[1])
}

// Rule Y3: a call that was proposed before its command was retired fails alike, whatever the program has.
func TestCallOfARetiredCommandFails(t *testing.T) {
	s := New(newFakeStore())
	s.SetFormat(wire.FormatOfEffects - 1)
	s.SetProgram(&wire.Program{Commands: []string{"other#0"}})
	r, err := executeOne(s, kv.Machine{}, epaxos.Request{Payload: wire.AppendCall(nil, "old#0", nil)})
	require.NoError(t, err)
	require.EqualError(t, r.Failure, `command "old": it has been retired`)
}

// A value without a version is damage, unless the state machine can write one.
func TestInvalidValueOnlyStopsTheBuiltInMachine(t *testing.T) {
	store := newFakeStore()
	store.values["\x00key"] = "{}"
	remove := epaxos.Request{Payload: wire.AppendOp(nil, &wire.Op{Kind: wire.OpDelete, Key: []byte("key")})}
	_, err := executeOne(New(store), kv.Machine{}, remove)
	require.ErrorContains(t, err, "no valid version")
	r, err := executeOne(New(store), struct{ kv.Machine }{}, remove)
	require.NoError(t, err)
	require.ErrorContains(t, r.Failure, "no valid version")
}
