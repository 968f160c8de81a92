package experiments

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/experiments/measure"
)

func TestFamilyReportsGapWithoutFailure(t *testing.T) {
	o, err := Defaults("family")
	require.NoError(t, err)
	o.Protocols = "epaxos,multipaxos"
	points, err := o.points()
	require.NoError(t, err)
	var results []measure.Result
	for i, gap := range []float64{150, 300, 160, 140, 300, 1200} {
		r := measure.NewMeter(&points[i]).Result()
		if points[i].Fault.CrashedReplica != 0 {
			r.Fault = "site CA stops"
		}
		r.Regions = []measure.Region{{Site: "JP", LongestGapMS: gap}}
		results = append(results, r)
	}
	f := o.report(results).Findings[2]
	require.Contains(t, f.Claim, "160 ms (150 ms without a failure)")
	require.Contains(t, f.Evidence, "1200 ms (140 ms without a failure) with Multi-Paxos")
}
