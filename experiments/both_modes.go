package experiments

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

// A simulated median agrees with a measured one if they differ by at most the larger of these.
const (
	agreementPercent = 10
	agreementMillis  = 10
)

// runBothModes runs the same points in virtual time and then on real replicas, with the same requests.
func (o *Options) runBothModes(
	ctx context.Context, points []measure.Point,
) (simulated, measured []measure.Result, err error) {
	if simulated, err = o.inVirtualTime().runAll(ctx, points); err != nil {
		return nil, nil, err
	}
	points = slices.Clone(points)
	for i := range points { // disks and processors are real
		points[i].Emulation.SyncTime, points[i].Emulation.CPUPerMessage = 0, 0
	}
	measured, err = o.runAll(ctx, points)
	return simulated, measured, err
}

func (o *Options) inVirtualTime() *Options {
	model := *o
	model.RealRunner = nil
	return &model
}

// compareModes returns a report that sets the medians of both modes side by side, followed by the plots of each mode.
// With MustAgree, it also returns an error if any of them differ.
func (o *Options) compareModes(simulated, measured []measure.Result) (report.Report, error) {
	finding, table := compareMedians(groupRepetitions(simulated), groupRepetitions(measured))
	model, actual := o.inVirtualTime().report(simulated), o.report(measured)
	qualify(&model, "Simulated: ", "-simulated")
	qualify(&actual, "Measured: ", "-measured")
	page := report.Report{
		Title: model.Title + ": simulated and measured", Findings: []report.Finding{finding},
		Figures: append(actual.Figures, model.Figures...),
		Method:  []string{model.Method[0], "Simulated runs. " + model.Method[1], "Measured runs. " + actual.Method[1]},
		Tables:  append([]report.Table{table}, mapSlice(append(actual.Tables, model.Tables...), pageOnly)...),
	}
	if o.MustAgree && len(finding.Items) > 0 {
		return page, fmt.Errorf("virtual time and real replicas disagree: %s", strings.Join(finding.Items, "; "))
	}
	return page, nil
}

// compareMedians compares the reads and the writes of the same points. The items of the finding are the disagreements.
func compareMedians(simulated, measured []repetitions) (report.Finding, report.Table) {
	var f report.Finding
	t := report.Table{
		Title:  "Virtual time and real replicas, in ms",
		Header: []string{"run", "simulated p50", "measured", "difference", "simulated p99", "measured"},
		Note:   "Both modes use the same requests. Real replicas also depend on the disk and on the load of the machine.",
	}
	largest := 0.0
	for i, model := range simulated {
		for _, kind := range requestKinds {
			actual, name := measured[i], runLabel(&model[0])+", "+kind.name
			want, got := model.mean(kind.of.p50), actual.mean(kind.of.p50)
			if math.IsNaN(want) && math.IsNaN(got) {
				continue
			}
			difference := "–"
			if !math.IsNaN(got - want) {
				difference, largest = fmt.Sprintf("%+.1f", got-want), max(largest, math.Abs(got-want))
			}
			t.Rows = append(t.Rows, []string{
				name, model.format(kind.of.p50, "%.1f"), actual.format(kind.of.p50, "%.1f"), difference,
				model.format(kind.of.p99, "%.0f"), actual.format(kind.of.p99, "%.0f"),
			})
			if !(math.Abs(got-want) <= max(agreementMillis, got*agreementPercent/100)) {
				f.Items = append(f.Items, fmt.Sprintf("%s: %s simulated, %s measured", name, millis(want), millis(got)))
			}
		}
	}
	f.Claim = fmt.Sprintf("%d of %d medians agree within %d %% or %d ms.", len(t.Rows)-len(f.Items),
		len(t.Rows), agreementPercent, agreementMillis)
	f.Evidence = fmt.Sprintf("The largest difference between virtual time and real replicas is %.1f ms.", largest)
	return f, t
}

// runLabel identifies a run within its experiment.
func runLabel(r *measure.Result) string {
	parts := []string{r.Title, fmt.Sprintf("n=%d", r.ReplicaCount)}
	switch {
	case r.Workload != "":
		parts = append(parts, r.Workload)
	case r.Zipf > 0:
		parts = append(parts, fmt.Sprintf("Zipf %g", r.Zipf))
	default:
		parts = append(parts, conflictText(r))
	}
	if r.Fault != "" {
		parts = append(parts, r.Fault)
	}
	if r.LossPercent > 0 {
		parts = append(parts, fmt.Sprintf("%g %% loss", r.LossPercent))
	}
	if r.ClientRegions != r.Sites {
		parts = append(parts, "clients in "+r.ClientRegions)
	}
	return strings.Join(parts, ", ")
}
