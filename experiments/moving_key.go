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
	settlingSeconds float64 // time until the first second in which no median is 10 % above the overall one, or +Inf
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
		moves = append(moves, newDemandMove(line.Site, times))
	}
	return moves
}

// newDemandMove evaluates the medians of the intervals after a move, which are negative if there was no response.
func newDemandMove(site string, times []float64) demandMove {
	m := demandMove{site: site, medianMillis: math.NaN(), settlingSeconds: math.Inf(1)}
	if answered := slices.DeleteFunc(slices.Clone(times), func(t float64) bool { return t < 0 }); len(answered) > 0 {
		slices.Sort(answered)
		m.medianMillis = answered[len(answered)/2]
	}
	for i := 0; i+stepsPerSecond <= len(times); i++ {
		if highest := slices.Max(times[i : i+stepsPerSecond]); highest >= 0 && highest <= 1.1*m.medianMillis {
			m.settlingSeconds = float64(i) * measure.TimeLineStepSeconds
			break
		}
	}
	return m
}

func (m demandMove) cells() []string {
	median, settling := "–", "never"
	if !math.IsNaN(m.medianMillis) {
		median = fmt.Sprintf("%.0f", m.medianMillis)
	}
	if !math.IsInf(m.settlingSeconds, 1) {
		settling = report.FormatNumber(m.settlingSeconds)
	}
	return []string{m.site, median, settling}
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
			t.Rows = append(t.Rows, append([]string{r.Title}, m.cells()...))
			medians = append(medians, millis(m.medianMillis)+" in "+c.siteName(m.site))
			settling = max(settling, m.settlingSeconds)
		}
		f := report.Finding{Claim: r.Title + " was not run long enough to show a move."}
		if len(medians) > 0 {
			f.Claim = fmt.Sprintf("With seed %d, %s settled within %g s after each move.", r.Seed, r.Title, settling)
			if math.IsInf(settling, 1) {
				f.Claim = r.Title + " did not always settle before the next move."
			}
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
