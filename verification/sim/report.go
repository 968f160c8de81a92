package sim

import (
	"fmt"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Report contains the statistics of one or more runs. We use them to check that the simulator still reaches all kinds
// of situations.
type Report struct {
	Fingerprint       uint64 // fingerprint of all events
	Seeds             int
	Meaningful        int // runs with enough responses and faults, see IsMeaningful
	Answered          int
	Unknown           int // requests without a response because of a crash
	Refused           int
	SessionReads      int
	StaleReads        int
	SessionRequests   int // answered requests of sessions
	Duplicates        int // responses to copies of requests that were already done
	Settled           int // abandoned requests that were applied
	NotApplied        int // requests that were never applied
	ClientRestarts    int
	Snapshots         int
	Increments        IncrementOutcomes
	Watches           int
	Reconnects        int
	Resyncs           int
	Events            int // events received by watchers
	Crashes           int
	LostReplicas      int // replicas that never returned
	LostFrames        int
	Epochs            int // ended epochs
	StatesInstalled   int // states that replicas have installed from others
	UnknownPeers      int // hellos between replicas that do not know each other
	Aborted           int // requests that an epoch has left unfinished
	Retired           int // removed replicas that have stopped
	RefusedChanges    int // refused Reconfigures
	ExpiredKeys       int
	LeasedKeysDeleted int                 // keys that were deleted with their leases
	Denied            int                 // requests that were denied for lack of rights
	Deferred          int                 // attempts of requests that needed a larger budget
	FloorsRaised      int                 // collections of deleted keys, counted on one replica
	GroupsTruncated   int                 // deleted groups of logs
	Faults            [faultKindCount]int // faults that had an effect, by kind
	Finished          bool                // all requests have finished after the last fault, and all checks have passed
	Stats             epaxos.Stats
	Elapsed           time.Duration // simulated time
	Trace             []string      // the trace, with Options.Log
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
		if n > 0 && FaultKind(kind) != ConflictBurst {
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
	r.SessionReads += o.SessionReads
	r.StaleReads += o.StaleReads
	r.SessionRequests += o.SessionRequests
	r.Duplicates += o.Duplicates
	r.Settled += o.Settled
	r.NotApplied += o.NotApplied
	r.ClientRestarts += o.ClientRestarts
	r.Snapshots += o.Snapshots
	r.Increments.add(o.Increments)
	r.Watches += o.Watches
	r.Reconnects += o.Reconnects
	r.Resyncs += o.Resyncs
	r.Events += o.Events
	r.Crashes += o.Crashes
	r.LostReplicas += o.LostReplicas
	r.LostFrames += o.LostFrames
	r.ExpiredKeys += o.ExpiredKeys
	r.LeasedKeysDeleted += o.LeasedKeysDeleted
	r.Denied += o.Denied
	r.Deferred += o.Deferred
	r.FloorsRaised += o.FloorsRaised
	r.GroupsTruncated += o.GroupsTruncated
	r.Epochs += o.Epochs
	r.StatesInstalled += o.StatesInstalled
	r.UnknownPeers += o.UnknownPeers
	r.Aborted += o.Aborted
	r.Retired += o.Retired
	r.RefusedChanges += o.RefusedChanges
	for kind, n := range o.Faults {
		r.Faults[kind] += n
	}
	r.Elapsed += o.Elapsed
	addStats(&r.Stats, o.Stats)
}

// collectStats adds the counters of a core that stops.
func (sim *simulator) collectStats(h *host) {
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
	t.ForwardTimeouts += s.ForwardTimeouts
	t.Malformed += s.Malformed
	t.Fetched += s.Fetched
	t.Truncated += s.Truncated
}

// String returns a summary in one line.
func (r Report) String() string {
	s := r.Stats
	text := fmt.Sprintf("%d of %d runs are meaningful; answered %d, unknown %d, refused %d; of sessions %d, "+
		"duplicates %d, settled %d, not applied %d, clients restarted %d, reads by token %d, stale %d; increments %d; "+
		"snapshots %d, watches %d, reconnects %d, resyncs %d, events %d; denied %d, released %d; "+
		"fast %d, slow %d, recovered %d, validated %d, waited %d, no-op %d, proposed again %d, fetched %d, "+
		"forwarded %d, late %d, deferred %d; "+
		"crashes %d, lost %d, frames lost %d; truncated %d, groups deleted %d, floors raised %d; epochs ended %d, "+
		"states installed %d, unknown peers %d, aborted %d, changes refused %d, retired %d; faults",
		r.Meaningful, r.Seeds, r.Answered, r.Unknown, r.Refused, r.SessionRequests, r.Duplicates, r.Settled, r.NotApplied,
		r.ClientRestarts, r.SessionReads, r.StaleReads, r.Increments.Acknowledged+r.Increments.Resolved, r.Snapshots,
		r.Watches, r.Reconnects, r.Resyncs, r.Events, r.Denied, r.LeasedKeysDeleted,
		s.Fast, s.Slow, s.Recoveries, s.Validations, s.Waits, s.NoOps, s.Reproposed, s.Fetched,
		s.Forwarded, s.ForwardTimeouts,
		r.Deferred, r.Crashes, r.LostReplicas, r.LostFrames,
		s.Truncated, r.GroupsTruncated, r.FloorsRaised, r.Epochs, r.StatesInstalled, r.UnknownPeers, r.Aborted,
		r.RefusedChanges, r.Retired)
	var kinds []string
	for kind, n := range r.Faults {
		kinds = append(kinds, fmt.Sprintf("%v %d", FaultKind(kind), n))
	}
	return text + " " + strings.Join(kinds, ", ")
}
