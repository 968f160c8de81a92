package replica_test

import (
	"testing"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

func TestReadsOfOneUserDoNotDelayOthers(t *testing.T) {
	c := newTestCluster(t, 1)
	c.put(0, "k", string(make([]byte, 256<<10)))
	c.settle(0)
	var read replica.Read
	for range 100 {
		_, read.Payload, read.Footprint = c.ask(0, wire.Op{Kind: wire.OpGet, Key: []byte("k")}, true)
	}
	read.Proposal, read.User, read.Consistency = epaxos.ProposalID(1000), wire.FirstUser, wire.Stale
	if err := c.nodes[0].Read(c.now, read); err != nil {
		t.Fatal(err)
	}
	c.turn(0)
	c.want(read.Proposal)
}
