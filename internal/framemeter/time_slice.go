package framemeter

import (
	"runtime"
	"sync/atomic"
)

// Work has the unit of the costs of frames. A slice is about two milliseconds of processor time.
const (
	packetWork = 32
	sliceWork  = 256 * packetWork
)

// TimeSlice is the processor time that a group of connections shares. Go divides the processors evenly between
// goroutines, and each connection has its own. So behind 2,000 busy ones, every other goroutine waits for up to a
// second whenever it wakes up.
//
// When the connections have used up their slice together, one of them goes to the end of Go's run queue, and the others
// wait for it. This limits no rate: with an idle processor, it continues at once.
type TimeSlice struct {
	totalWork atomic.Int64
	current   atomic.Int64  // the number of the slice, from 0
	yielding  chan struct{} // a semaphore
	yield     func()        // runtime.Gosched, except in tests
}

// NewTimeSlice returns an unused slice. It is safe for concurrent use.
func NewTimeSlice() *TimeSlice {
	return &TimeSlice{yielding: make(chan struct{}, 1), yield: runtime.Gosched}
}

// spend returns the number of the slice in which this work ends, and reports whether that one has yet to begin. The
// caller must then call await.
func (s *TimeSlice) spend(work int) (slice int64, mustWait bool) {
	slice = s.totalWork.Add(int64(work)) / sliceWork
	return slice, slice > s.current.Load()
}

// await yields once for each slice up to this one. These can be many, because a packet is charged after it has been
// handled, so each connection can add one. It does not wait for later work, so a quiet connection is only behind one
// packet of each busy one.
func (s *TimeSlice) await(slice int64) {
	s.yielding <- struct{}{}
	for s.current.Load() < slice {
		s.yield()
		s.current.Add(1)
	}
	<-s.yielding
}
