package framemeter

import (
	"runtime"
	"sync/atomic"
	"time"
)

// Work has the unit of the costs of frames. A slice is about sliceTime of processor time.
const (
	packetWork = 32
	sliceWork  = 256 * packetWork
	sliceTime  = 2 * time.Millisecond
)

// TimeSlice is the processor time that a group of connections shares. Go divides the processors evenly between
// goroutines, and each connection has its own. So behind 2,000 busy ones, every other goroutine waits for up to a
// second whenever it wakes up.
//
// When the connections have used up their slice together, one of them goes to the end of Go's run queue, and the others
// wait for it. With an idle processor, it continues at once, unless its Pace limits the rate.
type TimeSlice struct {
	used     atomic.Int64
	yielding chan struct{} // a semaphore
	yield    func()        // runtime.Gosched, except in tests
	pace     Pace          // may be nil
}

// A Pace receives the estimated time of each used slice, and returns how long the connections must wait after it.
type Pace func(took time.Duration) (wait time.Duration)

// NewTimeSlice returns an unused slice. It is safe for concurrent use. pace may be nil.
func NewTimeSlice(pace Pace) *TimeSlice {
	return &TimeSlice{yielding: make(chan struct{}, 1), yield: runtime.Gosched, pace: pace}
}

// spend reports whether the slice is used up after this work. The caller must then call awaitNextSlice.
func (s *TimeSlice) spend(work int) (usedUp bool) { return s.used.Add(int64(work)) >= sliceWork }

// awaitNextSlice yields once for each slice that was used. These can be many, because a packet is charged after it has
// been handled, so each connection can add one.
func (s *TimeSlice) awaitNextSlice() {
	s.yielding <- struct{}{}
	for s.used.Load() >= sliceWork {
		s.yield()
		if s.pace != nil {
			time.Sleep(s.pace(sliceTime))
		}
		s.used.Add(-sliceWork)
	}
	<-s.yielding
}
