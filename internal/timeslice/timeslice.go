// Package timeslice lets a group of goroutines take no more processor time than a few would.
//
// Go divides the processors evenly between goroutines, and each connection has its own. So behind 2,000 busy ones,
// every other goroutine waits for up to a second whenever it wakes up.
package timeslice

import (
	"sync/atomic"
	"time"
)

// Length is the processor time in a slice.
const Length = 2048 * time.Microsecond

// Slice is the processor time that a group of goroutines shares. When they have used it up together, one of them goes
// to the end of Go's run queue, and the others wait for it. This limits no rate: with an idle processor, it continues
// at once. A Slice is safe for concurrent use.
type Slice struct {
	totalWork atomic.Int64  // in nanoseconds
	current   atomic.Int64  // the number of the slice, from 0
	yielding  chan struct{} // a semaphore
	yield     func()
}

// New returns an unused slice. yield lets the other goroutines run, as runtime.Gosched does.
func New(yield func()) *Slice { return &Slice{yielding: make(chan struct{}, 1), yield: yield} }

// Use spends some work, and waits for its slice. The work counts with at most one slice, so it may be a measured time
// that includes waits. The caller must not hold a lock.
func (s *Slice) Use(work time.Duration) { s.UseUntil(nil, work) }

// UseUntil is like Use, but gives up its place in the queue when done is closed.
func (s *Slice) UseUntil(done <-chan struct{}, work time.Duration) {
	if number, mustWait := s.Spend(min(work, Length)); mustWait {
		s.Await(done, number)
	}
}

// Spend returns the number of the slice in which this work ends, and reports whether that one has yet to begin. The
// caller must then call Await.
func (s *Slice) Spend(work time.Duration) (number int64, mustWait bool) {
	number = s.totalWork.Add(int64(work)) / int64(Length)
	return number, number > s.current.Load()
}

// Backlog returns the number of slices that were spent, but have yet to begin.
func (s *Slice) Backlog() int64 { return s.totalWork.Load()/int64(Length) - s.current.Load() }

// Await yields once for each slice up to this one. These can be many, because each goroutine can add some. It does not
// wait for later work, so a quiet goroutine is only behind one piece of work of each busy one. It gives up when done
// is closed, which may be nil. The work then still delays the others.
func (s *Slice) Await(done <-chan struct{}, number int64) {
	select {
	case s.yielding <- struct{}{}:
	case <-done:
		return
	}
	defer func() { <-s.yielding }()
	for s.current.Load() < number {
		select {
		case <-done:
			return
		default:
		}
		s.yield()
		s.current.Add(1)
	}
}
