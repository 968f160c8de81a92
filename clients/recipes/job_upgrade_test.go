package recipes_test

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
)

// machineWithOldJobs stores the jobs whose IDs begin with "old" as a cluster below format level 4 has: without a state.
type machineWithOldJobs struct{ kv.Machine }

type oldView struct{ execution.View }

func (oldView) FormatLevel() uint32 { return wire.FormatOfJobs - 1 }

func (m machineWithOldJobs) Apply(view execution.View, payload []byte) ([]byte, error) {
	op, _ := wire.DecodeOp(payload)
	if len(op.Then) > 0 && op.Then[0].Kind == wire.OpPut && bytes.Contains(op.Then[0].Key, []byte("/0000/old")) {
		view = oldView{view}
	}
	return m.Machine.Apply(view, payload)
}

func TestJobsFromBeforeTheUpgradeAreTaken(t *testing.T) {
	longtest.Slow(t)
	cluster := servertest.NewCluster(t, 1)
	cluster.Machine = machineWithOldJobs{}
	cluster.Start(0)
	ctx := contextWithTimeout(t, time.Minute)
	client := cluster.Dial(ctx)
	f := jobFixture{t, ctx, client, recipes.NewJobQueue(t.Name())}
	putAll := func(prefix string, count int, due time.Time) {
		txn := client.Txn(f.ctx)
		for i := range count {
			txn.Then(clients.OpPut(f.queue.Key(fmt.Sprint(prefix, i), due), []byte("payload")))
		}
		_, err := txn.Commit()
		require.NoError(t, err)
	}
	const oldJobs, newJobs = 20, 600
	putAll("old", oldJobs, time.Time{})
	putAll("old-later", 1, time.Now().Add(time.Hour))
	putAll("new", newJobs, time.Time{}) // their keys come first, and fill several pages
	f.requireCounts(recipes.JobStats{Due: oldJobs + newJobs, Later: 1})
	require.Len(t, f.waiting(), oldJobs+newJobs+1)
	oldLeft := oldJobs
	for taken := 0; oldLeft > 0; taken++ {
		require.Less(t, taken, newJobs/2, "violation of progress: %d old jobs wait behind the new ones", oldLeft)
		if f.take(unhurried, 1).ID[0] == 'o' {
			oldLeft--
		}
	}
}
