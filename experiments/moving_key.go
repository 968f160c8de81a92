package experiments

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

var movingKeyExperiment = experiment{
	name: "moving-key", summary: "The demand for a hot key moves to another region every 30 s",
	title: "A hot key whose demand moves",
	method: fmt.Sprintf("All requests use one key. One region has the full load, and each of the others 1/%d of it. "+
		"Every %v, the load moves to the next region. Only the first repetition is shown.", measure.MoveOffPeakFactor,
		measure.MovePeriod),
	defaults: Options{Protocols: "epaxos,multipaxos", Duration: 6 * measure.MovePeriod},
	points:   movingKeyPoints, report: movingKeyReport,
}

func movingKeyPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		p.Workload.ConflictPercent, p.MovingDemand = 100, true
		points = append(points, p)
	})
	if len(points) > 0 && points[0].Workload.Load.ClientCount > 0 {
		return nil, fmt.Errorf("load %s: this experiment needs an open loop, such as open:50", o.Load)
	}
	return points, err
}

// demandMove describes the response times of a region while it has the demand.
type demandMove struct {
	site            string
	medianMillis    float64
	settlingSeconds float64 // time until the first second in which no median is 10 % above the overall one
}

// These count the intervals of a time line.
const (
	stepsPerMove   = int(measure.MovePeriod / measure.BucketWidth)
	stepsPerSecond = int(time.Second / measure.BucketWidth)
)

func demandMoves(r *measure.Result) []demandMove {
	var moves []demandMove
	for i := 1; len(r.TimeLine) == r.ReplicaCount && (i+1)*stepsPerMove <= len(r.TimeLine[0].P50); i++ {
		line := r.TimeLine[i%r.ReplicaCount]
		times := line.P50[i*stepsPerMove : (i+1)*stepsPerMove]
		m := demandMove{site: line.Site, medianMillis: slices.Sorted(slices.Values(times))[stepsPerMove/2]}
		for len(times) >= stepsPerSecond && slices.Max(times[:stepsPerSecond]) > 1.1*m.medianMillis {
			times, m.settlingSeconds = times[1:], m.settlingSeconds+measure.TimeLineStepSeconds
		}
		moves = append(moves, m)
	}
	return moves
}

func movingKeyReport(c comparison) report.Report {
	t := report.Table{Title: "After each move", Header: []string{"protocol", "demand in", "its p50 ms", "reached after s"}}
	keys, lines := c.keys(), &report.Lines{XLabel: "seconds", YLabel: "median in the region with the demand, ms"}
	var findings []report.Finding
	for _, g := range c.groups {
		r := &g[0]
		var medians []string
		settling := 0.0
		for _, m := range demandMoves(r) {
			t.Rows = append(t.Rows, []string{
				r.Title, m.site, fmt.Sprintf("%.0f", m.medianMillis), report.FormatNumber(m.settlingSeconds),
			})
			medians, settling = append(medians, millis(m.medianMillis)+" in "+siteName(m.site)), max(settling, m.settlingSeconds)
		}
		f := report.Finding{Claim: r.Title + " was not run long enough to show a move."}
		if len(medians) > 0 {
			f.Claim = fmt.Sprintf("%s settles within %g s after a move.", r.Title, settling)
			f.Evidence = "The median of the region with the demand is " + enumerate(medians) + "."
		}
		findings, lines.Series = append(findings, f), append(lines.Series, demandSeries(r, styleOf(keys, r)))
	}
	return report.Report{Findings: findings, Tables: []report.Table{t}, Figures: []report.Figure{{
		Name: "moving-key", Title: "The demand for a key moves from region to region", Subtitle: c.subtitle(""),
		Legend: keys, Panels: []report.Panel{lines},
	}}}
}

// demandSeries returns the time line of whichever region has the demand.
func demandSeries(r *measure.Result, style report.Style) report.Series {
	s := report.Series{Style: style}
	for i := range r.TimeLine[0].P50 {
		median := r.TimeLine[i/stepsPerMove%r.ReplicaCount].P50[i]
		if median < 0 {
			median = math.NaN()
		}
		s.X, s.Y = append(s.X, float64(i)*measure.TimeLineStepSeconds), append(s.Y, median)
	}
	return s
}
