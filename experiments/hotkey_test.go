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
// go to its home and avoid the slow path. Without a home, no component exceeds the limit given by the windows.
func TestHotKeyKeepsFastPath(t *testing.T) {
	longtest.Slow(t)
	if raceDetector {
		t.Skip("uses only one goroutine")
	}
	o, err := Defaults("hot-key")
	require.NoError(t, err)
	o.Protocols, o.Load, o.Warmup, o.Duration = "epaxos,epaxos-plain", "closed:20", time.Second, 2*time.Second
	points, err := hotKeyPoints(&o)
	require.NoError(t, err)
	allTunings := longtest.Pick(false, true)
	results := map[string]measure.Result{}
	for _, p := range points {
		name, window := p.Workload.Name, p.Tuning.Window
		if name == hotPutsOpenLoop || name == hotPutsOwnKeys || p.Protocol.NoHomes && window != 1 && !allTunings {
			continue
		}
		r, err := virtual.RunPoint(t.Context(), p)
		require.NoError(t, err)
		results[name+": "+r.Title] = r
		if window > 0 && window < unlimitedWindow && *r.ComponentSizeMax > window*p.ReplicaCount {
			t.Errorf("%s: a component of %d", r.Title, *r.ComponentSizeMax)
		}
	}
	ownKeys, adds := results[hotAddsOwnKeys+": EPaxos as shipped"], results[hotAdds+": EPaxos as shipped"]
	if *adds.FastShare < 0.99 || math.Abs(adds.ExecLatency.P50/ownKeys.ExecLatency.P50-1) > 0.1 {
		t.Errorf("adds to one key: %.3f on the fast path, median %.1f ms instead of %.1f on own keys", *adds.FastShare,
			adds.ExecLatency.P50, ownKeys.ExecLatency.P50)
	}
	batched, single := results[hotPuts+": EPaxos as shipped"], results[hotPuts+": Plain EPaxos, 1 put in flight"]
	if batched.Throughput < 5*single.Throughput || *batched.SlowShare > 0.1 || *batched.ForwardedShare < 0.5 {
		t.Errorf("puts to one key: %.1f a second, %.1f one by one, %.3f on the slow path, %.3f forwarded",
			batched.Throughput, single.Throughput, *batched.SlowShare, *batched.ForwardedShare)
	}
}
