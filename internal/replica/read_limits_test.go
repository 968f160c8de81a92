package replica_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// startList begins a linearizable read of some prefixes at the first replica.
func (c *testCluster) startList(user string, prefixes ...string) (epaxos.ProposalID, error) {
	txn := wire.Op{Kind: wire.OpTxn}
	for _, p := range prefixes {
		txn.Then = append(txn.Then, wire.Op{Kind: wire.OpRange, Key: []byte(p), End: []byte(wire.PrefixEnd(p))})
	}
	c.lastProposal++
	read := replica.Request{Proposal: c.lastProposal, Payload: wire.AppendOp(nil, &txn), User: user, Consistency: wire.Linearizable}
	var err error
	read.Footprint, err = kv.Machine{}.Footprint(read.Payload)
	require.NoError(c.t, err)
	return read.Proposal, c.nodes[0].Read(c.now, read)
}

func (c *testCluster) mustStartList(user string, prefixes ...string) epaxos.ProposalID {
	id, err := c.startList(user, prefixes...)
	require.NoError(c.t, err)
	return id
}

// Queries share a small queue with the votes, so a user must not be able to fill it.
func TestQueriesStaySmall(t *testing.T) {
	c := newTestCluster(t, 3)
	c.setUser(wire.User{Name: "eve", Read: []string{"eve/"}})
	c.drop = func(e epaxos.Envelope) bool {
		if q, ok := e.Message.(epaxos.ReadQuery); ok {
			require.LessOrEqual(t, q.Footprint.Size(), 64<<10, "violation of boundedness: a query is too large")
			require.NotContains(t, fmt.Sprint(q.Footprint), "bob/", "violation of rights: a query has forbidden keys")
		}
		return false
	}
	var long []string
	for i := range 100 {
		long = append(long, fmt.Sprint("eve/", i, strings.Repeat("k", 4000)))
		c.mustStartList("eve", long[i])
	}
	large, forbidden := c.mustStartList("eve", long...), c.mustStartList("eve", "bob/")
	c.runFor(time.Second)
	require.Equal(t, state.Executed, c.mustAnswer(large).Status)
	require.Equal(t, state.Forbidden, c.mustAnswer(forbidden).Status)
}

func TestListFailsAtOnceOnAFullDisk(t *testing.T) {
	c := newTestCluster(t, 3)
	c.stores[0].SetFull(true)
	c.put(0, "x", "y")
	c.runFor(time.Second)
	_, err := c.startList("", "a")
	require.ErrorIs(t, err, replica.ErrDiskFull)
}

// newClusterWithStuckWrite returns a cluster in which a put of a1 waits for a local reader that has failed.
func newClusterWithStuckWrite(t *testing.T) *testCluster {
	c := newTestCluster(t, 3)
	c.setUser(wire.User{Name: "other", Read: []string{"b"}})
	c.reconfigure(0, func(m *wire.Members) {
		m.LocalReads = []wire.LocalPrefix{{Prefix: "a", Readers: []epaxos.ReplicaID{3}}}
	})
	c.runFor(time.Second)
	c.nodes[2] = nil
	c.put(0, "a1", "v")
	c.runFor(0)
	return c
}

func TestStuckListDoesNotDelayWritesOfAnotherRange(t *testing.T) {
	c := newClusterWithStuckWrite(t)
	c.put(0, "b1", "v")
	c.turn(0)
	c.mustStartList("", "a")
	c.mustStartList("", "b")
	c.runFor(0)
	put := c.put(1, "b2", "v")
	c.runFor(0)
	c.mustAnswer(put)
}
