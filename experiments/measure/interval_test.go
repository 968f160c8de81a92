package measure

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// exponential returns latencies with a mean of 100 ms. Each one is repeated, as if the requests came in bursts.
func exponential(seed uint64, count, burst int) (latencies []time.Duration) {
	random := rand.New(rand.NewPCG(seed, 0))
	for len(latencies) < count {
		latency := time.Duration(random.ExpFloat64() * float64(100*time.Millisecond))
		for range burst {
			latencies = append(latencies, latency)
		}
	}
	return latencies
}

func TestIntervalsContainTheTrueValues(t *testing.T) {
	const runs = 200
	for _, burst := range []int{1, 5} {
		hits := map[float64]int{}
		for seed := range uint64(runs) {
			got := estimate(exponential(seed, 3000, burst)).Intervals
			for want, i := range map[float64]Interval{100: got.Mean, 100 * math.Ln2: got.P50, 200 * math.Ln10: got.P99} {
				if i.Low <= want && want <= i.High {
					hits[want]++
				}
			}
		}
		require.Len(t, hits, 3)
		for want, count := range hits {
			require.GreaterOrEqual(t, count, runs*9/10, "%v ms in bursts of %d", want, burst)
		}
	}
}

func TestFewSamplesHaveNoUpperBound(t *testing.T) {
	for count, want := range map[int][2]bool{0: {}, 29: {}, 30: {true, false}, 370: {true, false}, 2000: {true, true}} {
		got := estimate(exponential(1, count, 1)).Intervals
		require.Equal(t, want, [2]bool{got.P50.IsBounded(), got.P99.IsBounded()}, "%d samples", count)
	}
}

func TestStudentT(t *testing.T) {
	for degrees, want := range map[int]float64{1: 12.706, 6: 2.447, 9: 2.262, 11: 2.201, 30: 2.042, 999: 1.962} {
		require.InDelta(t, want, studentT(degrees), 0.01, "%d degrees of freedom", degrees)
	}
}
