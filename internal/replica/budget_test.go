package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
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
	if err := c.nodes[i].Read(c.now, replica.Request{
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
			result, err := state.Query(a.Snapshot, a.Unsaved, state.NewMachine(kv.Machine{}), f, wire.Format, payload)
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
			answered += len(answers)
			if answered < many && !n.Busy() {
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
