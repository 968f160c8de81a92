package paxos

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

// cluster contains cores and the messages that have not been delivered yet.
type cluster struct {
	t           *testing.T
	now         time.Duration
	cores       []Core
	down        []bool
	undelivered []Envelope
	executed    [][]string // commands executed, by replica
	chosen      map[epaxos.ProposalID]bool
	decidedFast map[epaxos.ProposalID]bool
	answered    map[epaxos.ProposalID]bool
}

func config(kind Kind, q Quorums, id, n int) Config {
	members := epaxos.Membership{Epoch: 1, F: (n - 1) / 2}
	var succession []epaxos.ReplicaID
	for i := range n {
		members.Voters = append(members.Voters, epaxos.ReplicaID(i+1))
		succession = append(succession, epaxos.ReplicaID(i+1))
	}
	return Config{
		Kind: kind, ID: epaxos.ReplicaID(id), Membership: members, StartNumber: 1, LeaderOrder: succession, Quorums: q,
		Rand: rand.New(rand.NewPCG(1, uint64(id))), Limits: DefaultLimits(), Timing: DefaultTiming(),
	}
}

func newCluster(t *testing.T, kind Kind, q Quorums, n int, changes ...func(*Config)) *cluster {
	t.Helper()
	c := &cluster{
		t: t, down: make([]bool, n), executed: make([][]string, n), chosen: map[epaxos.ProposalID]bool{},
		decidedFast: map[epaxos.ProposalID]bool{}, answered: map[epaxos.ProposalID]bool{},
	}
	for i := range n {
		own := config(kind, q, i+1, n)
		for _, change := range changes {
			change(&own)
		}
		core, err := New(own)
		require.NoError(t, err)
		core.Restored(0)
		c.cores = append(c.cores, core)
	}
	c.tick(time.Millisecond)
	c.deliverAll()
	return c
}

func (c *cluster) flush(i int) {
	ready := c.cores[i].Ready()
	c.undelivered = append(c.undelivered, ready.Messages...)
	for _, chosen := range ready.Chosen {
		for _, p := range chosen.Proposals {
			c.chosen[p], c.decidedFast[p] = true, chosen.Fast
		}
	}
	for _, x := range ready.Execute {
		c.executed[i] = append(c.executed[i], string(x.Value.Command.Requests[0].Payload))
		for _, p := range x.Proposals {
			c.answered[p] = true
		}
	}
	for _, p := range ready.Reads {
		c.answered[p] = true
	}
}

func (c *cluster) tick(d time.Duration) {
	c.now += d
	for i := range c.cores {
		if !c.down[i] {
			c.cores[i].Tick(c.now)
			c.flush(i)
		}
	}
}

// deliverRound delivers all waiting messages. Responses wait for the next round.
func (c *cluster) deliverRound() {
	now := c.undelivered
	c.undelivered = nil
	for _, e := range now {
		i := int(e.To) - 1
		if !c.down[i] {
			c.cores[i].Step(c.now, e)
			c.flush(i)
		}
	}
}

func (c *cluster) deliverAll() {
	for range 50 {
		if len(c.undelivered) == 0 {
			return
		}
		c.deliverRound()
	}
	c.t.Fatal("the cluster does not become idle")
}

func (c *cluster) propose(i int, id epaxos.ProposalID, text string) {
	c.t.Helper()
	err := c.cores[i].Propose(c.now, id, epaxos.Request{Payload: []byte(text)}, nil)
	require.NoError(c.t, err)
}

// checkEqualLogs checks that all live replicas have executed the same commands.
func (c *cluster) checkEqualLogs(commands int) {
	c.t.Helper()
	first := -1
	for i := range c.cores {
		switch {
		case c.down[i]:
		case len(c.executed[i]) != commands:
			c.t.Errorf("replica %d has executed %v, want %d commands", i+1, c.executed[i], commands)
		case first < 0:
			first = i
		case fmt.Sprint(c.executed[i]) != fmt.Sprint(c.executed[first]):
			c.t.Errorf("replicas %d and %d have executed %v and %v", first+1, i+1, c.executed[first], c.executed[i])
		}
	}
}

// TestMessageDelaysUntilCommit checks the number of message delays until the outcome is known to the client's replica.
func TestMessageDelaysUntilCommit(t *testing.T) {
	cases := []struct {
		name string
		kind Kind
		q    Quorums
		at   int
		want int
	}{
		{"basic", KindBasic, Majority(5), 3, 4},
		{"multi at the leader", KindMulti, Majority(5), 0, 2},
		{"multi elsewhere", KindMulti, Majority(5), 3, 4},
		{"flexible elsewhere", KindMulti, Flexible(5, 2), 3, 4},
		{"fast", KindFast, FastQuorums(5), 3, 2},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(t, tc.kind, tc.q, 5)
			c.propose(tc.at, 1, "x")
			c.flush(tc.at)
			delays := 0
			for !c.chosen[1] && delays < 20 {
				c.deliverRound()
				delays++
			}
			if delays != tc.want || !c.answered[1] {
				t.Errorf("known after %d delays, want %d; answered: %v", delays, tc.want, c.answered[1])
			}
			if c.decidedFast[1] != (tc.kind == KindFast) {
				t.Errorf("fast: %v", c.decidedFast[1])
			}
			c.deliverAll()
			c.checkEqualLogs(1)
		})
	}
}

