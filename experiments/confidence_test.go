package experiments

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/experiments/measure"
)

func TestOutcomeHoldsForTheWholeIntervals(t *testing.T) {
	runs := func(margin float64, medians ...float64) repetitions {
		return mapSlice(medians, func(median float64) (r measure.Result) {
			r.ExecLatency = measure.Latency{Count: 1, P50: median}
			r.ExecLatency.Intervals.P50 = measure.Interval{Low: median - margin, High: median + margin}
			return r
		})
	}
	for _, c := range []struct {
		ours repetitions
		want outcome
	}{
		{runs(1, 110), loses}, {runs(9, 110), undecided}, {runs(1, 100), keepsUp}, {runs(9, 100), undecided},
		{runs(9, 110, 111, 110), loses}, {runs(1, 90, 150, 120), undecided}, {runs(9, 100, 101, 100), keepsUp},
	} {
		require.Equal(t, c.want, compare(c.ours, runs(1, 100), medianOfAll), c.ours.estimate(medianOfAll))
	}
}
