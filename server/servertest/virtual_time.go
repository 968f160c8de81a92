package servertest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/epaxos/epaxos/internal/memnet"
)

// drainTime is how long the clock runs on after a test. QUIC keeps a timer for each closed connection, and
// testing/synctest fails a test that leaves goroutines behind.
const drainTime = time.Minute

// InVirtualTime creates a cluster as NewRegions does, and runs a test with it in the virtual time of testing/synctest.
// The test starts the replicas. The clock only advances while all goroutines of the test wait, and then jumps to the
// next timer. So the test does not wait for round trips or leases, and a busy machine does not delay anything.
//
// Work takes no virtual time, and neither does the disk. The sockets of the cluster are in memory: connect with
// Cluster.Dial or Cluster.DialRegions. The clock stands still while a goroutine of the test waits for a real socket or
// for a sync.Mutex.
func InVirtualTime(t *testing.T, regions int, roundTrips []time.Duration, test func(*testing.T, *Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(drainTime) })
		test(t, newRegions(t, new(memnet.Network), regions, roundTrips))
	})
}
