package experiments

import (
	"fmt"
	"math"
	"slices"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

// repetitions contains all repetitions of one point.
type repetitions []measure.Result

// groupRepetitions combines repetitions of the same point.
func groupRepetitions(results []measure.Result) []repetitions {
	var groups []repetitions
	for _, r := range results {
		if r.Repetition == 0 || len(groups) == 0 {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], r)
	}
	return groups
}

type metric func(*measure.Result) float64

// studentT contains the factors for 95 % confidence intervals, by degrees of freedom starting at 1.
var studentT = []float64{12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23}

// mean returns the mean of a metric and half the width of its confidence interval. For a single run, the width is 0.
func (g repetitions) mean(m metric) (mean, half float64) {
	for i := range g {
		mean += m(&g[i])
	}
	n := float64(len(g))
	mean /= n
	if len(g) < 2 {
		return mean, 0
	}
	squares := 0.0
	for i := range g {
		d := m(&g[i]) - mean
		squares += d * d
	}
	factor := 1.96
	if len(g)-2 < len(studentT) {
		factor = studentT[len(g)-2]
	}
	return mean, factor * math.Sqrt(squares/(n-1)/n)
}

// format formats a metric, with its confidence interval if there are repetitions.
func (g repetitions) format(m metric, format string) string {
	mean, half := g.mean(m)
	if math.IsNaN(mean) {
		return "–"
	}
	if len(g) < 2 {
		return fmt.Sprintf(format, mean)
	}
	return fmt.Sprintf(format+" ±"+format, mean, half)
}

func valueOrNaN[T int | float64](p *T) float64 {
	if p == nil {
		return math.NaN()
	}
	return float64(*p)
}

// regionMetric returns a metric of one site, or NaN if it has no clients.
func regionMetric(site string, of func(*measure.Region) float64) metric {
	return func(r *measure.Result) float64 {
		for i := range r.Regions {
			if r.Regions[i].Site == site {
				return of(&r.Regions[i])
			}
		}
		return math.NaN()
	}
}

func worstGap(r *measure.Result) float64 {
	worst := 0.0
	for i := range r.Regions {
		if r.Fault == "" || r.Fault != "site "+r.Regions[i].Site+" stops" {
			worst = max(worst, r.Regions[i].LongestGapMS)
		}
	}
	return worst
}

var (
	commitP50          = metric(func(r *measure.Result) float64 { return r.CommitLatency.P50 })
	commitP99          = metric(func(r *measure.Result) float64 { return r.CommitLatency.P99 })
	execMean           = metric(func(r *measure.Result) float64 { return r.ExecLatency.Mean })
	execP50            = metric(func(r *measure.Result) float64 { return r.ExecLatency.P50 })
	execP90            = metric(func(r *measure.Result) float64 { return r.ExecLatency.P90 })
	execP99            = metric(func(r *measure.Result) float64 { return r.ExecLatency.P99 })
	execP999           = metric(func(r *measure.Result) float64 { return r.ExecLatency.P999 })
	execMax            = metric(func(r *measure.Result) float64 { return r.ExecLatency.Max })
	throughput         = metric(func(r *measure.Result) float64 { return r.Throughput })
	fastPathPercent    = metric(func(r *measure.Result) float64 { return 100 * valueOrNaN(r.FastShare) })
	depsMean           = metric(func(r *measure.Result) float64 { return valueOrNaN(r.DepsMean) })
	waitingPercent     = metric(func(r *measure.Result) float64 { return 100 * valueOrNaN(r.WaitingShare) })
	componentSizeMean  = metric(func(r *measure.Result) float64 { return valueOrNaN(r.ComponentSizeMean) })
	componentSizeMax   = metric(func(r *measure.Result) float64 { return valueOrNaN(r.ComponentSizeMax) })
	messagesPerCommand = metric(func(r *measure.Result) float64 { return r.MessagesPerCommand })
	bytesPerCommand    = metric(func(r *measure.Result) float64 { return r.BytesPerCommand })
	syncsPerCommand    = metric(func(r *measure.Result) float64 { return r.SyncsPerCommand })
	busiestMessages    = metric(func(r *measure.Result) float64 { return r.BusiestMessages })
	unanswered         = metric(func(r *measure.Result) float64 { return float64(r.Unanswered) })
)

// filter returns the groups that satisfy all conditions.
func filter(groups []repetitions, conditions ...func(*measure.Result) bool) []repetitions {
	return slices.DeleteFunc(slices.Clone(groups), func(g repetitions) bool {
		for _, holds := range conditions {
			if !holds(&g[0]) {
				return true
			}
		}
		return false
	})
}

func withReplicas(n int) func(*measure.Result) bool {
	return func(r *measure.Result) bool { return r.ReplicaCount == n }
}

func withConflict(c float64) func(*measure.Result) bool {
	return func(r *measure.Result) bool { return r.Zipf == 0 && r.ConflictPercent == c }
}

func withProtocol(name string) func(*measure.Result) bool {
	return func(r *measure.Result) bool { return r.Protocol == name }
}

// protocolsOf returns the distinct protocols of groups.
func protocolsOf(groups []repetitions) []string {
	var names []string
	for _, g := range groups {
		if !slices.Contains(names, g[0].Protocol) {
			names = append(names, g[0].Protocol)
		}
	}
	return names
}

// metricColumn is a table column that shows one metric.
type metricColumn struct {
	name   string
	metric metric
	format string
}

// metricTable returns a table with one row for each group. The first cells identify the group.
func metricTable(
	groups []repetitions, names []string, name func(*measure.Result) []string, columns []metricColumn,
) report.Table {
	t := report.Table{Header: slices.Clone(names)}
	for _, c := range columns {
		t.Header = append(t.Header, c.name)
	}
	for _, g := range groups {
		row := name(&g[0])
		for _, c := range columns {
			row = append(row, g.format(c.metric, c.format))
		}
		t.Rows = append(t.Rows, row)
	}
	return t
}
