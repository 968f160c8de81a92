package experiments

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
	"github.com/epaxos/epaxos/experiments/virtual"
)

// These experiments inject faults: a failed site, a slow replica, and lost packets.

var failoverExperiment = experiment{
	name: "failover", summary: "Response times while a site fails, the leader's if there is one",
	title: "Failure of a site",
	method: "One replica stops for good, together with its clients. This is the leader or, if there is none, the " +
		"replica that would be the best leader. The others suspect it after " + virtual.SuspectTimeout().String() +
		" without messages. Random arrivals leave gaps even without a failure. Plots show the first repetition.",
	defaults: Options{Protocols: usualProtocols, ConflictPercents: []float64{2, 50, 100}, Duration: 15 * time.Second},
	points:   failoverPoints, report: failoverReport,
}

func failoverPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		p.Fault.CrashedReplica = -1
		for _, c := range o.ConflictPercents {
			p.Workload.ConflictPercent = c
			points = append(points, p)
		}
	})
	return points, err
}

func conflictText(r *measure.Result) string { return fmt.Sprintf("%g %% conflicts", r.ConflictPercent) }

func failoverReport(c comparison) report.Report {
	page := report.Report{Tables: []report.Table{c.gapTable()}}
	keys := c.keys()
	for _, part := range c.split(conflictText) {
		name := conflictText(part.first())
		slowest := &report.Lines{Title: "Slowest response", XLabel: "seconds", YLabel: "ms, in each quarter of a second"}
		rate := &report.Lines{Title: "Throughput", XLabel: "seconds", YLabel: "responses per second"}
		for _, g := range part.groups {
			latencies, rates := survivorSeries(&g[0], styleOf(keys, &g[0]))
			slowest.Series, rate.Series = append(slowest.Series, latencies), append(rate.Series, rates)
		}
		slowest.Marks = []report.Mark{{X: part.first().CrashAtS, Text: "a site stops"}}
		rate.Marks = []report.Mark{{X: part.first().CrashAtS}}
		page.Findings = append(page.Findings, part.gapFinding("At "+name, nil))
		page.Figures = append(page.Figures, report.Figure{
			Name: fmt.Sprintf("failover-%g", part.first().ConflictPercent), Subtitle: part.subtitle(""), Legend: keys,
			Title: "What the other regions see when a site fails, at " + name, Panels: []report.Panel{slowest, rate},
		})
	}
	return page
}

// gapFinding states how long the surviving regions wait with each protocol. withoutFailure returns the gap that the
// same run has anyway, and is nil if that is unknown.
func (c comparison) gapFinding(name string, withoutFailure metric) report.Finding {
	gap := func(g repetitions) string {
		text := millis(g.mean(worstGap))
		if len(g) > 1 {
			text = formatEstimate(g.mean(worstGap), g.intervalOfMean(worstGap))
		}
		if withoutFailure == nil {
			return text
		}
		return fmt.Sprintf("%s (%s without a failure)", text, millis(g.mean(withoutFailure)))
	}
	g := c.groups[0]
	f := report.Finding{Claim: fmt.Sprintf("%s: with %s, the longest time without a response in another region was %s.",
		name, g[0].Title, gap(g))}
	if others := c.groups[1:]; len(others) > 0 {
		f.Evidence = "It was " + enumerate(mapSlice(others, func(g repetitions) string {
			return gap(g) + " with " + g[0].Title
		})) + "."
	}
	return f
}

func (c comparison) gapTable(more ...column) report.Table {
	caseOf := func(r *measure.Result) string { return strings.TrimPrefix(r.Fault, "site ") + ", " + conflictText(r) }
	return c.table("When a site fails, in ms", "case", caseOf, append([]column{
		{"p50", execP50, "%.0f"}, {"p99", execP99, "%.0f"}, {"slowest response", allRequests.max, "%.0f"},
		{"longest gap elsewhere", worstGap, "%.0f"},
	}, more...))
}

// survivorSeries returns the slowest response and the responses per second over time, of all regions whose site has not
// failed.
func survivorSeries(r *measure.Result, style report.Style) (slowest, rate report.Series) {
	slowest.Style, rate.Style = style, style
	for i := range r.TimeLine[0].Counts {
		count, highest := 0, 0.0
		for _, line := range r.TimeLine {
			if !hasStopped(r, line.Site) {
				count, highest = count+line.Counts[i], max(highest, line.Max[i])
			}
		}
		if count == 0 {
			highest = math.NaN()
		}
		slowest.X, slowest.Y = append(slowest.X, float64(i)*measure.TimeLineStepSeconds), append(slowest.Y, highest)
		rate.Y = append(rate.Y, float64(count)/measure.TimeLineStepSeconds)
	}
	rate.X = slowest.X
	return slowest, rate
}

// firstConflictPercent returns the conflict rate for experiments that use only one.
func (o *Options) firstConflictPercent() float64 {
	if len(o.ConflictPercents) == 0 {
		return 0
	}
	return o.ConflictPercents[0]
}

var slowReplicaExperiment = experiment{
	name: "slow-replica", summary: "One replica is slow, the leader if there is one",
	title:    "One slow replica",
	method:   "Each turn of one replica takes longer. It is at the best site for a leader, or at the worst.",
	defaults: Options{Protocols: usualProtocols, ConflictPercents: []float64{2}, SlowBy: 100 * time.Millisecond},
	points:   slowReplicaPoints, report: slowReplicaReport,
}

func slowReplicaPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		p.Workload.ConflictPercent = o.firstConflictPercent()
		points = append(points, p)
		p.Fault.SlowReplica, p.Fault.SlowBy = p.LeaderOrder()[0]+1, o.SlowBy
		points = append(points, p)
		p.Fault.SlowReplica = p.LeaderOrder()[p.ReplicaCount-1] + 1
		points = append(points, p)
	})
	return points, err
}

func slowReplicaReport(c comparison) report.Report {
	caseOf := func(r *measure.Result) string {
		switch p := r.Point(); p.Fault.SlowReplica {
		case 0:
			return "No slow replica"
		case p.LeaderOrder()[0] + 1:
			return "The best site is slow"
		}
		return "The worst site is slow"
	}
	title := fmt.Sprintf("Each turn of one replica takes %v longer, at %s", c.options.SlowBy, conflictText(c.first()))
	page := c.casesReport("slow-replica", title, caseOf)
	page.Tables = append(page.Tables, c.regionTable("99th percentile of each region in ms", "fault",
		func(r *measure.Result) string { return r.Fault }, regionP99))
	return page
}

var lossExperiment = experiment{
	name: "loss", summary: "Lost packets are sent again, and delay those behind them",
	title: "Lost packets",
	method: "A lost frame is sent again after 9/8 of a round trip. Later frames on the same link wait for it, as in a " +
		"TCP stream.",
	defaults: Options{Protocols: usualProtocols, ConflictPercents: []float64{2}},
	points:   lossPoints, report: lossReport,
}

func lossPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		p.Workload.ConflictPercent = o.firstConflictPercent()
		for _, loss := range []float64{0, 0.1, 1, 5} {
			p.Emulation.LossPercent = loss
			points = append(points, p)
		}
	})
	return points, err
}

func lossReport(c comparison) report.Report {
	return c.casesReport("loss", "Response times by packet loss, at "+conflictText(c.first()),
		func(r *measure.Result) string { return fmt.Sprintf("%g %% loss", r.LossPercent) })
}
