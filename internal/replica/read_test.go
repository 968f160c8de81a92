package replica_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

func (c *testCluster) read(i int, key string, consistency wire.Consistency, token wire.ReadToken) epaxos.ProposalID {
	c.t.Helper()
	payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpGet, Key: []byte(key)})
	footprint, err := kv.Machine{}.Footprint(payload)
	require.NoError(c.t, err)
	c.lastProposal++
	if err := c.nodes[i].Read(c.now, replica.Request{
		Proposal: c.lastProposal, Payload: payload, Footprint: footprint, Consistency: consistency, Token: token,
	}); err != nil {
		c.t.Fatal(err)
	}
	return c.lastProposal
}

func (c *testCluster) resultValue(id epaxos.ProposalID) string {
	c.t.Helper()
	result, err := wire.DecodeResult(c.mustAnswer(id).Result)
	require.NoError(c.t, err)
	return string(result.Value)
}

// A read must include all writes that other replicas confirmed before it began, even if this replica has not received
// the decision.
func TestLinearizableRead(t *testing.T) {
	c := newTestCluster(t, 3)
	c.drop = func(e epaxos.Envelope) bool {
		_, commit := e.Message.(epaxos.Commit)
		return commit && e.To == 3
	}
	w := c.put(0, "k", "new")
	c.runFor(0)
	c.mustAnswer(w)
	stale, read := c.read(2, "k", wire.Stale, wire.ReadToken{}), c.read(2, "k", wire.Linearizable, wire.ReadToken{})
	c.runFor(0)
	if got := c.resultValue(stale); got != "" {
		t.Fatalf("the stale read shows %q: the test shows nothing", got)
	}
	if _, early := c.answers[read]; early {
		t.Fatalf("violation of linearizability: the read shows %q before its replica has executed the write",
			c.resultValue(read))
	}
	c.drop = nil
	c.runFor(5 * time.Second)
	if got := c.resultValue(read); got != "new" {
		t.Errorf("violation of linearizability: the read shows %q", got)
	}
}

// Rule Q4: a token also covers a write that has overtaken an earlier instance of its leader.
func TestSessionReadWaitsForItsToken(t *testing.T) {
	for _, overtakes := range []bool{false, true} {
		c := newTestCluster(t, 3)
		c.runFor(time.Second)
		if overtakes {
			c.drop = func(epaxos.Envelope) bool { return true }
			c.put(0, "stuck", "")
			c.runFor(0)
		}
		c.drop = func(e epaxos.Envelope) bool {
			_, commit := e.Message.(epaxos.Commit)
			return commit && e.To == 3
		}
		write := c.put(0, "k", "new")
		c.runFor(0)
		read := c.read(2, "k", wire.SessionConsistency, c.mustAnswer(write).Token)
		c.runFor(0)
		c.drop = nil
		c.runFor(5 * time.Second)
		require.Equal(t, "new", c.resultValue(read), "violation of linearizability: the read misses a write of its session")
	}
}

// Rule Q1: only the replies of other replicas tell this one about the write.
func TestReadIncludesAWriteThatItsReplicaHasMissed(t *testing.T) {
	c := newTestCluster(t, 3)
	c.drop = func(e epaxos.Envelope) bool { return e.To == 3 }
	write := c.put(0, "k", "new")
	c.runFor(0)
	c.mustAnswer(write)
	c.drop = nil
	read := c.read(2, "k", wire.Linearizable, wire.ReadToken{})
	c.runFor(5 * time.Second)
	require.Equal(t, "new", c.resultValue(read), "violation of linearizability: the read misses an acknowledged write")
}

// A write can be acknowledged while the replies to a staleness probe are in transit, so the state is only known to be
// as new as the query.
func TestAgeOfStaleReadCountsFromTheQuery(t *testing.T) {
	c := newTestCluster(t, 3)
	var late []epaxos.Envelope
	c.drop = func(e epaxos.Envelope) bool {
		if _, reply := e.Message.(epaxos.ReadReply); reply {
			late = append(late, e)
		}
		return e.To == 3
	}
	c.read(2, "k", wire.Stale, wire.ReadToken{})
	c.runFor(100 * time.Millisecond)
	write, writtenAt := c.put(0, "k", "new"), c.now
	c.runFor(100 * time.Millisecond)
	c.mustAnswer(write)
	c.nodes[2].Deliver(c.now, late[0].From, wire.FrameHeader{}, []epaxos.Message{late[0].Message})
	c.runFor(0)
	read := c.read(2, "k", wire.Stale, wire.ReadToken{})
	c.runFor(0)
	asOf := c.mustAnswer(read).AsOf
	require.NotZero(t, asOf)
	require.Less(t, asOf, writtenAt, "violation of linearizability: the state claims to include a write that it lacks")
}

