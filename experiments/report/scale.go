package report

import "math"

// scale maps values to positions.
type scale struct {
	low, high        float64
	logarithmic      bool
	startPos, endPos float64
	ticks            []float64
}

func (s *scale) position(v float64) float64 {
	low, high := s.low, s.high
	if s.logarithmic {
		v = math.Log10(max(v, s.low))
		low = math.Log10(s.low)
		high = math.Log10(s.high)
	}
	return s.startPos + (v-low)/(high-low)*(s.endPos-s.startPos)
}

// tickDistance is the least distance between two ticks of a linear scale.
const tickDistance = 38

// linearScale returns a scale with ticks at round numbers.
func linearScale(low, high, from, to float64) scale {
	if high <= low {
		high = low + 1
	}
	least := (high - low) / max(math.Floor(math.Abs(to-from)/tickDistance), 1)
	step := math.Pow(10, math.Floor(math.Log10(least)))
	for _, factor := range []float64{1, 2, 5, 10} {
		if step*factor >= least {
			step *= factor
			break
		}
	}
	s := scale{low: math.Floor(low/step) * step, high: high, startPos: from, endPos: to}
	for i := 0.0; s.low+i*step <= high+step/1000; i++ {
		s.ticks = append(s.ticks, s.low+i*step)
	}
	return s
}

// logScale returns a scale with ticks at 1, 2 and 5 times each power of ten, or only at the powers if there are
// many.
func logScale(low, high, from, to float64) scale {
	s := scale{low: low / 1.1, high: max(high, 2*low), logarithmic: true, startPos: from, endPos: to}
	factors := []float64{1, 2, 5}
	if math.Log10(s.high/s.low) > 2.5 {
		factors = factors[:1]
	}
	for power := math.Floor(math.Log10(s.low)); power <= math.Log10(s.high); power++ {
		for _, factor := range factors {
			if tick := factor * math.Pow(10, power); tick >= s.low && tick <= s.high {
				s.ticks = append(s.ticks, tick)
			}
		}
	}
	return s
}
