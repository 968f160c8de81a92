package experiments

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

// runBothModes runs the same points in virtual time and then on real replicas, using the same requests, and compares
// the results. The results of virtual time are returned first.
func (o *Options) runBothModes(ctx context.Context, points []measure.Point) (report.Report, []measure.Result, error) {
	model, actual := *o, *o
	model.RealRunner, actual.Emulation = nil, networkOnly(o.Emulation)
	simulated, err := model.runAll(ctx, points)
	if err != nil {
		return report.Report{}, nil, err
	}
	points = slices.Clone(points)
	for i := range points {
		points[i].Emulation = networkOnly(points[i].Emulation)
	}
	measured, err := actual.runAll(ctx, points)
	if err != nil {
		return report.Report{}, nil, err
	}
	e := findExperiment(o.Name)
	page := e.report(&model, simulated)
	all := []report.Section{modeComparison(groupRepetitions(simulated), groupRepetitions(measured))}
	all = append(all, prefixTitles("In virtual time: ", page.Sections)...)
	page.Sections = append(all, prefixTitles("On real replicas: ", e.report(&actual, measured).Sections)...)
	return page, append(simulated, measured...), nil
}

// networkOnly returns the emulation that is needed for real replicas: the network, but not disks and processors.
func networkOnly(e measure.Emulation) measure.Emulation {
	e.SyncTime, e.CPUPerMessage = 0, 0
	return e
}

// prefixTitles adds a prefix to the titles. The sections are hidden on the terminal, which only shows the comparison.
func prefixTitles(prefix string, sections []report.Section) []report.Section {
	for i := range sections {
		sections[i].Title, sections[i].PageOnly = prefix+sections[i].Title, true
	}
	return sections
}

// modeComparison shows the results of the same points, in the same order, next to each other.
func modeComparison(simulated, measured []repetitions) report.Section {
	t := report.Table{Header: []string{
		"run", "n", "conflict %", "chosen p50: virtual", "real", "more %", "answered p50: virtual", "real", "more %",
		"mean of the sites' p50: virtual", "real", "more %", "p99: virtual", "real", "fast %: virtual", "real",
	}}
	for i, model := range simulated {
		actual := measured[i]
		row := []string{runLabel(&model[0]), fmt.Sprint(model[0].ReplicaCount), report.FormatNumber(model[0].ConflictPercent)}
		for _, m := range []metric{commitP50, execP50, meanSiteP50} {
			v, _ := model.mean(m)
			r, _ := actual.mean(m)
			row = append(row, model.format(m, "%.1f"), actual.format(m, "%.1f"), fmt.Sprintf("%+.1f", 100*(r/v-1)))
		}
		for _, m := range []metric{execP99, fastPathPercent} {
			row = append(row, model.format(m, "%.1f"), actual.format(m, "%.1f"))
		}
		t.Rows = append(t.Rows, row)
	}
	return report.Section{
		Title: "Virtual time and real replicas",
		Note: "Milliseconds. Both modes use the same requests, but real replicas also depend on the disk, the processor, " +
			"QUIC and the load of the machine. If two groups of requests have different response times, the median can " +
			"jump from one group to the other. In that case, compare the sites.",
		Table: t,
	}
}

// runLabel identifies a run within its experiment.
func runLabel(r *measure.Result) string {
	name := r.Protocol
	if _, phase, phased := strings.Cut(r.Experiment, ": "); phased {
		name += ", " + phase
	}
	if r.Zipf > 0 {
		name += fmt.Sprintf(", zipf %g", r.Zipf)
	}
	return name
}

// meanSiteP50 is the mean of the sites' median response times.
func meanSiteP50(r *measure.Result) float64 {
	sum := 0.0
	for i := range r.Regions {
		sum += r.Regions[i].ExecLatency.P50
	}
	return sum / float64(len(r.Regions))
}
