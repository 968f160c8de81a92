package replica_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// newSecondNode starts replica 2 of 3.
func newSecondNode(t *testing.T, store storage.Store) *replica.Node {
	t.Helper()
	return newNodeOfThree(t, 2, store)
}

func configOfThree(t *testing.T, id epaxos.ReplicaID, store storage.Store) replica.Config {
	t.Helper()
	return configOf(id, store, 3)
}

// configOf returns the configuration of a replica in the first epoch of a cluster. All incarnations are 1.
func configOf(id epaxos.ReplicaID, store storage.Store, replicas int) replica.Config {
	var ids []epaxos.ReplicaID
	members := wire.Members{Epoch: 1, Format: wire.Format, NextReplica: epaxos.ReplicaID(replicas + 1)}
	for i := range replicas {
		ids = append(ids, epaxos.ReplicaID(i+1))
		members.Voters = append(members.Voters, wire.Member{Replica: ids[i], Incarnation: 1})
	}
	m := epaxos.NewMembership(1, ids...)
	members.F, members.E = m.F, m.E
	return replica.Config{
		ID: id, Incarnation: 1, Members: members, Store: store, Machine: state.NewMachine(kv.Machine{}),
		NewCore: newCoreWith(id, epaxos.DefaultLimits()),
	}
}

// newCoreWith returns a Config.NewCore.
func newCoreWith(id epaxos.ReplicaID, limits epaxos.Limits) func(epaxos.Membership) (*epaxos.Replica, error) {
	cores := uint64(0)
	return func(m epaxos.Membership) (*epaxos.Replica, error) {
		cores++
		return epaxos.New(epaxos.Config{
			ID: id, Membership: m, Index: deps.New(m.N()), Rand: rand.New(rand.NewPCG(cores, uint64(id))),
			Limits: limits, Timing: epaxos.DefaultTiming(),
		})
	}
}

func endProbation(t *testing.T, n *replica.Node) {
	t.Helper()
	hello := wire.Hello{Replica: 3, Incarnation: 1, FormatMin: wire.FormatMin, FormatMax: wire.Format}
	require.NoError(t, n.HandleHello(0, hello))
}

func runTurn(t *testing.T, n *replica.Node, now time.Duration) []epaxos.Envelope {
	t.Helper()
	messages, err := n.Save(now)
	require.NoError(t, err)
	_, err = n.Execute(now)
	require.NoError(t, err)
	return messages
}

// If a voter is suspected, the core starts recoveries, which use ballots. On probation, we cannot be sure that all
// ballots are still known to the disk, so the suspicion must only be remembered for later (rule S8).
func TestSuspicionWaitsForTheEndOfProbation(t *testing.T) {
	store := memstore.New(memstore.Options{})
	n := newSecondNode(t, store)
	endProbation(t, n)
	command := &epaxos.Command{Footprint: epaxos.Footprint{{Mode: epaxos.Write, Key: "x"}}}
	n.Deliver(0, 1, wire.FrameHeader{}, []epaxos.Message{epaxos.PreAccept{
		ID: epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}, Command: command, Initial: make(epaxos.Dependencies, 3),
	}})
	if messages := runTurn(t, n, 0); len(messages) != 1 {
		t.Fatalf("the vote: %v", messages)
	}

	n = newSecondNode(t, store)
	before := store.LastGroup()
	n.Suspect(time.Second, 1, true)
	if messages := runTurn(t, n, time.Second); len(messages) != 0 || store.LastGroup() != before {
		t.Fatalf("on probation the replica sends %v and saves up to group %d", messages, store.LastGroup())
	}
	endProbation(t, n)
	messages := runTurn(t, n, time.Second)
	if len(messages) != 2 {
		t.Fatalf("after probation the replica sends %v", messages)
	}
	if _, recovers := messages[0].Message.(epaxos.Recover); !recovers {
		t.Fatalf("after probation the replica sends %v", messages)
	}
}

// A copy needs the hellos of all voters, including those of a later epoch, in which the original may have voted.
func TestCopyAwaitsAllVoters(t *testing.T) {
	for name, later := range map[string][]wire.Member{"same epoch": nil, "later epoch": {{Replica: 4, Incarnation: 1}}} {
		config, confirmed := configOfThree(t, 2, memstore.New(memstore.Options{})), 0
		config.ConfirmCopy = func() error { confirmed++; return nil }
		n, err := replica.New(config)
		require.NoError(t, err)
		endProbation(t, n)
		require.Equal(t, config.Members.Voters[:1], n.VotersYetToConfirmCopy(), name)

		hello := newNodeOfThree(t, 1, memstore.New(memstore.Options{})).Hello(2)
		if later != nil {
			hello.Members.Epoch, hello.Members.Voters = 2, append(hello.Members.Voters, later...)
		}
		for range 2 {
			require.NoError(t, n.HandleHello(0, hello))
		}
		require.Equal(t, later, n.VotersYetToConfirmCopy(), "violation of durability: %s", name)
		require.Equal(t, later == nil, n.ProbationOver(), name)
		require.Equal(t, 1-len(later), confirmed, name)
	}
}

// The members of the first epoch come from each directory. If these differ, quorums may not intersect (rule M4).
func TestFirstMembersMustAgree(t *testing.T) {
	open := func(id epaxos.ReplicaID, change func(*wire.Members)) *replica.Node {
		config := configOf(id, memstore.New(memstore.Options{}), 5)
		config.FormatMax = wire.Format + 1
		change(&config.Members)
		n, err := replica.New(config)
		require.NoError(t, err)
		return n
	}
	first := open(1, func(*wire.Members) {})
	for wantText, change := range map[string]func(*wire.Members){
		"":                    func(m *wire.Members) { m.Voters[0].Addr, m.Voters[0].Name = "elsewhere:1", "lima" },
		"f=1, e=1":            func(m *wire.Members) { m.F, m.E = 1, 1 },
		"f=2, e=1":            func(m *wire.Members) { m.E = 1 },
		"voters [1 2 3]":      func(m *wire.Members) { m.Voters, m.F, m.E = m.Voters[:3], 1, 1 },
		"format level 1, but": func(m *wire.Members) { m.Format = 1 },
	} {
		second := open(2, change)
		err := first.HandleHello(0, second.Hello(1))
		if wantText == "" && err != nil || wantText != "" && (err == nil || !strings.Contains(err.Error(), wantText)) {
			t.Errorf("greeted with %v, want %q", err, wantText)
		}
		if err := second.HandleHello(0, first.Hello(2)); (err == nil) != (wantText == "") {
			t.Errorf("%q: the other one greets with %v", wantText, err)
		}
	}
}
