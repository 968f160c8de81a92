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
	used     atomic.Int64
	yielding chan struct{} // a semaphore
	yield    func()        // runtime.Gosched, except in tests
}

// NewTimeSlice returns an unused slice. It is safe for concurrent use.
func NewTimeSlice() *TimeSlice {
	return &TimeSlice{yielding: make(chan struct{}, 1), yield: runtime.Gosched}
}

// spend reports whether the slice is used up after this work. The caller must then call awaitNextSlice.
func (s *TimeSlice) spend(work int) (usedUp bool) { return s.used.Add(int64(work)) >= sliceWork }

// awaitNextSlice yields once for each slice that was used. These can be many, because a packet is charged after it has
// been handled, so each connection can add one.
func (s *TimeSlice) awaitNextSlice() {
	s.yielding <- struct{}{}
	for s.used.Load() >= sliceWork {
		s.yield()
		s.used.Add(-sliceWork)
	}
	<-s.yielding
}
