package experiments

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/virtual"
	"github.com/epaxos/epaxos/verification/longtest"
)

// TestHotKeyKeepsFastPath checks that adds to a shared key are as fast as adds to separate keys. Puts to a shared key
// have a home and take the fast path. Without a home, no component exceeds the limit given by the windows.
func TestHotKeyKeepsFastPath(t *testing.T) {
	if raceDetector {
		t.Skip("uses only one goroutine")
	}
	o, err := Defaults("hot-key")
	require.NoError(t, err)
	o.Protocols, o.Load, o.Warmup, o.Duration = "epaxos", "closed:20", time.Second, 2*time.Second
	points, err := hotKeyPoints(&o)
	require.NoError(t, err)
	allTunings := longtest.Pick(false, true)
	results := map[string]measure.Result{}
	for _, p := range points {
		if p.Experiment == hotPutsOpenLoop || !allTunings && (p.Experiment == hotPutsOwnKeys || p.Tuning.Window > 1) {
			continue
		}
		r, err := virtual.RunPoint(t.Context(), p)
		require.NoError(t, err)
		results[p.Experiment+", "+tuningName(&r)] = r
		if window := p.Tuning.Window; window > 0 && window < unlimitedWindow && *r.ComponentSizeMax > window*p.ReplicaCount {
			t.Errorf("%s: a component of %d with %d commands in flight", tuningName(&r), *r.ComponentSizeMax, window)
		}
	}
	ownKeys, adds := results[hotAddsOwnKeys+", default"], results[hotAdds+", default"]
	if *adds.FastShare < 0.99 || math.Abs(adds.ExecLatency.P50/ownKeys.ExecLatency.P50-1) > 0.1 {
		t.Errorf("adds to one key: %.3f on the fast path, median %.1f ms instead of %.1f on own keys", *adds.FastShare,
			adds.ExecLatency.P50, ownKeys.ExecLatency.P50)
	}
	batched, single := results[hotPuts+", default"], results[hotPuts+", 1 in flight, one by one"]
	if batched.Throughput < 5*single.Throughput || *batched.FastShare < 0.9 {
		t.Errorf("puts to one key: %.1f a second, %.1f one by one, %.3f on the fast path", batched.Throughput,
			single.Throughput, *batched.FastShare)
	}
}