// TestCoordinatorResolvesCollision checks that the coordinator resolves a collision of two commands, and that both are
// executed without having to be sent again.
func TestCoordinatorResolvesCollision(t *testing.T) {
	c := newCluster(t, KindFast, FastQuorums(3), 3)
	c.propose(1, 1, "a")
	c.flush(1)
	c.propose(2, 2, "b")
	c.flush(2)
	c.deliverAll()
	if !c.answered[1] || !c.answered[2] {
		t.Fatalf("answered: %v", c.answered)
	}
	if c.decidedFast[1] && c.decidedFast[2] {
		t.Error("both commands count as fast, though they collided")
	}
	if got := c.cores[0].Stats().Collisions; got == 0 {
		t.Error("the coordinator has not resolved a collision")
	}
	c.checkEqualLogs(2)
}

// TestCompetingProposersBothSucceed checks that two competing proposers of Basic Paxos both succeed in the end.
func TestCompetingProposersBothSucceed(t *testing.T) {
	c := newCluster(t, KindBasic, Majority(3), 3)
	c.propose(0, 1, "a")
	c.propose(2, 2, "b")
	c.flush(0)
	c.flush(2)
	refusals := uint64(0)
	for range 200 {
		c.deliverRound()
		c.tick(10 * time.Millisecond)
		if c.answered[1] && c.answered[2] {
			break
		}
	}
	for i := range c.cores {
		refusals += c.cores[i].Stats().Refusals
	}
	if !c.answered[1] || !c.answered[2] || refusals == 0 {
		t.Fatalf("answered: %v, after %d refusals", c.answered, refusals)
	}
	c.deliverAll()
	for range 20 {
		c.tick(100 * time.Millisecond)
		c.deliverAll()
	}
	c.checkEqualLogs(2)
}

// TestNextReplicaReplacesSuspectedLeader checks that the next replica in LeaderOrder takes over when the leader is
// suspected.
func TestNextReplicaReplacesSuspectedLeader(t *testing.T) {
	for _, kind := range []Kind{KindMulti, KindFast} {
		q := Majority(5)
		if kind == KindFast {
			q = FastQuorums(5)
		}
		c := newCluster(t, kind, q, 5)
		c.propose(0, 1, "before")
		c.flush(0)
		c.deliverAll()
		c.down[0] = true
		for i := 1; i < 5; i++ {
			c.cores[i].Suspect(c.now, 1, true)
			c.flush(i)
		}
		c.deliverAll()
		if !c.cores[1].IsLeader() {
			t.Fatalf("protocol %d: replica 2 does not lead", kind)
		}
		c.propose(3, 2, "after")
		c.flush(3)
		c.deliverAll()
		c.tick(time.Second)
		c.deliverAll()
		if !c.answered[2] {
			t.Errorf("protocol %d: no response from the new leader", kind)
		}
		c.checkEqualLogs(2)
	}
}

// TestRestartReplaysRecords checks that a core continues correctly after replaying its records.
func TestRestartReplaysRecords(t *testing.T) {
	c := newCluster(t, KindMulti, Majority(3), 3)
	fresh, err := New(config(KindMulti, Majority(3), 3, 3))
	require.NoError(t, err)
	v := Value{ID: CommandID{Replica: 1, StartNumber: 1, Number: 1}, Command: &epaxos.Command{
		Requests: []epaxos.Request{{Payload: []byte("x")}},
	}}
	promise := Ballot{Number: 7, Replica: 2}
	fresh.Restore(Record{Promised: promise})
	fresh.Restore(Record{Slot: 1, Voted: true, Round: Round{promise, true}, Entry: Entry{v}, Decided: true})
	fresh.Restored(0)
	if ready := fresh.Ready(); len(ready.Execute) != 1 || ready.Execute[0].Value.ID != v.ID {
		t.Fatalf("executes %+v after the restart", ready.Execute)
	}
	fresh.Step(c.now, Envelope{From: 1, To: 3, Message: Prepare{Ballot: Ballot{Number: 6, Replica: 1}, From: 1}})
	ready := fresh.Ready()
	if len(ready.Messages) != 1 || ready.Messages[0].Message != (Refusal{Promised: promise}) {
		t.Fatalf("answers %+v to a ballot below its promise", ready.Messages)
	}
}

