package experiments

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

// madeUpReport returns the report on runs with these medians, in the order of the points. 0 means no response,
// and a negative median has too few samples.
func madeUpReport(t *testing.T, o Options, medians ...float64) report.Report {
	t.Helper()
	points, err := o.points()
	require.NoError(t, err)
	require.Len(t, points, len(medians))
	var results []measure.Result
	for i, median := range medians {
		r := measure.NewMeter(&points[i]).Result()
		r.Begun, r.Answered = 1000, int(math.Abs(median))
		r.ExecLatency = measure.Latency{Count: r.Answered, P50: math.Abs(median), P99: 400, Intervals: r.ExecLatency.Intervals}
		if median > 0 {
			r.ExecLatency.Intervals.P50 = measure.Interval{Low: median, High: median}
			r.ExecLatency.Intervals.P99 = measure.Interval{Low: 400, High: 400}
		}
		r.WriteLatency = r.ExecLatency
		results = append(results, r)
	}
	page := o.report(results)
	checkPage(t, page.HTML())
	return page
}

func conflictOptions(t *testing.T, protocols string, percents ...float64) Options {
	t.Helper()
	o, err := Defaults("conflict-rate")
	require.NoError(t, err)
	o.Protocols, o.ConflictPercents = protocols, percents
	return o
}

// TestVerdictFollowsResults gives plain EPaxos made-up medians against a leader's 100 ms.
func TestVerdictFollowsResults(t *testing.T) {
	o := conflictOptions(t, "epaxos-plain,multipaxos", 100, 0, 10)
	for want, medians := range map[string][]float64{
		"never more than 5 % slower than Multi-Paxos, up to 100 % conflicts.":                            {50, 100, 105},
		"at 10 % conflicts and above, but not yet at 0 % conflicts.":                                     {50, 106, 300},
		"at 100 % conflicts, but not yet at 10 % conflicts.":                                             {50, 50, 0},
		"at 0 % conflicts and 10 % conflicts.":                                                           {200, 200, 50},
		"at 0 % conflicts and 100 % conflicts.":                                                          {200, 50, 200},
		"at every conflict rate that was run.":                                                           {200, 200, 200},
		"at 0 % conflicts and 10 % conflicts; at 100 % conflicts, there are too few samples to tell.":    {50, 50, -50},
		"loses to Multi-Paxos at 100 % conflicts; at 10 % conflicts, there are too few samples to tell.": {50, -50, 200},
		"cannot be compared with Multi-Paxos: there are too few samples.":                                {-50, -200, -200},
	} {
		page := madeUpReport(t, o, append(medians, 100, 100, 100)...)
		require.Contains(t, page.Findings[0].Claim, want+" By the 99th")
	}
}

func TestVerdictOnOneRateNamesIt(t *testing.T) {
	claim := madeUpReport(t, conflictOptions(t, "epaxos,multipaxos", 0), 50, 100).Findings[0].Claim
	require.Contains(t, claim, "at most 5 % slower than Multi-Paxos at 0 % conflicts")
	require.NotContains(t, claim, "never")
}

func TestReportWithoutLeaderHasFirstAndLastRate(t *testing.T) {
	page := madeUpReport(t, conflictOptions(t, "epaxos", 0, 10, 100), 50, 60, 70)
	require.Contains(t, page.Findings[0].Items[0], "50 ms [50–50] at 0 % conflicts and 70 ms [70–70] at 100 % conflicts")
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
