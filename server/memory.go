package server

import "time"

// shortageMin is how long a shortage of memory lasts after the heap has shrunk. The heap is only measured by a
// collection, so users would otherwise fill their shares again before the next one.
const shortageMin = 5 * time.Second

const memoryWarning = "the replica is short of memory, so restricted users get smaller shares: raise limits.memory"

// checkMemory begins or ends a shortage of memory (rule U19). The limits in memoryLimits add up to more than the
// replica has, because users rarely need all of them at once.
func (s *Server) checkMemory(now time.Duration) {
	c := &s.config
	if c.LiveHeapBytes == nil || c.MemoryBytes <= 0 {
		return
	}
	if c.LiveHeapBytes() > c.MemoryBytes/3*2 {
		s.shortageEnd = now + shortageMin
	}
	if short := now < s.shortageEnd; short != s.shortOfMemory {
		s.shortOfMemory = short
		s.node.SetShortOfMemory(short)
		s.gateway.SetShortOfMemory(short)
		s.queries.setScarce(short)
	}
}
