package experiments

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/verification/longtest"
)

// runWithFiveReplicas runs an experiment with five replicas in virtual time.
func runWithFiveReplicas(t *testing.T, name string, change func(*Options)) []measure.Result {
	t.Helper()
	if raceDetector {
		t.Skip("virtual time has no concurrency")
	}
	o, err := Defaults(name)
	require.NoError(t, err)
	o.Protocols, o.ReplicaCounts = "epaxos", []int{5}
	change(&o)
	points, err := o.points()
	require.NoError(t, err)
	results, err := o.runAll(t.Context(), points)
	require.NoError(t, err)
	return results
}

// The waiting clients need more than one leader's window at the home, and their sessions make checkpoints.
func TestHotKeyCostsNoMoreThanALeader(t *testing.T) {
	longtest.Slow(t)
	results := runWithFiveReplicas(t, "conflict-rate", func(o *Options) {
		o.Protocols, o.ConflictPercents, o.Load, o.Duration = "epaxos,multipaxos", []float64{100}, "closed:20", 4*time.Second
	})
	ours, theirs := results[0].ExecLatency, results[1].ExecLatency
	if ours.Mean > 1.02*theirs.Mean || ours.P99 > 1.02*theirs.P99 {
		t.Errorf("EPaxos %+v, Multi-Paxos %+v", ours, theirs)
	}
}

func TestScansBesideInsertsCostNoMoreThanALeader(t *testing.T) {
	longtest.Slow(t)
	results := runWithFiveReplicas(t, "workloads", func(o *Options) {
		o.Protocols, o.Workloads, o.Duration = "epaxos,multipaxos", "e", 5*time.Second
	})
	if ours, theirs := results[0].ExecLatency, results[1].ExecLatency; ours.P99 > 1.05*theirs.P99 {
		t.Errorf("EPaxos %+v, Multi-Paxos %+v", ours, theirs)
	}
}

// TestSkewedKeysStayCloseToALeader allows a longer tail, because the first conflicts of a key take the slow path.
func TestSkewedKeysStayCloseToALeader(t *testing.T) {
	longtest.Only(t, "needs thousands of requests for a stable 99th percentile")
	results := runWithFiveReplicas(t, "conflict-rate", func(o *Options) {
		o.Protocols, o.ConflictPercents, o.ZipfExponents, o.Warmup = "epaxos,multipaxos", nil, []float64{0.99}, 2*time.Second
	})
	if ours, theirs := results[0].ExecLatency, results[1].ExecLatency; ours.P99 > 1.15*theirs.P99 || ours.Mean > theirs.Mean {
		t.Errorf("EPaxos %+v, Multi-Paxos %+v", ours, theirs)
	}
}

// The home stays in California when the demand moves to Virginia (rule N1).
func TestMovingDemandCostsNoMoreThanALeader(t *testing.T) {
	results := runWithFiveReplicas(t, "moving-key", func(o *Options) {
		o.Protocols, o.Duration = "epaxos,multipaxos", 2*measure.MovePeriod
	})
	ours, theirs := demandMoves(&results[0])[0], demandMoves(&results[1])[0]
	if ours.site != "VA" || ours.medianMillis > 1.02*theirs.medianMillis || ours.settlingSeconds > 0 {
		t.Errorf("EPaxos %+v, Multi-Paxos %+v", ours, theirs)
	}
}

func TestSlowReplicaSlowsNobodyElse(t *testing.T) {
	longtest.Slow(t)
	results := runWithFiveReplicas(t, "slow-replica", func(o *Options) {
		o.RTTProfile, o.ConflictPercents, o.Warmup, o.Duration = "uniform:80", []float64{25}, 5*time.Second, 20*time.Second
	})
	for _, slow := range results[1:] {
		if healthy := results[0].ExecLatency.P99; slow.ExecLatency.P99 > 1.1*healthy {
			t.Errorf("%s: p99 is %v ms instead of %v", slow.Fault, slow.ExecLatency.P99, healthy)
		}
	}
}
