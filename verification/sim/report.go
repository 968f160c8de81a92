package sim

import (
	"fmt"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Report contains the statistics of one or more runs. We use them to check that the simulator still tests what it
// should.
type Report struct {
	Trace        uint64 // fingerprint of all events
	Seeds        int
	Meaningful   int // runs with enough responses and faults, see IsMeaningful
	Answered     int
	Unknown      int // requests without a response because of a crash
	Refused      int
	OfSession    int // session reads
	Stale        int
	Named        int // answered requests of sessions
	Duplicates   int // responses to copies of requests that were already done
	Settled      int // abandoned requests that were applied
	NotApplied   int // requests that were never applied
	Restarts     int // of clients
	Snapshots    int
	Tally        Tally
	Watches      int
	Reconnects   int // of watchers
	Resyncs      int // of watchers
	Events       int // received by watchers
	Crashes      int
	Lost         int // replicas that never returned
	LostFrames   int
	Epochs       int             // ended epochs
	Installed    int             // states that replicas have installed from others
	UnknownPeers int             // hellos between replicas that do not know each other
	Voided       int             // requests that an epoch has left unfinished
	Departed     int             // removed replicas that have stopped
	Superseded   int             // refused Reconfigures
	Expired      int             // keys
	Released     int             // keys that were deleted with their leases
	Denied       int             // requests of users
	Deferred     int             // attempts of requests that needed a larger budget
	Raised       int             // collections of deleted keys, counted on one replica
	Dropped      int             // deleted groups of logs
	Faults       [faultKinds]int // by kind; only those that had an effect
	Finished     bool            // all requests have finished after the last fault, and all checks have passed
	Stats        epaxos.Stats
	Elapsed      time.Duration // simulated time
	Lines        []string      // the trace, with Options.Log
}

// The minimum for a meaningful run.
const (
	meaningfulAnswers = 200
	meaningfulKinds   = 3
)

// IsMeaningful reports whether a run had enough responses and kinds of faults, and finished.
func (r *Report) IsMeaningful() bool {
	kinds := 0
	for kind, n := range r.Faults {
		if n > 0 && FaultKind(kind) != Rush {
			kinds++
		}
	}
	return r.Answered >= meaningfulAnswers && kinds >= meaningfulKinds && r.Finished
}

// Add adds the statistics of another report.
func (r *Report) Add(o Report) {
	r.Seeds += o.Seeds
	r.Meaningful += o.Meaningful
	r.Answered += o.Answered
	r.Unknown += o.Unknown
	r.Refused += o.Refused
	r.OfSession += o.OfSession
	r.Stale += o.Stale
	r.Named += o.Named
	r.Duplicates += o.Duplicates
	r.Settled += o.Settled
	r.NotApplied += o.NotApplied
	r.Restarts += o.Restarts
	r.Snapshots += o.Snapshots
	r.Tally.add(o.Tally)
	r.Watches += o.Watches
	r.Reconnects += o.Reconnects
	r.Resyncs += o.Resyncs
	r.Events += o.Events
	r.Crashes += o.Crashes
	r.Lost += o.Lost
	r.LostFrames += o.LostFrames
	r.Expired += o.Expired
	r.Released += o.Released
	r.Denied += o.Denied
	r.Deferred += o.Deferred
	r.Raised += o.Raised
	r.Dropped += o.Dropped
	r.Epochs += o.Epochs
	r.Installed += o.Installed
	r.UnknownPeers += o.UnknownPeers
	r.Voided += o.Voided
	r.Departed += o.Departed
	r.Superseded += o.Superseded
	for kind, n := range o.Faults {
		r.Faults[kind] += n
	}
	r.Elapsed += o.Elapsed
	addStats(&r.Stats, o.Stats)
}

// tally adds the counters of a core that stops.
func (sim *simulator) tally(h *host) {
	if h.core != nil {
		addStats(&sim.report.Stats, h.core.Stats())
	}
}

func addStats(t *epaxos.Stats, s epaxos.Stats) {
	t.Led += s.Led
	t.Fast += s.Fast
	t.Slow += s.Slow
	t.Recoveries += s.Recoveries
	t.Validations += s.Validations
	t.Waits += s.Waits
	t.NoOps += s.NoOps
	t.Reproposed += s.Reproposed
	t.Refusals += s.Refusals
	t.Forwarded += s.Forwarded
	t.Late += s.Late
	t.Malformed += s.Malformed
	t.Fetched += s.Fetched
	t.Forgotten += s.Forgotten
}

// String returns a summary in one line.
func (r Report) String() string {
	s := r.Stats
	text := fmt.Sprintf("%d of %d runs are meaningful; answered %d, unknown %d, refused %d; of sessions %d, "+
		"duplicates %d, settled %d, not applied %d, clients restarted %d, reads by token %d, stale %d; increments %d; "+
		"snapshots %d, watches %d, reconnects %d, resyncs %d, events %d; denied %d, released %d; "+
		"fast %d, slow %d, recovered %d, validated %d, waited %d, no-op %d, proposed again %d, fetched %d, "+
		"forwarded %d, late %d, deferred %d; "+
		"crashes %d, lost %d, frames lost %d; forgotten %d, groups deleted %d, floors raised %d; epochs ended %d, "+
		"states installed %d, unknown peers %d, void %d, superseded %d, departed %d; faults",
		r.Meaningful, r.Seeds, r.Answered, r.Unknown, r.Refused, r.Named, r.Duplicates, r.Settled, r.NotApplied, r.Restarts,
		r.OfSession, r.Stale, r.Tally.Acknowledged+r.Tally.Resolved, r.Snapshots,
		r.Watches, r.Reconnects, r.Resyncs, r.Events, r.Denied, r.Released,
		s.Fast, s.Slow, s.Recoveries, s.Validations, s.Waits, s.NoOps, s.Reproposed, s.Fetched, s.Forwarded, s.Late,
		r.Deferred, r.Crashes, r.Lost, r.LostFrames,
		s.Forgotten, r.Dropped, r.Raised, r.Epochs, r.Installed, r.UnknownPeers, r.Voided, r.Superseded, r.Departed)
	var kinds []string
	for kind, n := range r.Faults {
		kinds = append(kinds, fmt.Sprintf("%v %d", FaultKind(kind), n))
	}
	return text + " " + strings.Join(kinds, ", ")
}
