package server

import "time"

// stallMeter measures stalls of the event loop, in order to detect that this replica is slow (rule L12).
type stallMeter struct {
	lastGroup      uint64        // the last saved group of the log
	tickDelay      time.Duration // the longest delay of a tick since then
	longStallCount int           // stalls that have confirmed that the replica is slow
}

// reportStall tells the node how long a turn took until its sync ended, or how late a tick was if that is longer, and
// updates longStallCount. It skips turns that saved nothing.
func (s *Server) reportStall(began, saved time.Duration) {
	p, group := &s.stallMeter, s.store.LastGroup()
	if group == p.lastGroup {
		return
	}
	stall := max(saved-began, p.tickDelay)
	p.lastGroup, p.tickDelay = group, 0
	s.node.NoteStall(saved, stall)
	switch slowness := s.node.Slowness(s.id); {
	case slowness == 0:
		p.longStallCount = 0
	case stall >= slowness/4:
		p.longStallCount++
	}
}

// reportedSlowness returns the slowness for the status, or 0 until ten long stalls have confirmed it. Clients learn of
// the slowness at once, but the status must be more careful, because it triggers alerts.
func (s *Server) reportedSlowness() time.Duration {
	const evidence = 10
	if s.stallMeter.longStallCount < evidence {
		return 0
	}
	return s.node.Slowness(s.id)
}

const slowWarning = "the replica is much slower than the others, so clients avoid it: check its disk and its CPU limit"
