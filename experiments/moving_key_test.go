package experiments

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/experiments/measure"
)

// TestSettlingFollowsTimeLine repeats made-up medians of intervals. -1 means no response.
func TestSettlingFollowsTimeLine(t *testing.T) {
	o, err := Defaults("moving-key")
	require.NoError(t, err)
	o.Protocols = "epaxos"
	points, err := o.points()
	require.NoError(t, err)
	for _, c := range []struct {
		medians []float64
		want    string
	}{
		{[]float64{200, 200, 70, 70, 70, 70}, "settled within 0.5 s"},
		{[]float64{70, 70, 200}, "did not always settle"},
		{[]float64{-1}, "did not always settle"},
	} {
		r := measure.NewMeter(&points[0]).Result()
		line := measure.TimeLine{Site: "VA", P50: slices.Repeat(c.medians, 2*stepsPerMove/len(c.medians))}
		r.TimeLine = slices.Repeat([]measure.TimeLine{line}, r.ReplicaCount)
		page := o.report([]measure.Result{r})
		require.Contains(t, page.Findings[0].Claim, c.want)
		checkPage(t, page.HTML())
	}
}
