package replica_test

import (
	"flag"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/storage/diskstore"
)

var diskMegabytes = flag.Int("transfer-megabytes", 1, "of state that goes to a replica on disk")

// onDisk moves a replica to a directory on disk.
type onDisk struct {
	*testCluster
	disk    *diskstore.Store
	options diskstore.Options
	replica int
}

func newOnDisk(c *testCluster, replica int) *onDisk {
	c.t.Helper()
	d := &onDisk{testCluster: c, replica: replica, options: diskstore.Options{
		Dir: filepath.Join(c.t.TempDir(), "data"), MemTableBytes: 8 << 20,
		Identity: diskstore.Identity{Replica: uint32(replica + 1), Incarnation: 1},
	}}
	if err := diskstore.Create(d.options); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = d.disk.Close() })
	d.restart()
	return d
}

// restart stops the replica without saving its changes, and starts it again.
func (d *onDisk) restart() {
	d.t.Helper()
	if d.disk != nil {
		if err := d.disk.Close(); err != nil {
			d.t.Fatal(err)
		}
	}
	var err error
	if d.disk, err = diskstore.Open(d.options); err != nil {
		d.t.Fatal(err)
	}
	d.configs[d.replica].Store = d.disk
	d.start(d.replica)
}

// equals checks that the state on disk is the same as that of another replica.
func (d *onDisk) equals(other int) {
	d.t.Helper()
	for _, i := range []int{other, d.replica} {
		if err := d.nodes[i].Flush(); err != nil {
			d.t.Fatal(err)
		}
	}
	want := dump(d.t, d.stores[other])
	at := 0
	err := d.disk.Scan(nil, nil, func(key, value []byte) error {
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

// A learner on disk is restarted during the transfer and then promoted. It should end up with the same state as the
// other replicas, which use the store in memory. This checks that both stores stage, adopt, hold and compare states
// in the same way.
func TestTransferToDisk(t *testing.T) {
	c := newTestCluster(t, 3)
	c.rate = replica.TransferConfig{BytesPerSecond: 1 << 30}
	for i := range c.nodes {
		c.crash(i)
	}
	c.meet()
	value := strings.Repeat("x", 4096)
	for k := range *diskMegabytes << 8 {
		c.put(k%3, fmt.Sprintf("key%07d", k), value)
		if k%100 == 99 {
			c.settle(0)
		}
	}
	c.settle(time.Second)
	one := c.addReplica()
	d := newOnDisk(c, 3)
	c.apart(4)
	c.want1(c.reconfigure(0, func(m *wire.Members) { learn(m, one) }))
	parts := 0
	c.lost = partsUpTo(&parts, *diskMegabytes*2)
	c.meet()
	c.settle(time.Second)
	if c.role(3) != replica.Joining || parts < *diskMegabytes*2 {
		t.Fatalf("the test shows nothing: a %v after %d parts", c.role(3), parts)
	}
	d.restart()
	c.lost = nil
	began := time.Now()
	c.meet()
	c.settle(5 * time.Second)
	c.meet()
	t.Logf("%d MiB in %v", *diskMegabytes, time.Since(began))
	if s := c.nodes[3].Status().Transfer; c.role(3) != replica.Learner || s.Bytes > uint64(*diskMegabytes)<<19*13/10 {
		t.Fatalf("it is a %v; after the restart it began anew: %+v", c.role(3), s)
	}
	c.fill(60, "later")
	c.settle(2 * time.Second)
	d.equals(0)
	d.restart()
	c.fill(30, "after a restart")
	c.meet()
	c.settle(3 * time.Second)
	d.equals(0)
	c.want1(c.reconfigure(1, func(m *wire.Members) { grow(m, one) }))
	c.fill(30, "promoted")
	c.settle(3 * time.Second)
	id := c.put(3, "own", "value")
	c.settle(2 * time.Second)
	c.want(id)
	d.equals(0)
	d.restart()
	c.meet()
	c.settle(2 * time.Second)
	if c.role(3) != replica.Voter || !c.nodes[3].Admitted() {
		t.Errorf("after a restart it is a %v", c.role(3))
	}
}
