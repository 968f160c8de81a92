package experiments

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/experiments/measure"
)

// TestVerdictFollowsResults gives plain EPaxos made-up medians against a leader's 100 ms. 0 means no response.
func TestVerdictFollowsResults(t *testing.T) {
	for want, medians := range map[string][]float64{
		"never loses to a leader,":              {50, 100, 105},
		"from 10 % conflicts upwards,":          {50, 106, 300},
		"leader at 100 % conflicts,":            {50, 50, 0},
		"at 0 % conflicts and 10 % conflicts,":  {200, 200, 50},
		"at 0 % conflicts and 100 % conflicts,": {200, 50, 200},
		"at every conflict rate,":               {200, 200, 200},
	} {
		o, err := Defaults("conflict-rate")
		require.NoError(t, err)
		o.Protocols, o.ConflictPercents = "epaxos-plain,multipaxos", []float64{100, 0, 10}
		points, err := o.points()
		require.NoError(t, err)
		var results []measure.Result
		for i, median := range append(medians, 100, 100, 100) {
			r := measure.NewMeter(&points[i]).Result()
			r.Answered, r.ExecLatency = int(median), measure.Latency{P50: median, P99: 400}
			results = append(results, r)
		}
		page := o.report(results)
		require.Contains(t, page.Findings[0].Claim, want)
		checkPage(t, page.HTML())
	}
}

// TestReadsTakeTheirRoundTrips checks the read path of each protocol, for clients in Europe and a leader in California.
func TestReadsTakeTheirRoundTrips(t *testing.T) {
	results := runWithFiveReplicas(t, "workloads", func(o *Options) {
		o.Workloads, o.Load, o.Duration, o.Warmup, o.Emulation.JitterPercent = "c", "open:10", o.Duration/10, 0, 0
		o.Protocols = "epaxos,epaxos-local,multipaxos@CA,multipaxos-lease@CA"
	})
	const california, europe = 0, 2
	profile := results[0].Point().Profile
	toLeader := profile.RTT[europe][california]
	for i, want := range []float64{
		profile.NearestQuorumRTT(europe, 3), 0, toLeader + profile.NearestQuorumRTT(california, 3), toLeader,
	} {
		require.InDelta(t, want, results[i].Regions[europe].ExecLatency.P50, 0.1, results[i].Title)
	}
}
