package experiments

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
	"github.com/epaxos/epaxos/experiments/workload"
)

var workloadsExperiment = experiment{
	name: "workloads", summary: "YCSB A to F and transactions on two keys, with and without local reads",
	title: "YCSB and transactions",
	method: fmt.Sprintf("All regions share all keys, whose popularity follows Zipf %g. All reads are linearizable. "+
		"Multi-Paxos reads like etcd: the leader has a quorum confirm that it still leads. With a lease, it answers at "+
		"once. With local reads, every replica of EPaxos answers by itself, and every write waits for all replicas. Leases "+
		"and local reads rely on the speed of clocks. A protocol loses if it is more than %d %% slower.",
		workload.StandardExponent, marginPercent),
	defaults: Options{
		Protocols: "epaxos,multipaxos,epaxos-local,multipaxos-lease", Workloads: "a,b,c,d,e,f,txn", KeyCount: 1000,
	},
	points: workloadsPoints, report: workloadsReport,
}

func workloadsPoints(o *Options) ([]measure.Point, error) {
	var chosen []workload.Standard
	for id := range strings.SplitSeq(strings.ToLower(o.Workloads), ",") {
		hasID := func(s workload.Standard) bool { return s.ID == id }
		at := slices.IndexFunc(workload.Standards, hasID)
		if at < 0 || slices.ContainsFunc(chosen, hasID) {
			return nil, fmt.Errorf("workload %q: use each of a, b, c, d, e, f and txn at most once", id)
		}
		chosen = append(chosen, workload.Standards[at])
	}
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		for _, standard := range chosen {
			p.Workload = standard.Spec(p.Workload)
			points = append(points, p)
		}
	})
	return points, err
}

func workloadName(r *measure.Result) string { return r.Workload }

func workloadsReport(c comparison) report.Report {
	var findings []report.Finding
	for _, runs := range c.split(protocolTitle) {
		if leader, found := c.leaderFor(runs.protocol()); found && runs.protocol().Family == "epaxos" {
			findings = append(findings, workloadsVerdict(runs, leader))
		}
	}
	if len(findings) == 0 {
		findings = mapSlice(c.split(workloadName), func(w comparison) report.Finding {
			return w.caseFinding(w.first().Workload)
		})
	}
	figure := report.Figure{
		Name: "workloads", Title: "Response times by workload", Legend: c.keys(),
		Subtitle: c.subtitle(fmt.Sprintf("%d keys, Zipf %g. %s", c.options.KeyCount, workload.StandardExponent, barsCaption)),
	}
	var columns []column
	for _, kind := range requestKinds {
		bars := &report.Bars{Title: strings.ToUpper(kind.name[:1]) + kind.name[1:], XLabel: barsAxis}
		for _, w := range c.split(workloadName) {
			name := w.first().Workload
			at := slices.IndexFunc(workload.Standards, func(s workload.Standard) bool { return s.Name() == name })
			bars.Groups = append(bars.Groups, report.BarGroup{
				Name: name, Note: workload.Standards[at].Summary, Bars: w.latencyBars(figure.Legend, kind.of),
			})
		}
		figure.Panels = append(figure.Panels, bars)
		columns = append(columns, column{kind.name + " p50", kind.of.p50, "%.0f"}, column{"p99", kind.of.p99, "%.0f"})
	}
	columns = slices.Concat(columns, []column{{"mean of all", allRequests.mean, "%.0f"}}, pathColumns)
	byWorkload := comparison{c.options, slices.Concat(mapSlice(c.split(workloadName), func(w comparison) []repetitions {
		return w.groups
	})...)}
	return report.Report{Findings: findings, Figures: []report.Figure{figure}, Tables: []report.Table{
		byWorkload.table("Response times in ms, and paths of the writes", "workload", workloadName, columns),
		pageOnly(byWorkload.regionTable("Median of each region in ms", "workload", workloadName, regionP50)),
		pageOnly(byWorkload.table("Cost of a request", "workload", workloadName, costColumns)),
	}}
}

// workloadsVerdict counts the workloads in which a variant of EPaxos beats a leader. It lists all losses, and all
// comparisons that are undecided.
func workloadsVerdict(runs, leader comparison) report.Finding {
	var losses, open []string
	means := map[outcome]int{} // of the leader
	for i, ours := range runs.groups {
		means[compare(leader.groups[i], ours, allRequests.average())]++
		lost, unknown := compareKinds(ours, leader.groups[i])
		if len(lost) > 0 {
			losses = append(losses, ours[0].Workload+": "+strings.Join(lost, "; "))
		}
		if len(unknown) > 0 {
			open = append(open, fmt.Sprintf("%s: %s for the %s", ours[0].Workload, tooFewSamples, enumerate(unknown)))
		}
	}
	f := report.Finding{
		Claim: fmt.Sprintf("On average, %s is faster than %s in %d of %s.", runs.first().Title,
			leader.leaderText(leader.first()), means[loses], countOf(len(runs.groups), "workload")),
		Evidence: fmt.Sprintf("Its median and its 99th percentile are never more than %d %% higher.", marginPercent),
		Items:    append(losses, open...),
	}
	if means[undecided] > 0 {
		f.Claim += fmt.Sprintf(" In %d more, there are %s to tell.", means[undecided], tooFewSamples)
	}
	if len(f.Items) > 0 {
		f.Evidence = "This is where it loses, or may lose:"
	}
	return f
}

// compareKinds describes the statistics of reads and writes in which a protocol loses, and names the undecided ones.
func compareKinds(ours, theirs repetitions) (lost, unknown []string) {
	for _, kind := range requestKinds {
		if math.IsNaN(ours.mean(kind.of.p50)) && math.IsNaN(theirs.mean(kind.of.p50)) {
			continue // the workload has no such requests
		}
		for i, s := range []statistic{kind.of.median(), kind.of.tail()} {
			switch name := []string{"median", "p99"}[i] + " of " + kind.name; compare(ours, theirs, s) {
			case loses:
				lost = append(lost, fmt.Sprintf("%s %s against %s", name, ours.estimate(s), theirs.estimate(s)))
			case undecided:
				unknown = append(unknown, name)
			case keepsUp:
			}
		}
	}
	return lost, unknown
}
