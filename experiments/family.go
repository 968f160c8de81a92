package experiments

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

const (
	familyNoConflicts = "family: quiet"
	familyContended   = "family: contended"
	familyFailure     = "family: failure"
)

func familyPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		noConflicts := p
		noConflicts.Experiment = familyNoConflicts
		contended := p
		contended.Experiment, contended.Workload.ConflictPercent = familyContended, 100
		failure := p
		failure.Experiment, failure.Fault.CrashedReplica = familyFailure, -1
		points = append(points, noConflicts, contended, failure)
	})
	return points, err
}

func inPhase(phase string) func(*measure.Result) bool {
	return func(r *measure.Result) bool { return r.Experiment == phase }
}

func familyReport(o *Options, results []measure.Result) report.Report {
	groups := groupRepetitions(results)
	page := report.Report{
		Title: "The Paxos family, measured", Finding: familyFinding(groups),
		Intro: []string{
			"All protocols have the same load, " + o.modeText() + ": without conflicts, with all requests on one key, and " +
				"while a site fails, the leader's if there is one. Latencies are those of clients next to a replica.",
		},
	}
	// The finding is about the largest cluster, so it comes first.
	for _, n := range slices.Backward(slices.Sorted(slices.Values(o.ReplicaCounts))) {
		page.Sections = append(page.Sections, familySections(o, filter(groups, withReplicas(n)), n)...)
	}
	page.Sections = append(page.Sections, report.Section{
		Title: "How they differ", PageOnly: true, Table: familyProperties(groups),
	})
	return page
}

func familyFinding(groups []repetitions) string {
	highest := 0
	for _, g := range groups {
		highest = max(highest, g[0].ReplicaCount)
	}
	values := func(phase string, m metric) []any {
		var all []any
		for _, family := range []string{"epaxos", "multipaxos"} {
			found := filter(groups, withReplicas(highest), inPhase(phase), func(r *measure.Result) bool {
				return r.Family == family
			})
			if len(found) == 0 {
				return nil
			}
			value, _ := found[len(found)-1].mean(m)
			all = append(all, value)
		}
		return all
	}
	noConflicts := values(familyNoConflicts, execP50)
	if noConflicts == nil {
		return ""
	}
	return fmt.Sprintf("With %d replicas, ", highest) +
		fmt.Sprintf("EPaxos answers half of all requests within %.0f ms where Multi-Paxos needs %.0f ms. ", noConflicts...) +
		fmt.Sprintf("If all requests write one key, these are %.0f and %.0f ms. ", values(familyContended, execP50)...) +
		fmt.Sprintf("When a site fails, the clients of other sites wait at most %.0f and %.0f ms.",
			values(familyFailure, worstGap)...)
}

// familyProperties describes properties of the protocols that are not measured.
func familyProperties(groups []repetitions) report.Table {
	t := report.Table{Header: []string{
		"protocol", "leader", "without conflicts", "with conflicts", "concurrent writes",
		"if the leader fails",
	}}
	words := map[string][]string{
		"epaxos": {
			"none: each replica leads the commands of its clients", "1 round trip to a fast quorum",
			"2 round trips, then waits for interfering commands", "depend on each other, unless they commute",
			"no election; other replicas recover its commands",
		},
		"basicpaxos": {
			"none: all replicas propose for one log", "2 round trips to a majority", "2 round trips for each attempt",
			"compete; the loser waits for a random time", "no election; the next proposer completes its slot",
		},
		"multipaxos": {
			"one, elected", "to the leader, 1 round trip to a majority, back", "the same",
			"the leader orders them", "all writes wait for suspicion and an election",
		},
		"flexiblepaxos": {
			"one, elected by a large quorum", "as Multi-Paxos, with a smaller quorum", "the same", "the leader orders them",
			"like Multi-Paxos, but the election needs more replicas",
		},
		"fastpaxos": {
			"a coordinator, elected", "1 round trip to ⌈3n/4⌉", "1 more, through the coordinator",
			"collide, even with different keys", "the fast path continues; collisions wait for an election",
		},
	}
	for _, family := range measure.Families() {
		for _, g := range groups {
			if g[0].Family == family {
				t.Rows = append(t.Rows, append([]string{family}, words[family]...))
				break
			}
		}
	}
	return t
}

