package bench

import (
	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

// FillResult adds the measurements to a result of the experiments. The caller must set the parameters. Some columns are
// left empty, because clients cannot measure them, for example when an operation was chosen.
func (o *Outcome) FillResult(r *measure.Result) {
	t := &o.Total
	r.Totals, r.DurationS = o.totals(t), measure.Round(o.MeasuredTime.Seconds())
	if t.Commands > 0 {
		r.FastShare = new(measure.Round(float64(t.FastCommands) / float64(t.Commands)))
	}
	for i := range o.Regions {
		p := &o.Regions[i]
		if p.Begun == 0 {
			continue
		}
		r.Regions = append(r.Regions, measure.Region{
			Site: p.Name, Totals: o.totals(p), LongestGapMS: measure.Millis(p.LongestGap),
		})
	}
	for _, q := range measure.Quantiles {
		r.ExecCDF = append(r.ExecCDF, float64(quantile(t.Latency, q))/1000)
	}
}

func (o *Outcome) totals(p *Stats) measure.Totals {
	return measure.Totals{
		Begun: p.Begun, Answered: p.Answered, Reads: int(p.reads.TotalCount()), Refused: p.Refused,
		Unanswered: p.AppliedUnanswered + p.Unknown, Throughput: measure.Round(o.Rate(p)),
		ExecLatency: p.Summary(), ReadLatency: summarize(p.reads), WriteLatency: summarize(p.writes),
	}
}

// quantile returns the value of h at q, which is between 0 and 1. It returns 0 if nothing was measured.
func quantile(h *hdrhistogram.Histogram, q float64) int64 {
	if h.TotalCount() == 0 {
		return 0
	}
	return h.ValueAtQuantile(100 * q)
}

// TailSeries returns the distribution as a line of a chart: the percentage of operations that take longer than a given
// number of milliseconds.
func (p *Stats) TailSeries(style report.Style) report.Series {
	s := report.Series{Style: style}
	if p.Latency.TotalCount() == 0 {
		return s
	}
	for _, q := range measure.Quantiles {
		if q < 1 {
			s.X, s.Y = append(s.X, float64(quantile(p.Latency, q))/1000), append(s.Y, measure.Round(100*(1-q)))
		}
	}
	return s
}
