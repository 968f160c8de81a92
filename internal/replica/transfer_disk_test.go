package replica_test

import (
	"flag"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

var diskMegabytes = flag.Int("transfer-megabytes", 1, "of state that goes to a replica on disk")

// diskReplica moves a replica to a directory on disk.
type diskReplica struct {
	*testCluster
	disk         *diskstore.Store
	options      diskstore.Options
	replicaIndex int
}

func newDiskReplica(c *testCluster, replica int) *diskReplica {
	c.t.Helper()
	d := &diskReplica{testCluster: c, replicaIndex: replica, options: diskstore.Options{
		Dir: filepath.Join(c.t.TempDir(), "data"), MemTableBytes: 8 << 20,
		Identity: diskstore.Identity{Replica: uint32(replica + 1), Incarnation: 1},
	}}
	require.NoError(c.t, diskstore.Create(d.options))
	c.t.Cleanup(func() { _ = d.disk.Close() })
	d.restart()
	return d
}

// restart stops the replica without saving its changes, and starts it again.
func (d *diskReplica) restart() {
	d.t.Helper()
	if d.disk != nil {
		require.NoError(d.t, d.disk.Close())
	}
	var err error
	d.disk, err = diskstore.Open(d.options)
	require.NoError(d.t, err)
	d.configs[d.replicaIndex].Store = d.disk
	d.start(d.replicaIndex)
}

// checkSameStateAs checks that the state on disk is the same as that of another replica.
func (d *diskReplica) checkSameStateAs(other int) {
	d.t.Helper()
	for _, i := range []int{other, d.replicaIndex} {
		require.NoError(d.t, d.nodes[i].Flush())
	}
	want := dumpStore(d.t, d.stores[other])
	at := 0
	err := storage.ScanValues(d.disk, nil, nil, func(key, value []byte) error {
		if at >= len(want) || want[at] != fmt.Sprintf("%q=%x", key, value) {
			return fmt.Errorf("key %d is %q", at, key)
		}
		at++
		return nil
	})
	if err != nil || at != len(want) {
		d.t.Fatalf("violation of order: the state on disk differs at key %d of %d: %v", at, len(want), err)
	}
}

// A learner on disk is restarted during the transfer and then promoted. It must end up with the same state as the other
// replicas, which use the store in memory. This checks that both stores stage, adopt, hold and compare states in the
// same way.
func TestTransferToDisk(t *testing.T) {
	c := newTestCluster(t, 3)
	c.transfer = replica.TransferConfig{BytesPerSecond: 1 << 30}
	for i := range c.nodes {
		c.crash(i)
	}
	c.exchangeHellos()
	value := strings.Repeat("x", 4096)
	for k := range *diskMegabytes << 8 {
		c.put(k%3, fmt.Sprintf("key%07d", k), value)
		if k%100 == 99 {
			c.runFor(0)
		}
	}
	c.runFor(time.Second)
	member := c.addReplica()
	d := newDiskReplica(c, 3)
	c.isolate(4)
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, member) }))
	chunks := 0
	c.drop = dropChunksAfter(&chunks, *diskMegabytes*2)
	c.exchangeHellos()
	c.runFor(time.Second)
	if c.role(3) != replica.Joining || chunks < *diskMegabytes*2 {
		t.Fatalf("the test shows nothing: a %v after %d parts", c.role(3), chunks)
	}
	d.restart()
	c.drop = nil
	began := time.Now()
	c.exchangeHellos()
	c.runFor(5 * time.Second)
	c.exchangeHellos()
	t.Logf("%d MiB in %v", *diskMegabytes, time.Since(began))
	if s := c.nodes[3].Status().Transfer; c.role(3) != replica.Learner || s.Bytes > uint64(*diskMegabytes)<<19*13/10 {
		t.Fatalf("it is a %v; after the restart it began again: %+v", c.role(3), s)
	}
	c.putKeys(60, "later")
	c.runFor(2 * time.Second)
	d.checkSameStateAs(0)
	d.restart()
	c.putKeys(30, "after a restart")
	c.exchangeHellos()
	c.runFor(3 * time.Second)
	d.checkSameStateAs(0)
	c.awaitReconfigure(c.reconfigure(1, func(m *wire.Members) { addVoter(m, member) }))
	c.putKeys(30, "promoted")
	c.runFor(3 * time.Second)
	id := c.put(3, "own", "value")
	c.runFor(2 * time.Second)
	c.mustAnswer(id)
	d.checkSameStateAs(0)
	d.restart()
	c.exchangeHellos()
	c.runFor(2 * time.Second)
	if c.role(3) != replica.Voter || !c.nodes[3].ProbationOver() {
		t.Errorf("after a restart it is a %v", c.role(3))
	}
}