func familySections(o *Options, groups []repetitions, n int) []report.Section {
	if len(groups) == 0 {
		return nil
	}
	noConflicts, contended := filter(groups, inPhase(familyNoConflicts)), filter(groups, inPhase(familyContended))
	heading := fmt.Sprintf("%d replicas at %s", n, noConflicts[0][0].Sites)
	parameters := parametersText(o, heading)
	return []report.Section{
		tailSection("Response times without conflicts, "+heading, parameters, noConflicts),
		tailSection("Response times with all requests on one key, "+heading, parameters, contended),
		{Title: "Overview, " + heading, Table: familyOverview(groups, noConflicts),
			Note: "Response times in milliseconds. The gap is the longest time without a response in any other region when a " +
				"site fails. " + parameters},
		{Title: "Costs without conflicts, " + heading, Collapsed: true, Table: familyCosts(noConflicts),
			Note: "A command is chosen when the client's replica knows its outcome. Messages do not include heartbeats. " +
				"The busiest replica's messages include those that it receives. " + parameters},
		{Title: "Median until chosen, by region and without conflicts, " + heading, Collapsed: true,
			Table: familyRegions(noConflicts),
			Note: "Milliseconds. The limit is the round trip to the nearest fast quorum of EPaxos*, without syncs. A " +
				"dash means that the region had no responses in the measured time."},
	}
}

// familyOverview has one row for each protocol. The column names say which phase the numbers come from.
func familyOverview(groups, noConflicts []repetitions) report.Table {
	t := report.Table{Header: []string{
		"protocol", "leader", "crashes survived", "no conflicts: p50", "no conflicts: p99", "one key: p50", "one key: p99",
		"site fails: gap",
	}}
	for _, g := range noConflicts {
		r := &g[0]
		contended := filter(groups, inPhase(familyContended), withProtocol(r.Protocol))[0]
		failure := filter(groups, inPhase(familyFailure), withProtocol(r.Protocol))[0]
		t.Rows = append(t.Rows, []string{
			r.Protocol, cmp.Or(r.Leader, "–"), fmt.Sprint(r.F), g.format(execP50, "%.1f"), g.format(execP99, "%.1f"),
			contended.format(execP50, "%.1f"), contended.format(execP99, "%.1f"), failure.format(worstGap, "%.0f"),
		})
	}
	return t
}

func familyCosts(noConflicts []repetitions) report.Table {
	return metricTable(noConflicts, []string{"protocol", "quorums 1/2/fast"}, func(r *measure.Result) []string {
		fast := "–"
		if r.FastQuorum > 0 {
			fast = fmt.Sprint(r.FastQuorum)
		}
		return []string{r.Protocol, fmt.Sprintf("%d/%d/%s", r.PrepareQuorum, r.AcceptQuorum, fast)}
	}, []metricColumn{
		{"chosen p50", commitP50, "%.1f"}, {"chosen p99", commitP99, "%.1f"}, {"fast %", fastPathPercent, "%.1f"},
		{"msgs/cmd", messagesPerCommand, "%.1f"}, {"busiest", busiestMessages, "%.1f"},
		{"bytes/cmd", bytesPerCommand, "%.0f"}, {"syncs/cmd", syncsPerCommand, "%.1f"},
	})
}

func familyRegions(noConflicts []repetitions) report.Table {
	sites := strings.Fields(noConflicts[0][0].Sites)
	t := report.Table{Header: append([]string{"protocol"}, sites...)}
	for _, g := range noConflicts {
		row := []string{g[0].Protocol}
		for _, site := range sites {
			row = append(row,
				g.format(regionMetric(site, func(r *measure.Region) float64 { return r.CommitLatency.P50 }), "%.1f"))
		}
		t.Rows = append(t.Rows, row)
	}
	for _, g := range noConflicts {
		if g[0].Family == "epaxos" {
			row := []string{"limit of " + g[0].Protocol}
			for i := range sites {
				row = append(row, fmt.Sprintf("%.1f", g[0].Point().Profile.NearestQuorumRTT(i, g[0].FastQuorum)))
			}
			t.Rows = append(t.Rows, row)
		}
	}
	return t
}

// tailSection shows the percentage of requests that take longer than a given time, to make the tail visible.
func tailSection(title, note string, groups []repetitions) report.Section {
	chart := &report.Chart{Title: title, XLabel: "response time in milliseconds",
		YLabel: "percent of requests that take longer", LogY: true}
	table := metricTable(groups, []string{"protocol"}, func(r *measure.Result) []string { return []string{r.Protocol} },
		[]metricColumn{
			{"p50", execP50, "%.1f"}, {"p90", execP90, "%.1f"}, {"p99", execP99, "%.1f"}, {"p99.9", execP999, "%.1f"},
			{"max", execMax, "%.1f"}, {"answers/s", throughput, "%.0f"}, {"unanswered", unanswered, "%.0f"},
		})
	for _, g := range groups {
		s := report.Series{Name: g[0].Protocol}
		for i, q := range measure.Quantiles {
			if q < 1 {
				s.X, s.Y = append(s.X, g[0].ExecCDF[i]), append(s.Y, measure.Round(100*(1-q)))
			}
		}
		chart.Series = append(chart.Series, s)
	}
	chart.ClipOutliers()
	low := math.Inf(1)
	for _, s := range chart.Series {
		low = min(low, s.X[0])
	}
	chart.LogX = chart.MaxX > 8*low
	return report.Section{Title: title, Note: note, Chart: chart, Table: table, Collapsed: true}
}
