package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// submit sends an operation, as a command or as a stale read.
func (c *testCluster) submit(i int, op wire.Op, stale bool) (id epaxos.ProposalID, payload []byte, f epaxos.Footprint) {
	c.t.Helper()
	payload = wire.AppendOp(nil, &op)
	f, err := kv.Machine{}.Footprint(payload)
	require.NoError(c.t, err)
	if !stale {
		return c.propose(i, epaxos.Request{Payload: payload}, f), payload, f
	}
	c.lastProposal++
	if err := c.nodes[i].Read(c.now, replica.Read{
		Proposal: c.lastProposal, Payload: payload, Footprint: f, Consistency: wire.Stale,
	}); err != nil {
		c.t.Fatal(err)
	}
	return c.lastProposal, payload, f
}

// A range read must be executed outside of the turn, using the state at its place in the order. It must not include
// later writes, regardless of whether they have been saved.
func TestRangeReadsDoNotBlock(t *testing.T) {
	for _, stale := range []bool{false, true} {
		for _, saved := range []bool{false, true} {
			c := newTestCluster(t, 3)
			c.put(0, "k1", "first")
			c.put(0, "k2", "first")
			c.runFor(0)
			if saved {
				c.runFor(time.Second)
			}
			id, payload, f := c.submit(0, wire.Op{Kind: wire.OpRange, Key: []byte("k")}, stale)
			c.runFor(0)
			c.put(0, "k1", "second")
			c.put(0, "k3", "second")
			c.runFor(time.Second)
			a := c.mustAnswer(id)
			if a.Snapshot == nil || len(a.Token.Deps) == 0 {
				t.Fatalf("stale %t, saved %t: the replica itself has read the range: %+v", stale, saved, a)
			}
			result, err := state.Query(a.Snapshot, a.Unsaved, kv.Machine{}, f, payload)
			a.Snapshot.Close()
			require.NoError(t, err)
			content := ""
			if r, err := wire.DecodeResult(result); err != nil {
				t.Fatal(err)
			} else {
				for _, p := range r.Pairs {
					content += fmt.Sprintf("%s=%s ", p.Key, p.Value)
				}
			}
			if content != "k1=first k2=first " {
				t.Errorf("violation of linearizability: stale %t, saved %t: the range shows %s", stale, saved, content)
			}
		}
	}
}

// The work of a turn must be limited, even if many commands become executable at once. The next turns must do the rest.
func TestTurnsAreBounded(t *testing.T) {
	const many = 400
	for _, stale := range []bool{false, true} {
		c := newTestCluster(t, 1)
		c.put(0, "k", string(make([]byte, 256<<10)))
		c.runFor(time.Second)
		for range many {
			c.submit(0, wire.Op{Kind: wire.OpGet, Key: []byte("k")}, stale)
		}
		n, turns, answered := c.nodes[0], 0, 0
		for ; answered < many && turns < 2*many; turns++ {
			_, err := n.Save(c.now)
			require.NoError(t, err)
			answers, err := n.Execute(c.now)
			require.NoError(t, err)
			bytes := 0
			for i := range answers {
				bytes += len(answers[i].Result)
			}
			if bytes > 32<<20 {
				t.Fatalf("violation of boundedness: a turn answers %d bytes", bytes)
			}
			if answered += len(answers); answered < many && !n.Busy() {
				t.Fatalf("violation of progress: the replica rests after %d of %d answers", answered, many)
			}
		}
		if stale && turns < many/64 || answered < many { // reads with large results run outside of the turn
			t.Errorf("stale %t: %d answers in %d turns", stale, answered, turns)
		}
	}
}

// A read must be skipped if there is no client waiting for its result any more.
func TestUnawaitedReadsAreSkipped(t *testing.T) {
	c := newTestCluster(t, 1)
	c.put(0, "k", "v")
	c.runFor(time.Second)
	c.configs[0].IsAwaited = func(epaxos.ProposalID) bool { return false }
	c.crash(0)
	c.exchangeHellos()
	for _, stale := range []bool{false, true} {
		for _, op := range []wire.Op{{Kind: wire.OpGet, Key: []byte("k")}, {Kind: wire.OpRange}} {
			id, _, _ := c.submit(0, op, stale)
			c.runFor(0)
			if a := c.mustAnswer(id); !a.Aborted || a.Snapshot != nil || a.Result != nil {
				t.Errorf("stale %t, kind %d: it is answered with %+v", stale, op.Kind, a)
			}
		}
	}
}

func TestManySmallWritesAreSavedInParts(t *testing.T) {
	const txnKeys = 1000
	c := newTestCluster(t, 1)
	for txn := range 3 * replica.UnsavedWritesMax / txnKeys {
		op := wire.Op{Kind: wire.OpTxn}
		for i := range txnKeys {
			op.Then = append(op.Then, wire.Op{Kind: wire.OpPut, Key: fmt.Append(nil, txn, "/", i)})
		}
		c.execute(0, op)
		if unsaved := c.nodes[0].State().PendingCount(); unsaved >= replica.UnsavedWritesMax {
			t.Fatalf("violation of boundedness: %d writes are unsaved", unsaved)
		}
	}
}

