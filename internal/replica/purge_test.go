package replica_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// Rule H18. At format level 4, the steps of an older client must remove the traces, as they do at an older replica.
// From the next level on, its first step is the whole purge, and rewrites nothing.
func TestPurgeOfAnOlderClient(t *testing.T) {
	for _, level := range []uint32{wire.FormatOfErasure - 1, wire.FormatOfErasure} {
		c := newTestCluster(t, 1)
		c.configs[0].Members.Format = level
		c.start(0)
		c.runFor(time.Second)
		session := c.openSession(0, time.Hour)
		c.put(0, "secret", "value")
		c.runFor(0)
		take := func() state.Status {
			payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpTake, Key: []byte("secret")})
			request := epaxos.Request{Session: session, Number: 1, Payload: payload}
			footprint, err := kv.Machine{}.Footprint(payload)
			require.NoError(t, err)
			id := c.propose(0, request, state.SessionFootprint(&request, footprint))
			c.runFor(0)
			return c.mustAnswer(id).Status
		}
		require.Equal(t, state.Executed, take())

		step := wire.PurgeStep{Name: "secret", IsKey: true}
		for isFirst := true; isFirst || len(step.Next) > 0; isFirst = false {
			control := wire.Control{Kind: wire.ControlPurgeStep, PurgeStep: &step}
			id := c.propose(0, epaxos.Request{Payload: wire.AppendControl(nil, &control)}, control.Footprint())
			c.runFor(0)
			step.Next = c.mustAnswer(id).Result
		}
		visibility, err := c.nodes[0].State().Visibility(wire.FirstUser)
		require.NoError(t, err)
		require.True(t, visibility.Hides("secret", &wire.InstanceSet{Epoch: 1}), "violation of privacy: level %d", level)
		require.False(t, visibility.Hides("other", &wire.InstanceSet{Epoch: 1}))
		isLevel4 := level < wire.FormatOfErasure
		require.Equal(t, isLevel4, c.countTombstones(0) == 0, "violation of determinism: level %d", level)
		require.Equal(t, isLevel4, take() == state.ResultPurged, "violation of determinism: level %d", level)
	}
}
