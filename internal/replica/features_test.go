package replica_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

func TestRequestAboveTheFormatLevelIsRefused(t *testing.T) {
	c := newTestCluster(t, 1)
	members, _ := c.nodes[0].Members()
	get := epaxos.Request{Payload: wire.AppendOp(nil, &wire.Op{Kind: wire.OpGet, Key: []byte("k")})}
	request := newRequest(1, get, epaxos.Footprint{{Mode: epaxos.Read, Key: "k"}})
	request.Consistency = wire.Stale
	request.Feature = "the future"

	request.FormatLevel = members.Format + 1
	require.ErrorContains(t, c.nodes[0].Propose(c.now, request), "the future needs format level")
	require.ErrorContains(t, c.nodes[0].Read(c.now, request), "epaxos member raise-format")

	request.FormatLevel = members.Format
	require.NoError(t, c.nodes[0].Read(c.now, request))
	request.Proposal++
	require.NoError(t, c.nodes[0].Propose(c.now, request))
}