// If a reply belongs to a query that was sent before a restart, it must not count for a new query (rule Q1).
func TestReadIgnoresRepliesFromBeforeRestart(t *testing.T) {
	c := newTestCluster(t, 3)
	var late []epaxos.Envelope
	c.drop = func(e epaxos.Envelope) bool {
		if _, reply := e.Message.(epaxos.ReadReply); reply {
			late = append(late, e)
		}
		return e.To == 3
	}
	c.read(2, "k", wire.Linearizable, wire.ReadToken{})
	c.runFor(0)
	if len(late) != 2 {
		t.Fatalf("%d replies, want 2", len(late))
	}
	c.nodes[2] = nil
	w := c.put(0, "k", "new")
	c.runFor(0)
	c.mustAnswer(w)
	c.crash(2)
	c.exchangeHellos()
	c.runFor(0)
	read := c.read(2, "k", wire.Linearizable, wire.ReadToken{})
	c.runFor(0)
	for _, e := range late[:2] {
		c.nodes[2].Deliver(c.now, e.From, wire.FrameHeader{}, []epaxos.Message{e.Message})
	}
	c.runFor(0)
	if _, early := c.answers[read]; early {
		t.Fatalf("violation of linearizability: the read shows %q", c.resultValue(read))
	}
	c.drop = nil
	c.runFor(5 * time.Second)
	if got := c.resultValue(read); got != "new" {
		t.Errorf("violation of linearizability: the read shows %q", got)
	}
}

func (c *testCluster) add(i int, key string, delta int64) epaxos.ProposalID {
	c.t.Helper()
	payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpAdd, Key: []byte(key), Delta: delta})
	footprint, err := kv.Machine{}.Footprint(payload)
	require.NoError(c.t, err)
	return c.propose(i, epaxos.Request{Payload: payload}, footprint)
}

// Additions are executed in different orders. If one of them is included in a read, all that were confirmed before it
// was proposed must be included as well (rule Q2). In this test, 100 and 1 are confirmed, then 10 is added, and the
// read must not return 110.
func TestReadShowsAddsInRealTimeOrder(t *testing.T) {
	for _, busy := range []bool{false, true} {
		c := newTestCluster(t, 3).withoutHomes()
		hidden := map[epaxos.ReplicaID]bool{2: true, 3: true} // replica 1 does not receive their commands
		c.drop = func(e epaxos.Envelope) bool {
			switch m := e.Message.(type) {
			case epaxos.PreAccept:
				return e.To == 1 && hidden[m.ID.Replica]
			case epaxos.Commit:
				return e.To == 1 && hidden[m.ID.Replica]
			}
			return false
		}
		first := c.add(1, "sum", 100)
		c.runFor(0)
		c.mustAnswer(first)
		read := c.read(0, "sum", wire.Linearizable, wire.ReadToken{})
		c.runFor(0)
		if _, early := c.answers[read]; early {
			t.Fatal("violation of linearizability: the read is served without the first add")
		}
		second := c.add(2, "sum", 1)
		c.runFor(0)
		c.mustAnswer(second)
		third := c.add(0, "sum", 10)
		c.runFor(0)
		c.mustAnswer(third)
		hidden[2] = false // the read point is reached, with the third add but without the second
		for range 100 {
			c.runFor(50 * time.Millisecond)
			if c.answers[read].Proposal == read {
				break
			}
			hidden[3] = c.now < 4*time.Second
			if busy { // there are always new additions, so the read becomes a command
				c.add(0, "sum", 1000)
			}
		}
		if got := c.resultValue(read); !strings.HasSuffix(got, "111") {
			t.Errorf("violation of linearizability: the read shows %s", got)
		}
	}
}

