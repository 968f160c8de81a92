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

// TestPredictionMatchesMeasurement checks that predictions match measurements, with and without conflicts.
func TestPredictionMatchesMeasurement(t *testing.T) {
	longtest.Slow(t)
	if raceDetector {
		t.Skip("uses only one goroutine")
	}
	o, err := Defaults("plan")
	require.NoError(t, err)
	o.RTTProfile, o.Duration = "sosp13", 15*time.Second
	for _, c := range []struct{ conflict, within50, within99 float64 }{{0, 0.05, 0.1}, {10, 0.05, 0.35}} {
		p, err := o.basePoint(3)
		require.NoError(t, err)
		protocols, err := measure.ParseProtocols("epaxos-plain", 3)
		require.NoError(t, err)
		p.Protocol, p.Workload.ConflictPercent = protocols[0], c.conflict
		r, err := virtual.RunPoint(t.Context(), p)
		require.NoError(t, err)
		predicted := predict(p)
		for i := range r.Regions {
			got := r.Regions[i].ExecLatency
			off50, off99 := math.Abs(predicted.p50[i]/got.P50-1), math.Abs(predicted.p99[i]/got.P99-1)
			if off50 > c.within50 || off99 > c.within99 {
				t.Errorf("%s at %g %%: predicted %.1f and %.1f, measured %.1f and %.1f", r.Regions[i].Site, c.conflict,
					predicted.p50[i], predicted.p99[i], got.P50, got.P99)
			}
		}
	}
}
