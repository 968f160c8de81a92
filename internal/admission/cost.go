package admission

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Size describes a request.
type Size struct {
	Keys, Ranges int
	Operations   int // they may use the same key many times; 0 if unknown
	PayloadBytes int
	KeyBytes     int
	IsGlobal     bool // whether it interferes with everything
}

// SizeOf returns the size of a payload with its footprint. The session of a request does not count.
func SizeOf(payload []byte, f epaxos.Footprint) Size {
	s := Size{PayloadBytes: len(payload)}
	for i := range f {
		switch a := &f[i]; {
		case a.Space == epaxos.SpaceSession:
			continue
		case a.Mode == epaxos.Everything:
			s.IsGlobal = true
		case a.Range:
			s.Ranges++
		default:
			s.Keys++
		}
		s.KeyBytes += len(f[i].Key) + len(f[i].End)
	}
	return s
}

// Cost estimates the work of a request in units.
func (s Size) Cost() int {
	cost := max(1, s.Keys+rangeCost*s.Ranges, s.Operations, (s.PayloadBytes+keyCopies*s.KeyBytes)/BytesPerUnit)
	if s.IsGlobal {
		return max(cost, globalCost)
	}
	return cost
}

// WriteTime estimates the time for saving writes: a unit for each, and for each BytesPerUnit. A short request can
// rewrite a large value, so its user pays this besides the Cost.
func WriteTime(count, bytes int) time.Duration {
	return time.Duration(count)*TimePerUnit + time.Duration(bytes)*TimePerUnit/BytesPerUnit
}