// A turn may end when only some of the ordered commands have been executed. A read must wait for the rest (rule Q2).
func TestReadWaitsForExecutionBacklog(t *testing.T) {
	c := newTestCluster(t, 3)
	c.configs[2].TurnWork = 1
	c.crash(2)
	c.exchangeHellos()
	var preAccepts, decided []epaxos.Message
	c.drop = func(e epaxos.Envelope) bool {
		switch e.Message.(type) {
		case epaxos.PreAccept:
			preAccepts = append(preAccepts, e.Message)
		case epaxos.Commit:
			decided = append(decided, e.Message)
		default:
			return false
		}
		return e.To == 3
	}
	for _, value := range []string{"old", "new"} {
		w := c.put(0, "k", value)
		c.runFor(0)
		c.mustAnswer(w)
	}
	read := c.read(2, "k", wire.Linearizable, wire.ReadToken{})
	c.runFor(0)
	slices.Reverse(decided) // so that the replica can order both at the same time
	c.nodes[2].Deliver(c.now, 1, wire.FrameHeader{}, append(preAccepts, decided...))
	c.runFor(0)
	if got := c.resultValue(read); got != "new" {
		t.Errorf("violation of linearizability: the read shows %q", got)
	}
}

// A read must not cause any writes to the disk.
func TestReadsDoNotWrite(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(0, "k", "v")
	c.runFor(5 * time.Second)
	before := c.stores[1].LastGroup()
	id := c.read(1, "k", wire.Linearizable, wire.ReadToken{})
	c.runFor(0)
	if got := c.resultValue(id); got != "v" || c.stores[1].LastGroup() != before {
		t.Errorf("it shows %q, and the log goes from group %d to %d", got, before, c.stores[1].LastGroup())
	}
}

// With a token, a client must see its own writes at another replica.
func TestSessionRead(t *testing.T) {
	c := newTestCluster(t, 3)
	c.drop = func(e epaxos.Envelope) bool {
		_, commit := e.Message.(epaxos.Commit)
		return commit && e.To == 2
	}
	w := c.put(0, "k", "mine")
	c.runFor(0)
	token := c.mustAnswer(w).Token
	read := c.read(1, "k", wire.SessionConsistency, token)
	other := c.read(1, "other", wire.SessionConsistency, token)
	c.runFor(0)
	if _, early := c.answers[read]; early {
		t.Fatal("violation of linearizability: the token is not awaited")
	}
	c.mustAnswer(other) // does not interfere, so the read must not wait for it
	c.drop = nil
	c.runFor(5 * time.Second)
	if got := c.resultValue(read); got != "mine" {
		t.Errorf("violation of linearizability: after its own write the session reads %q", got)
	}
	c.reconfigure(0, func(m *wire.Members) { m.E = 0 })
	c.runFor(2 * time.Second)
	late := c.read(2, "k", wire.SessionConsistency, token) // of the previous epoch
	c.runFor(0)
	if got := c.resultValue(late); got != "mine" {
		t.Errorf("violation of linearizability: in the next epoch the session reads %q", got)
	}
}

// If a read began before the end of its epoch, it must include the writes that are confirmed in the next epoch before
// the read is served.
func TestReadAcrossEpochs(t *testing.T) {
	c := newTestCluster(t, 3)
	c.drop = func(e epaxos.Envelope) bool { return e.To == 3 || e.From == 3 }
	read := c.read(2, "k", wire.Linearizable, wire.ReadToken{})
	c.runFor(0)
	c.reconfigure(0, func(m *wire.Members) { m.E = 0 })
	c.runFor(2 * time.Second)
	c.put(1, "k", "later")
	c.runFor(time.Second)
	c.drop = nil
	c.runFor(10 * time.Second)
	if got := c.resultValue(read); got != "later" {
		t.Errorf("violation of linearizability: it shows %q", got)
	}
}

