package experiments

import (
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

var familyExperiment = experiment{
	name: "family", summary: "Latency and cost of each protocol: without conflicts, on one key, and when a site fails",
	title: "The Paxos family",
	method: "All protocols have the same load: without conflicts, with all requests on one key, and while a site " +
		"fails, the leader's if there is one.",
	points: familyPoints, report: familyReport,
}

func familyPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		contended, failure := p, p
		contended.Workload.ConflictPercent, failure.Fault.CrashedReplica = 100, -1
		points = append(points, p, contended, failure)
	})
	return points, err
}

func familyCase(r *measure.Result) string {
	switch {
	case r.Fault != "":
		return "A site fails"
	case r.ConflictPercent > 0:
		return "One key"
	}
	return "No conflicts"
}

func familyReport(c comparison) report.Report {
	cases := c.split(familyCase)
	quiet, failure := cases[0], cases[2]
	page := c.casesReport("family", "Response times of each protocol", familyCase)
	quietGap := func(r *measure.Result) float64 {
		at := slices.IndexFunc(quiet.groups, func(g repetitions) bool { return g[0].Title == r.Title })
		return worstGap(&quiet.groups[at][r.Repetition])
	}
	page.Findings[2] = failure.gapFinding("A site fails", quietGap)
	quorums := func(r *measure.Result) string {
		if r.FastQuorum == 0 {
			return fmt.Sprintf("%d/%d/–", r.PrepareQuorum, r.AcceptQuorum)
		}
		return fmt.Sprintf("%d/%d/%d", r.PrepareQuorum, r.AcceptQuorum, r.FastQuorum)
	}
	tolerated := column{"failures tolerated", func(r *measure.Result) float64 { return float64(r.F) }, "%.0f"}
	costs := quiet.table("Cost of a request without conflicts", "quorums 1/2/fast", quorums,
		append([]column{tolerated}, costColumns...))
	costs.Note = "Messages do not include heartbeats. Those of the busiest replica include the ones that it receives."
	page.Tables = append(page.Tables, costs, quiet.regionTable("Median without conflicts in ms", "leader", leaderSite,
		regionP50), failure.gapTable(column{"without a failure", quietGap, "%.0f"}), familyProperties(c))
	return page
}

func leaderSite(r *measure.Result) string { return r.Leader }

// familyProperties describes properties of the protocols that are not measured.
func familyProperties(c comparison) report.Table {
	t := report.Table{Title: "How they differ", PageOnly: true, Header: []string{
		"protocol", "leader", "without conflicts", "with conflicts", "if the leader fails",
	}}
	for _, row := range [][]string{
		{
			"epaxos", "EPaxos", "none: each replica leads the commands of its clients", "1 round trip to a fast quorum",
			"through the home; plain: 2 round trips, then waits for dependencies",
			"no election; other replicas recover its commands",
		},
		{
			"multipaxos", "Multi-Paxos", "one, elected", "to the leader, 1 round trip to a majority, back", "the same",
			"all writes wait for suspicion and an election",
		},
		{
			"flexiblepaxos", "Flexible Paxos", "one, elected by a large quorum", "as Multi-Paxos, with a smaller quorum",
			"the same", "like Multi-Paxos, but the election needs more replicas",
		},
		{
			"fastpaxos", "Fast Paxos", "a coordinator, elected", "1 round trip to ⌈3n/4⌉, unless any other write collides",
			"1 more, through the coordinator", "the fast path continues; collisions wait for an election",
		},
		{
			"basicpaxos", "Basic Paxos", "none: all replicas propose for one log", "2 round trips for each attempt",
			"the same; the loser of a slot waits for a random time", "no election; the next proposer completes its slot",
		},
	} {
		if slices.ContainsFunc(c.groups, func(g repetitions) bool { return g[0].Family == row[0] }) {
			t.Rows = append(t.Rows, row[1:])
		}
	}
	return t
}