// TestVotesAreSavedFirst checks that promises and votes are saved before they are sent.
func TestVotesAreSavedFirst(t *testing.T) {
	for _, kind := range []Kind{KindBasic, KindMulti, KindFast} {
		q := Majority(3)
		if kind == KindFast {
			q = FastQuorums(3)
		}
		core, err := New(config(kind, q, 3, 3))
		require.NoError(t, err)
		core.Restored(0)
		ballot := Ballot{Number: 1, Replica: 1}
		prepare := Prepare{Ballot: ballot, From: 1, SingleSlot: kind == KindBasic}
		core.Step(0, Envelope{From: 1, To: 3, Message: prepare})
		if ready := core.Ready(); !ready.MustSync || len(ready.Messages) != 1 {
			t.Errorf("protocol %d promises without a sync: %+v", kind, ready)
		}
		core.Step(0, Envelope{From: 1, To: 3, Message: Accept{Round: Round{ballot, true}, Slot: 1}})
		if ready := core.Ready(); !ready.MustSync || len(ready.Messages) != 1 {
			t.Errorf("protocol %d votes without a sync: %+v", kind, ready)
		}
	}
}

func TestQuorumsMustIntersect(t *testing.T) {
	for _, q := range []Quorums{{2, 3, 0}, {6, 1, 0}, {0, 5, 0}, {3, 2, 0}} {
		if _, err := New(config(KindMulti, q, 1, 5)); err == nil {
			t.Errorf("quorums %+v of 5 were accepted", q)
		}
	}
	if _, err := New(config(KindFast, Quorums{3, 3, 3}, 1, 5)); err == nil {
		t.Error("fast quorums of 3 among 5 were accepted")
	}
	for n := 3; n <= 13; n++ {
		for kind, q := range map[Kind]Quorums{KindBasic: Majority(n), KindMulti: Flexible(n, 2), KindFast: FastQuorums(n)} {
			if _, err := New(config(kind, q, 1, n)); err != nil {
				t.Errorf("protocol %d with %d replicas: %v", kind, n, err)
			}
		}
	}
}

// TestInvalidMessagesAreIgnored checks that invalid messages neither change anything nor use up memory.
func TestInvalidMessagesAreIgnored(t *testing.T) {
	for _, kind := range []Kind{KindBasic, KindMulti, KindFast} {
		q := Majority(3)
		if kind == KindFast {
			q = FastQuorums(3)
		}
		core, err := New(config(kind, q, 2, 3))
		require.NoError(t, err)
		core.Restored(0)
		core.Ready()
		far := Slot(1) << 60
		ballot := Ballot{Number: 1, Replica: 1}
		for _, m := range []Message{
			Accept{Round: Round{ballot, true}, Slot: far}, Accept{Round: Round{ballot, true}}, Prepare{Ballot: ballot,
				From: far, SingleSlot: true},
			Decide{Slot: far, HasEntry: true}, Decide{}, Fetch{From: 1, To: far}, Fetch{From: far, To: 1},
			Vote{Ballot: ballot, Slot: far},
			Vote{}, Fill{Ballot: ballot, Slot: far}, Accepted{Slot: far}, Accepted{}, Promise{}, Refusal{}, FetchCommand{},
			Propose{},
			Forward{Values: []Value{{}}}, nil,
		} {
			core.Step(0, Envelope{From: 1, To: 2, Message: m})
			core.Step(0, Envelope{From: 2, To: 2, Message: m})
			core.Step(0, Envelope{From: 9, To: 2, Message: m})
			core.Ready()
		}
	}
}

// TestForwardedCommandIsReady checks that HasReady returns true if there are forwarded commands, because the node
// would not call Ready otherwise.
func TestForwardedCommandIsReady(t *testing.T) {
	c := newCluster(t, KindMulti, Majority(3), 3)
	leader := c.cores[0]
	if !leader.IsLeader() || leader.HasReady() {
		t.Fatalf("leads %v, ready %v before any request", leader.IsLeader(), leader.HasReady())
	}
	leader.Step(c.now, Envelope{From: 2, To: 1, Message: Forward{Values: []Value{{
		ID: CommandID{Replica: 2, StartNumber: 1, Number: 99}, Command: &epaxos.Command{Requests: []epaxos.Request{{}}},
	}}}})
	if !leader.HasReady() || len(leader.Ready().Messages) != 2 {
		t.Error("the leader does not propose the forwarded command")
	}
}

// TestFetchGoesToReplicaWithDecisions checks that missing slots are requested from a replica that has them.
func TestFetchGoesToReplicaWithDecisions(t *testing.T) {
	for seed := range 20 {
		c := config(KindMulti, Majority(5), 2, 5)
		c.Rand = rand.New(rand.NewPCG(uint64(seed), 1))
		core, err := New(c)
		require.NoError(t, err)
		core.Restored(0)
		core.Step(time.Millisecond, Envelope{From: 3, To: 2, Message: Heartbeat{}})
		core.Step(time.Millisecond, Envelope{From: 4, To: 2, Message: Heartbeat{Decided: 3}})
		core.Tick(time.Second)
		asked := 0
		for _, e := range core.Ready().Messages {
			if m, fetch := e.Message.(Fetch); fetch {
				asked++
				if e.To != 4 || m != (Fetch{From: 1, To: 3}) {
					t.Errorf("replica %d received %+v", e.To, m)
				}
			}
		}
		if asked != 1 {
			t.Errorf("%d replicas received a request", asked)
		}
	}
}