func TestInvalidReadsAreRejected(t *testing.T) {
	c := newTestCluster(t, 1)
	for _, footprint := range []epaxos.Footprint{
		{{Mode: epaxos.Write, Key: "k"}}, {{Mode: epaxos.Read, Space: epaxos.SpaceSession, Key: "k"}},
	} {
		if err := c.nodes[0].Read(c.now, replica.Request{Footprint: footprint, Consistency: wire.Stale}); err == nil {
			t.Errorf("a read of %v is taken", footprint)
		}
	}
	err := c.nodes[0].Read(c.now, replica.Request{
		Consistency: wire.SessionConsistency, Token: wire.ReadToken{Epoch: 9},
		Footprint: epaxos.Footprint{{Mode: epaxos.Read, Key: "k"}},
	})
	if !errors.Is(err, replica.ErrBehind) {
		t.Errorf("a token of an epoch to come: %v", err)
	}
}

// A replica that is not a voter is unable to create tokens, so it must reject session reads. Otherwise, the next read
// may return an older value.
func TestLearnerRejectsSessionRead(t *testing.T) {
	c := newTestCluster(t, 3)
	w := c.put(0, "k", "v")
	c.runFor(5 * time.Second)
	token := c.mustAnswer(w).Token
	c.reconfigure(0, func(m *wire.Members) {
		m.Learners, m.Voters = m.Voters[2:], m.Voters[:2]
		m.F, m.E = 0, 0
	})
	c.runFor(5 * time.Second)
	if got := c.resultValue(c.readAndRun(2, "k", wire.Stale, token)); got != "v" {
		t.Errorf("the stale read shows %q", got)
	}
	payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpGet, Key: []byte("k")})
	err := c.nodes[2].Read(c.now, replica.Request{
		Proposal: 1 << 40, Payload: payload, Consistency: wire.SessionConsistency, Token: token,
		Footprint: epaxos.Footprint{{Mode: epaxos.Read, Key: "k"}},
	})
	if !errors.Is(err, replica.ErrNotVoter) {
		t.Errorf("violation of linearizability: a read of a session is served without a token: %v", err)
	}
}

// If a learner is unable to serve all reads in one turn, it must be idle after it has served the rest.
func TestLearnerBecomesIdle(t *testing.T) {
	c := newTestCluster(t, 3)
	c.configs[2].TurnWork = 1
	c.crash(2)
	c.exchangeHellos()
	c.put(0, "k", "v")
	c.reconfigure(0, func(m *wire.Members) {
		m.Learners, m.Voters = m.Voters[2:], m.Voters[:2]
		m.F, m.E = 0, 0
	})
	c.runFor(5 * time.Second)
	first, second := c.read(2, "k", wire.Stale, wire.ReadToken{}), c.read(2, "k", wire.Stale, wire.ReadToken{})
	c.turn(2)
	c.mustAnswer(first)
	if _, answered := c.answers[second]; answered || !c.nodes[2].Busy() {
		t.Fatal("one turn serves both: the test shows nothing")
	}
	c.turn(2)
	c.mustAnswer(second)
	if c.nodes[2].Busy() {
		t.Error("violation of progress: it begins one turn after the other with nothing to do")
	}
}

func (c *testCluster) readAndRun(i int, key string, consistency wire.Consistency, token wire.ReadToken) epaxos.ProposalID {
	c.t.Helper()
	id := c.read(i, key, consistency, token)
	c.runFor(0)
	return id
}

// The answers of the turn that ends an epoch must have tokens, even if the end cannot be saved because the disk is
// full.
func TestAnswersHaveTokensOnFullDisk(t *testing.T) {
	c := newTestCluster(t, 1)
	c.runFor(time.Second)
	w := c.put(0, "k", "v")
	c.reconfigure(0, func(*wire.Members) {})
	n := c.nodes[0]
	var found *replica.Answer
	for range 20 {
		_, err := n.Save(c.now)
		require.NoError(t, err)
		c.stores[0].SetFull(true)
		answers, err := n.Execute(c.now)
		c.stores[0].SetFull(false)
		require.NoError(t, err)
		for i := range answers {
			if answers[i].Proposal == w {
				found = &answers[i]
			}
		}
	}
	switch {
	case found == nil:
		t.Fatal("the write is not answered")
	case found.Token.Epoch != 1 || len(found.Token.Deps) != 1 || found.Token.Deps[0] == 0:
		t.Errorf("violation of linearizability: the answer has the token %+v", found.Token)
	}
	c.runFor(5 * time.Second)
	if members, _ := n.Members(); members.Epoch != 2 {
		t.Errorf("the epoch is %d", members.Epoch)
	}
}
