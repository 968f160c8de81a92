package sim_test

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/sim"
)

var reconnects = flag.Int("reconnects", 0,
	"how many reconnects of watchers TestWatchesMissNoChange sees; 0 is 2500, or 300 with -short")

// TestWatchesMissNoChange checks that a watcher receives each change exactly once, in the order of its key. If this is
// not possible any more, it must resync and receive the current values at a single point in time. To make this
// difficult, watchers often switch to another replica or lose a response, while replicas crash, damage their
// files and begin new epochs. A replica may only ask for a resync if it has lost a change.
func TestWatchesMissNoChange(t *testing.T) {
	longtest.Slow(t)
	began := time.Now()
	wanted := flagOrDefault(*reconnects, 2500)
	var total sim.Report
	summary := func() string {
		return fmt.Sprintf("%d reconnects of %d watches in %d clusters: %d events, %d resyncs, %d reads of files, "+
			"%d damaged files, %d changes in histories; %d crashes, "+
			"%d frames lost, %d epochs ended, %d states taken over; %v of simulated time, %v, %v of processor",
			total.WatchReconnects, total.Watches, total.Seeds, total.WatchEvents, total.WatchResyncs,
			total.WatchFileReads, total.JournalFaults, total.HistoryChanges, total.Crashes, total.LostFrames,
			total.EpochsEnded,
			total.StatesInstalled, total.SimulatedTime.Round(time.Second), time.Since(began).Round(time.Second), cpuTime())
	}
	runClustersUntil(t, &total, sim.Options{WatchWorkload: true}, func() bool { return total.WatchReconnects >= wanted }, summary)
	if wanted > 1000 && (total.WatchEvents < total.WatchReconnects/2 || total.WatchResyncs == 0 || total.WatchFileReads == 0 || total.WatchResyncs > total.WatchReconnects/2) {
		t.Errorf("too few outcomes of some kind")
	}
}
