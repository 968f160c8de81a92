package server

import (
	"runtime"
	"time"
)

const (
	// heapCheckInterval is the time between two checks of the heap, which are too expensive for each tick.
	heapCheckInterval = 50 * time.Millisecond
	// shortageMin is how long a shortage of memory lasts after the heap has shrunk. The heap is only measured by a
	// collection, so users would otherwise fill their shares again before the next one.
	shortageMin = 5 * time.Second
	// An idle process only collects garbage every two minutes. So during a shortage, we force a collection when the
	// measurement is measurementAgeMin old. This age doubles each time, up to measurementAgeMax.
	measurementAgeMin = 2 * time.Second
	measurementAgeMax = 2 * time.Minute
)

// heapMonitor decides whether the replica is short of memory (rule U19). Only the event loop uses it.
type heapMonitor struct {
	short       bool
	nextCheckAt time.Duration
	shortUntil  time.Duration
	liveBytes   int64         // the last measurement
	roomBytes   int64         // what it has left of the limit (rule U24); 0 before the first check
	measuredAt  time.Duration // when liveBytes has changed, or a collection was requested
	acceptedAge time.Duration // see measurementAgeMin
}

// update sets m.short, and reports whether the caller must start a collection. lostBytes is that of the
// fragmentationMonitor.
func (m *heapMonitor) update(now time.Duration, liveBytes, lostBytes, limit int64) (collect bool) {
	if liveBytes != m.liveBytes {
		m.liveBytes, m.measuredAt = liveBytes, now
	}
	if !m.short {
		m.acceptedAge = measurementAgeMin
	}
	if liveBytes+lostBytes > limit/3*2 {
		m.shortUntil = now + shortageMin
		if collect = now-m.measuredAt >= m.acceptedAge; collect {
			m.measuredAt, m.acceptedAge = now, min(2*m.acceptedAge, measurementAgeMax)
		}
	}
	m.short = now < m.shortUntil
	return collect
}

// checkMemory begins or ends a shortage of memory. It is no warning in the status, because a user could then make
// "epaxos check" fail, and so stop a rolling upgrade.
func (s *Server) checkMemory(now time.Duration) {
	c, wasShort := &s.config, s.heap.short
	if c.LiveHeapBytes == nil || c.MemoryBytes <= 0 || now < s.heap.nextCheckAt {
		return
	}
	s.heap.nextCheckAt = now + heapCheckInterval
	liveBytes := c.LiveHeapBytes()
	if s.heap.update(now, liveBytes, s.fragmentation.lostBytes, c.MemoryBytes) {
		go runtime.GC()
	}
	if c.UnusedHeapBytes != nil {
		evict, defragment := s.fragmentation.update(now, liveBytes, c.UnusedHeapBytes(), c.MemoryBytes)
		if evict {
			s.evictRequests(now)
		}
		if defragment {
			s.defragment()
		}
	}
	if room := max(c.MemoryBytes-liveBytes-s.fragmentation.lostBytes, 1); room != s.heap.roomBytes {
		s.heap.roomBytes = room
		s.gateway.LimitConnMemory(int(room / 2))
	}
	short := s.heap.short
	s.scheduler.throttle.setShortOfMemory(short)
	s.node.SetShortOfMemory(short, s.scheduler.throttle.heaviestUser())
	if short == wasShort {
		return
	}
	s.gateway.SetShortOfMemory(short)
	s.queries.setScarce(short)
	s.instruments.shortOfMemory.Set(oneIf(short))
	if short {
		s.log.Warn("the replica is short of memory, so restricted users get smaller shares: raise limits.memory")
	} else {
		s.log.Info("the replica is no longer short of memory")
	}
}
