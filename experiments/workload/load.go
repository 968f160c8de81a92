package workload

import (
	"fmt"
	"strconv"
	"strings"
)

// Load determines how many requests clients send. Exactly one field must be set.
type Load struct {
	Rate        float64 // requests per second in each region, as a Poisson process
	ClientCount int     // clients per region; each sends its next request after the previous response
}

// loadMax limits both values, to catch typing errors.
const loadMax = 1e6

// ParseLoad parses open:RATE or closed:CLIENTS.
func ParseLoad(text string) (Load, error) {
	kind, amount, _ := strings.Cut(text, ":")
	v, err := strconv.ParseFloat(amount, 64)
	switch {
	case err != nil || !(v > 0) || v > loadMax:
	case kind == "open":
		return Load{Rate: v}, nil
	case kind == "closed" && v == float64(int(v)):
		return Load{ClientCount: int(v)}, nil
	}
	return Load{}, fmt.Errorf("load %q: want open:RATE (requests per second in each region) or closed:CLIENTS", text)
}

// IsOpen reports whether clients send requests without waiting for earlier responses.
func (l Load) IsOpen() bool { return l.ClientCount == 0 }

// String returns the form that ParseLoad parses.
func (l Load) String() string {
	if l.IsOpen() {
		return "open:" + strconv.FormatFloat(l.Rate, 'g', -1, 64)
	}
	return fmt.Sprintf("closed:%d", l.ClientCount)
}
