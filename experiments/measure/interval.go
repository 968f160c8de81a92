package measure

import (
	"math"
	"slices"
	"time"
)

// Interval is a 95 % confidence interval. High is infinite if there are too few samples to bound it.
type Interval struct{ Low, High float64 }

// IsBounded reports whether there were enough samples.
func (i Interval) IsBounded() bool { return !math.IsInf(i.High, 1) }

// Intervals contains the confidence intervals of a Latency.
type Intervals struct{ Mean, P50, P99 Interval }

const (
	// Requests that are close in time delay each other, so they are not independent. Long batches of them nearly are.
	batchCount = 10
	// samplesMin gives each batch a few requests.
	samplesMin = 3 * batchCount
	// normal95 is the limit of Student's t for many samples.
	normal95 = 1.96
)

// Mean returns the mean of values.
func Mean(values []float64) float64 {
	sum := 0.0
	for _, v := range values {
		sum += v
	}
	return sum / float64(len(values))
}

// Margin returns half the width of the confidence interval for the mean of at least two independent values.
func Margin(values []float64) float64 {
	mean := Mean(values)
	n := float64(len(values))
	var squares float64
	for _, v := range values {
		squares += (v - mean) * (v - mean)
	}
	return studentT(len(values)-1) * math.Sqrt(squares/(n-1)/n)
}

// studentT returns the factor for a 95 % confidence interval. Beyond the table, it is accurate to 0.01.
func studentT(degrees int) float64 {
	if table := []float64{12.71, 4.30, 3.18, 2.78, 2.57}; degrees <= len(table) {
		return table[degrees-1]
	}
	return normal95 + 2.4/float64(degrees) + 3/float64(degrees*degrees)
}

// estimate returns the distribution of latencies, with its intervals. They must be in the order of their requests.
func estimate(latencies []time.Duration) Latency {
	sorted := slices.Sorted(slices.Values(latencies))
	l, unknown := Summarize(sorted), Interval{0, math.Inf(1)}
	if len(latencies) < samplesMin {
		l.Intervals = Intervals{unknown, unknown, unknown}
		return l
	}
	margin := batchMargin(latencies, Millis)
	l.Intervals = Intervals{
		Mean: Interval{max(l.Mean-margin, 0), l.Mean + margin},
		P50:  quantileInterval(latencies, sorted, 0.5), P99: quantileInterval(latencies, sorted, 0.99),
	}
	return l
}

// batchMargin returns the Margin of the mean of a function, by the method of batch means.
func batchMargin(latencies []time.Duration, of func(time.Duration) float64) float64 {
	means := make([]float64, batchCount)
	for i := range means {
		batch := latencies[i*len(latencies)/batchCount : (i+1)*len(latencies)/batchCount]
		for _, latency := range batch {
			means[i] += of(latency) / float64(len(batch))
		}
	}
	return Margin(means)
}

// quantileInterval uses Woodruff's method: it finds the interval for the share of latencies above the quantile, and
// returns the quantiles at its ends. It is never narrower than for independent requests.
func quantileInterval(latencies, sorted []time.Duration, q float64) Interval {
	value := quantile(sorted, q)
	margin := max(normal95*math.Sqrt(q*(1-q)/float64(len(sorted))), batchMargin(latencies, func(d time.Duration) float64 {
		if Millis(d) > value {
			return 1
		}
		return 0
	}))
	if q+margin >= 1 {
		return Interval{quantile(sorted, q-margin), math.Inf(1)}
	}
	return Interval{quantile(sorted, q-margin), quantile(sorted, q+margin)}
}