// Rule U18: all voters know that one of them is saturated, until it has caught up or falls silent.
func TestVotersLearnOfASaturatedOne(t *testing.T) {
	c := newTestCluster(t, 3)
	store := &stuckScanStore{Store: c.stores[2]}
	c.configs[2].Store = store
	for i := range c.nodes {
		c.start(i)
	}
	c.exchangeHellos()
	saturatedAfter := func(d time.Duration) []bool {
		c.runFor(d)
		return []bool{c.nodes[0].AnySaturated(), c.nodes[1].AnySaturated(), c.nodes[2].AnySaturated()}
	}
	require.NotContains(t, saturatedAfter(time.Second), true)
	store.stuck = true
	c.proposeAs("", scanOfEve)
	require.NotContains(t, saturatedAfter(100*time.Millisecond), true)
	require.NotContains(t, saturatedAfter(time.Second), false, "violation of boundedness: a voter does not know")
	require.NotContains(t, saturatedAfter(3*time.Second), false, "the report is not repeated")
	store.stuck = false
	require.NotContains(t, saturatedAfter(time.Second/2), true, "violation of progress")

	for _, short := range []bool{true, false} {
		c.nodes[1].SetShortOfMemory(short, "")
		require.NotContains(t, saturatedAfter(time.Second/2), !short, "violation of boundedness: rule U19")
	}

	store.stuck = true
	c.proposeAs("", wire.Op{Kind: wire.OpDeleteRange, Key: []byte("f/"), End: []byte("f0")})
	require.NotContains(t, saturatedAfter(time.Second), false)
	c.crash(2) // nobody suspects it, as with a full disk
	c.runFor(2 * time.Second)
	require.False(t, c.nodes[0].AnySaturated(), "violation of progress: the last report still counts")
}

// Rule U19. Either condition alone is common: after a restart, or with sustained writes and little memory.
func TestVoterThatIsBehindAndShortOfMemoryNamesAUser(t *testing.T) {
	c := newTestCluster(t, 3)
	store := &stuckScanStore{Store: c.stores[2]}
	c.configs[2].Store = store
	for i := range c.nodes {
		c.start(i)
	}
	c.exchangeHellos()
	namedWith := func(short bool) []string {
		c.nodes[2].SetShortOfMemory(short, "eve")
		c.runFor(time.Second)
		return c.nodes[0].HeaviestUsers()
	}
	require.Empty(t, namedWith(true), "violation of progress: the voter is not behind")
	store.stuck = true
	c.proposeAs("", scanOfEve)
	require.Equal(t, []string{"eve"}, namedWith(true), "violation of boundedness: a voter does not know")
	require.Empty(t, namedWith(false), "violation of progress: the voter has enough memory")
	require.NotEmpty(t, namedWith(true))
	c.crash(2)
	c.runFor(2 * time.Second)
	require.Empty(t, c.nodes[0].HeaviestUsers(), "violation of progress: the last report still counts")
}

// Rule U22.
func TestVotersLearnOfDelayedUsersAtOnce(t *testing.T) {
	c := newTestCluster(t, 3)
	c.exchangeHellos()
	c.runFor(time.Second)
	for _, users := range [][]string{{"bob"}, {"ann", "bob"}, nil, {"eve"}} {
		c.nodes[2].SetDelayedUsers(users)
		c.runFor(50 * time.Millisecond)
		require.Equal(t, users, c.nodes[0].DelayedUsers(), "violation of progress: a voter does not know")
	}
	c.crash(2)
	c.runFor(2 * time.Second)
	require.Empty(t, c.nodes[0].DelayedUsers(), "violation of progress: the last report still counts")
}

// Rule U22.
func TestSuspendedUserOnlyDelaysItself(t *testing.T) {
	put := func(key string) wire.Op { return wire.Op{Kind: wire.OpPut, Key: []byte(key)} }
	for name, resume := range map[string]func(*testCluster){
		"the end":    func(c *testCluster) { c.nodes[0].SuspendUser("") },
		"a shortage": func(c *testCluster) { c.nodes[0].SetShortOfMemory(true, "") },
		"a write":    func(c *testCluster) { c.proposeAs("", put("e/")) },
		"a read": func(c *testCluster) {
			payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpGet, Key: []byte("e/")})
			require.NoError(t, c.nodes[0].Read(c.now, replica.Read{
				Proposal: 1000, Payload: payload, Footprint: epaxos.Footprint{{Mode: epaxos.Read, Key: "e/"}},
				Consistency: wire.Linearizable,
			}))
		},
	} {
		c, _ := newStuckCluster(t)
		c.nodes[0].SuspendUser("eve")
		eve, bob := c.proposeAs("eve", put("e/")), c.proposeAs("bob", put("b/"))
		c.runFor(100 * time.Millisecond)
		c.mustAnswer(bob)
		require.NotContains(t, c.answers, eve, "violation of boundedness: the user is not suspended")
		resume(c)
		c.runFor(100 * time.Millisecond)
		require.Contains(t, c.answers, eve, "violation of progress: after %s", name)
	}
}

// Rule U22: the dependency graph does not show that such a write waits for an expiry.
func TestWriteOfAnOverdueKeyLiftsASuspension(t *testing.T) {
	c, _ := newStuckCluster(t)
	c.proposeAs("eve", withTTL(wire.OpPut, "e/", time.Second))
	c.runFor(100 * time.Millisecond)
	c.nodes[0].SuspendUser("eve")
	c.runFor(2 * time.Second)
	write := c.proposeAs("", wire.Op{Kind: wire.OpPut, Key: []byte("e/")})
	c.runFor(100 * time.Millisecond)
	require.Contains(t, c.answers, write, "violation of progress: a write waits for a suspended expiry")
}

// Rules U22 and L17.
func TestQuiescenceLiftsASuspension(t *testing.T) {
	c := newTestCluster(t, 3)
	c.nodes[0].SuspendUser("eve")
	write := c.submitPuts("eve", "e/", 1)
	c.runFor(100 * time.Millisecond)
	require.NotContains(t, c.answers, write)
	c.nodes[0].Deliver(c.now, 2, wire.FrameHeader{}, []epaxos.Message{epaxos.Quiesce{Epoch: 1}})
	c.runFor(100 * time.Millisecond)
	require.Contains(t, c.answers, write, "violation of progress: a global command waits for a suspended backlog")
}
