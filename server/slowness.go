package server

import "time"

// stallMeter measures stalls of the event loop, in order to detect that this replica is slow (rule L12).
type stallMeter struct {
	lastGroup  uint64        // the last saved one
	tickDelay  time.Duration // the longest delay of a tick since then
	longStalls int           // stalls that have confirmed that the replica is slow
}

// reportStall reports the time of a turn to the node if it has saved something.
func (s *Server) reportStall(began, saved time.Duration) {
	p, group := &s.stallMeter, s.store.LastGroup()
	if group == p.lastGroup {
		return
	}
	stall := max(saved-began, p.tickDelay)
	p.lastGroup, p.tickDelay = group, 0
	s.node.NoteStall(saved, stall)
	switch slowness := s.node.Slowness(s.config.Replica); {
	case slowness == 0:
		p.longStalls = 0
	case stall >= slowness/4:
		p.longStalls++
	}
}

// reportedSlowness is the slowness for operators. It needs more evidence than clients do, because it triggers alerts.
func (s *Server) reportedSlowness() time.Duration {
	const evidence = 10
	if s.stallMeter.longStalls < evidence {
		return 0
	}
	return s.node.Slowness(s.config.Replica)
}

const slowWarning = "the replica is much slower than the others, so clients avoid it: check its disk and its CPU limit"
