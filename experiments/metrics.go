package experiments

import (
	"fmt"
	"math"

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

// values returns a metric of each repetition.
func (g repetitions) values(m metric) []float64 {
	return mapSlice(g, func(r measure.Result) float64 { return m(&r) })
}

// mean returns the mean of a metric over the repetitions.
func (g repetitions) mean(m metric) float64 { return measure.Mean(g.values(m)) }

// format formats a metric, with its confidence interval if there are repetitions.
func (g repetitions) format(m metric, format string) string {
	mean := g.mean(m)
	if math.IsNaN(mean) {
		return "–"
	}
	if len(g) < 2 {
		return fmt.Sprintf(format, mean)
	}
	return fmt.Sprintf(format+" ±"+format, mean, measure.Margin(g.values(m)))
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

// hasStopped reports whether a site has failed during a run.
func hasStopped(r *measure.Result, site string) bool { return r.Fault == "site "+site+" stops" }

// worstGap returns the longest time without a response in a region that has not failed.
func worstGap(r *measure.Result) float64 {
	worst := 0.0
	for i := range r.Regions {
		if !hasStopped(r, r.Regions[i].Site) {
			worst = max(worst, r.Regions[i].LongestGapMS)
		}
	}
	return worst
}

// latencyOf selects a distribution of a result. Its methods are metrics, which return NaN if it is empty.
type latencyOf func(*measure.Result) measure.Latency

func (of latencyOf) pick(r *measure.Result, field func(measure.Latency) float64) float64 {
	if l := of(r); l.Count > 0 {
		return field(l)
	}
	return math.NaN()
}

func (of latencyOf) mean(r *measure.Result) float64 {
	return of.pick(r, func(l measure.Latency) float64 { return l.Mean })
}

func (of latencyOf) p50(r *measure.Result) float64 {
	return of.pick(r, func(l measure.Latency) float64 { return l.P50 })
}

func (of latencyOf) p90(r *measure.Result) float64 {
	return of.pick(r, func(l measure.Latency) float64 { return l.P90 })
}

func (of latencyOf) p99(r *measure.Result) float64 {
	return of.pick(r, func(l measure.Latency) float64 { return l.P99 })
}

func (of latencyOf) p999(r *measure.Result) float64 {
	return of.pick(r, func(l measure.Latency) float64 { return l.P999 })
}

func (of latencyOf) max(r *measure.Result) float64 {
	return of.pick(r, func(l measure.Latency) float64 { return l.Max })
}

// latencyAt selects the response times of one site.
func latencyAt(site string) latencyOf {
	return func(r *measure.Result) measure.Latency {
		for i := range r.Regions {
			if r.Regions[i].Site == site {
				return r.Regions[i].ExecLatency
			}
		}
		return measure.Latency{}
	}
}

var (
	allRequests = latencyOf(func(r *measure.Result) measure.Latency { return r.ExecLatency })
	commits     = latencyOf(func(r *measure.Result) measure.Latency { return r.CommitLatency })
	reads       = latencyOf(func(r *measure.Result) measure.Latency { return r.ReadLatency })
	writes      = latencyOf(func(r *measure.Result) measure.Latency { return r.WriteLatency })

	execP50, execP99 = metric(allRequests.p50), metric(allRequests.p99)
)

// requestKinds divides the requests. Reads and writes can differ so much that their common median means little.
var requestKinds = []struct {
	name string
	of   latencyOf
}{{"reads", reads}, {"writes", writes}}

func throughput(r *measure.Result) float64       { return r.Throughput }
func busiestMessages(r *measure.Result) float64  { return valueOrNaN(r.BusiestMessages) }
func fastPercent(r *measure.Result) float64      { return 100 * valueOrNaN(r.FastShare) }
func slowPercent(r *measure.Result) float64      { return 100 * valueOrNaN(r.SlowShare) }
func forwardedPercent(r *measure.Result) float64 { return 100 * valueOrNaN(r.ForwardedShare) }
func waitingPercent(r *measure.Result) float64   { return 100 * valueOrNaN(r.WaitingShare) }

// column is a column of a table.
type column struct {
	name   string
	metric metric
	format string
}

var (
	latencyColumns = []column{
		{"mean", allRequests.mean, "%.0f"}, {"p50", execP50, "%.0f"}, {"p99", execP99, "%.0f"},
		{"p99.9", allRequests.p999, "%.0f"}, {"answers/s", throughput, "%.0f"},
	}
	pathColumns = []column{
		{"fast %", fastPercent, "%.1f"}, {"slow %", slowPercent, "%.1f"}, {"forwarded %", forwardedPercent, "%.1f"},
	}
	dependencyColumns = []column{
		{"committed p50", commits.p50, "%.0f"}, {"committed p99", commits.p99, "%.0f"}, {"waits %", waitingPercent, "%.1f"},
		{"dependencies", func(r *measure.Result) float64 { return valueOrNaN(r.DepsMean) }, "%.2f"},
		{"largest cycle", func(r *measure.Result) float64 { return valueOrNaN(r.ComponentSizeMax) }, "%.0f"},
	}
	costColumns = []column{
		{"messages", func(r *measure.Result) float64 { return valueOrNaN(r.MessagesPerCommand) }, "%.1f"},
		{"at the busiest", busiestMessages, "%.1f"},
		{"bytes", func(r *measure.Result) float64 { return valueOrNaN(r.BytesPerCommand) }, "%.0f"},
		{"syncs", func(r *measure.Result) float64 { return valueOrNaN(r.SyncsPerCommand) }, "%.2f"},
	}
)

// dependencyTable shows what happens between the commit of a request and its response.
func (c comparison) dependencyTable(labelName string, labelOf label) report.Table {
	t := pageOnly(c.table("Commits and dependencies", labelName, labelOf, dependencyColumns))
	t.Note = "A request is committed when the replica of its client knows its outcome (ms). It waits if it then depends " +
		"on commands that are not executed yet. The commands of a cycle execute together."
	return t
}

func regionP50(r *measure.Region) float64 { return r.ExecLatency.P50 }
func regionP99(r *measure.Region) float64 { return r.ExecLatency.P99 }
