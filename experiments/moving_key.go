package experiments

import (
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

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
	settlingSeconds float64 // time until the medians of the time line stay within 10 % of the overall one
}

func demandMoves(r *measure.Result) []demandMove {
	const steps = int(measure.MovePeriod / measure.BucketWidth)
	var moves []demandMove
	for i := 1; len(r.TimeLine) == r.ReplicaCount && (i+1)*steps <= len(r.TimeLine[0].P50); i++ {
		line := r.TimeLine[i%r.ReplicaCount]
		times := line.P50[i*steps : (i+1)*steps]
		m := demandMove{site: line.Site, medianMillis: slices.Sorted(slices.Values(times))[steps/2]}
		for step, took := range times {
			if took > 1.1*m.medianMillis {
				m.settlingSeconds = float64(step+1) * measure.TimeLineStepSeconds
			}
		}
		moves = append(moves, m)
	}
	return moves
}

func movingKeyReport(o *Options, results []measure.Result) report.Report {
	t := report.Table{Header: []string{"protocol", "replicas", "demand moves to", "its p50 ms", "reached after s"}}
	for _, g := range groupRepetitions(results) {
		for _, m := range demandMoves(&g[0]) {
			t.Rows = append(t.Rows, []string{
				g[0].Protocol, fmt.Sprint(g[0].ReplicaCount), m.site, fmt.Sprintf("%.1f", m.medianMillis),
				report.FormatNumber(m.settlingSeconds),
			})
		}
	}
	return report.Report{
		Title: "A hot key whose demand moves",
		Intro: []string{fmt.Sprintf("All requests use one key. One region has the full load, and each of the others "+
			"1/%d of it. Every %v, the load moves to the next region.", measure.MoveOffPeakFactor, measure.MovePeriod)},
		Sections: []report.Section{{Title: "After each move", Note: parametersText(o, "first repetition"), Table: t}},
	}
}
