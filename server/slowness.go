package server

import "time"

// pace measures stalls of the event loop, in order to detect that this replica is slow (rule L12).
type pace struct {
	group uint64        // the last saved one
	late  time.Duration // the longest delay of a tick since then
	long  int           // stalls that have confirmed that the replica is slow
}

// notePace reports the time of a turn to the node if it has saved something.
func (s *Server) notePace(began, saved time.Duration) {
	p, group := &s.pace, s.store.LastGroup()
	if group == p.group {
		return
	}
	stall := max(saved-began, p.late)
	p.group, p.late = group, 0
	s.node.NoteStall(saved, stall)
	switch slowness := s.node.Slowness(s.config.Replica); {
	case slowness == 0:
		p.long = 0
	case stall >= slowness/4:
		p.long++
	}
}

// reportedSlowness is the slowness for operators. It needs more evidence than clients do, because it triggers alerts.
func (s *Server) reportedSlowness() time.Duration {
	const evidence = 10
	if s.pace.long < evidence {
		return 0
	}
	return s.node.Slowness(s.config.Replica)
}

const slowWarning = "the replica is much slower than the others, so clients avoid it: check its disk and its CPU limit"
