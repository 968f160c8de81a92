package sim

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/events"
	"github.com/epaxos/epaxos/internal/wire"
)

// Options select a run. Fields that are zero are drawn from Seed.
type Options struct {
	Seed             uint64
	Replicas         int           // number of voters
	Commands         int           // number of requests
	FaultDuration    time.Duration // how long faults may happen, in simulated time
	KeepFaults       []int         // indices of the faults to keep; nil keeps all
	Epochs           EpochMode
	WatchWorkload    bool // whether to run many watchers that often change their replica
	CountingWorkload bool // whether to run clients in five regions that only increment counters
	Contended        bool // whether all keys are shared and have homes, and most clients have a session
	Renewals         bool // whether to force frequent renewals; otherwise a third of the seeds have them
	LocalReads       bool // whether to force local readers; otherwise a third of the seeds have them
	Keys             bool // whether to force idempotency keys; otherwise one seed in 15 has them
	Jobs             bool // whether to force a job queue; otherwise one seed in seven has one
	Calls            bool // whether to force calls of a command; otherwise a sixth of the seeds have them
	Copies           bool // whether replicas restart on copies of their disks
	Trace            bool // whether to record a trace; this does not change the run

	protocol       *baselineProtocol                         // replaces EPaxos*; may be nil
	plantViolation func(*Report) string                      // called after each fault; may return a planted violation
	drop           func(from, to int, m epaxos.Message) bool // reports whether to drop a message; may be nil

	withoutAnchor bool // for scenarios that rely on the quorums without one
}

// EpochMode selects whether the membership changes during a run.
type EpochMode uint8

const (
	EpochsDrawn EpochMode = iota // the membership changes in a third of the seeds
	EpochsMany
	EpochsOne
)

// simulator is one simulated cluster.
type simulator struct {
	options           Options
	setup             setup
	now               time.Duration
	queue             events.Queue
	seq               int
	members           epaxos.Membership // the membership of epoch 1
	hosts             []*host           // all machines, including those that may join
	proposedMembers   []wire.Members    // all memberships that were ever proposed
	network           network
	faultsActive      bool           // true until heal ends all faults
	keptFaults        []int          // indices of the faults that are kept
	networkFaults     []*activeFault // current faults of links
	powerCut          *activeFault   // it waits for its moment
	suspicions        []*activeFault // current wrong suspicions
	transitionFaults  []*activeFault // current faults that wait for a change to a new epoch
	healedAt          time.Duration
	checker           checker
	expiryDeletes     []*operation // a delete for each key that has expired
	clients           []*client
	mix               workloadMix
	watchers          []*watcher
	watchingDone      bool // whether watchers have stopped
	requestsLeft      int  // requests that no client has sent yet
	tenantActionsLeft int
	observedVersions  map[string][]observedVersion // by key: the versions that clients have seen
	survivor          *survivor                    // see lineages.go; may be nil
	disasters         []*disaster
	report            Report
	hash              fingerprint
	traceLines        []string   // the trace, with Options.Trace
	err               *Violation // the first violation
	smallestViolation *Violation // the smallest of several violations in one response

	jobAttempts []jobAttempt // that clients have received, oldest first
}

func (sim *simulator) schedule(d time.Duration, run func()) {
	sim.seq++
	sim.queue.Add(sim.now+d, run)
}

// runUntil processes events until a time or the first violation.
func (sim *simulator) runUntil(end time.Duration) {
	for sim.err == nil {
		at, run := sim.queue.PopDue(end)
		if run == nil {
			break
		}
		sim.now = at
		run()
	}
	sim.now = max(sim.now, end)
}
