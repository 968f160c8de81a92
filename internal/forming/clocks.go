package forming

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// clockTolerance is how far the clocks that date a new lineage may differ. It includes the delay of a response.
const clockTolerance = 5 * time.Second

// agreedTime returns the time of a new lineage (rule J9): the median of the clocks of the listed replicas and the
// command, if a majority is near it.
func (g *Goal) agreedTime(s Survey, listed []string) (time.Time, error) {
	offsets, texts := []time.Duration{0}, []string(nil)
	for _, addr := range listed {
		d := s[addr]
		offsets = append(offsets, d.ClockOffset)
		texts = append(texts, fmt.Sprintf("%s %+.0f s", d.Name, d.ClockOffset.Seconds()))
	}
	slices.Sort(offsets)
	median, near := offsets[len(offsets)/2], 0
	for _, offset := range offsets {
		if (offset - median).Abs() <= clockTolerance {
			near++
		}
	}
	if near <= len(offsets)/2 {
		return time.Time{}, fmt.Errorf("the clocks differ from the one of this machine (%s), and the versions of a new "+
			"lineage follow from the time: synchronize them", strings.Join(texts, ", "))
	}
	return g.Now().Add(median), nil
}
