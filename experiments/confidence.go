package experiments

import (
	"fmt"
	"math"
	"slices"

	"github.com/epaxos/epaxos/experiments/measure"
)

// statistic is a metric whose confidence interval can be estimated from one run.
type statistic struct {
	value    metric
	interval func(*measure.Result) measure.Interval
}

var medianOfAll, p99OfAll = allRequests.median(), allRequests.tail()

func (of latencyOf) average() statistic {
	return of.statistic(of.mean, func(i measure.Intervals) measure.Interval { return i.Mean })
}

func (of latencyOf) median() statistic {
	return of.statistic(of.p50, func(i measure.Intervals) measure.Interval { return i.P50 })
}

func (of latencyOf) tail() statistic {
	return of.statistic(of.p99, func(i measure.Intervals) measure.Interval { return i.P99 })
}

func (of latencyOf) statistic(value metric, pick func(measure.Intervals) measure.Interval) statistic {
	return statistic{value, func(r *measure.Result) measure.Interval {
		if of(r).Count == 0 && r.Answered < r.Begun { // no response is slower than any
			return measure.Interval{Low: math.Inf(1), High: math.Inf(1)}
		}
		return pick(of(r).Intervals)
	}}
}

// interval returns the confidence interval of a statistic. Repetitions do not make up for runs that are too short,
// because the quantiles of those are biased.
func (g repetitions) interval(s statistic) measure.Interval {
	lows, isBounded := make([]float64, len(g)), true
	for i := range g {
		own := s.interval(&g[i])
		lows[i], isBounded = own.Low, isBounded && own.IsBounded()
	}
	switch {
	case !isBounded:
		return measure.Interval{Low: slices.Min(lows), High: math.Inf(1)}
	case len(g) == 1:
		return s.interval(&g[0])
	}
	return g.intervalOfMean(s.value)
}

// intervalOfMean returns the confidence interval of a metric. There must be several repetitions.
func (g repetitions) intervalOfMean(m metric) measure.Interval {
	mean, margin := g.mean(m), measure.Margin(g.values(m))
	return measure.Interval{Low: max(mean-margin, 0), High: mean + margin}
}

// marginPercent is how much slower than another a protocol must be to lose.
const marginPercent = 5

// outcome is what the runs of two protocols say about the first one.
type outcome int

const (
	undecided outcome = iota // there are too few samples
	loses                    // it is more than marginPercent slower
	keepsUp                  // it is not
)

// compare returns an outcome only if it holds for all values in both confidence intervals.
func compare(ours, theirs repetitions, s statistic) outcome {
	const factor = 1 + marginPercent/100.0
	switch a, b := ours.interval(s), theirs.interval(s); {
	case a.Low > factor*b.High:
		return loses
	case a.IsBounded() && a.High <= factor*b.Low:
		return keepsUp
	}
	return undecided
}

const (
	tooFewSamples = "too few samples"
	unknownValue  = "unknown [" + tooFewSamples + "]"
)

// estimate formats a statistic with its confidence interval.
func (g repetitions) estimate(s statistic) string {
	return formatEstimate(g.mean(s.value), g.interval(s))
}

func formatEstimate(value float64, i measure.Interval) string {
	switch {
	case math.IsInf(i.Low, 1):
		return millis(math.NaN())
	case !i.IsBounded() && i.Low > 0:
		return fmt.Sprintf("at least %.0f ms [%s]", i.Low, tooFewSamples)
	case !i.IsBounded():
		return unknownValue
	}
	return fmt.Sprintf("%.0f ms [%.0f–%.0f]", value, i.Low, i.High)
}
