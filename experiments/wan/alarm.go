package wan

import (
	"sync"
	"time"
)

// alarm wakes the goroutine that delivers datagrams. Timers of the Go runtime can be a millisecond late, because this
// is the resolution of epoll. If the system has a more precise timer, we use it instead.
type alarm interface {
	// set makes wait return after d, or immediately if d is not positive. It replaces any earlier setting, and can be
	// called while another goroutine is waiting.
	set(d time.Duration)
	// wait blocks until the alarm goes off. It returns false if the alarm was closed.
	wait() bool
	close() error
}

// runtimeTimer is a timer of the Go runtime.
type runtimeTimer struct {
	timer  *time.Timer
	closed chan struct{}
	once   sync.Once
}

func newRuntimeTimer() *runtimeTimer {
	timer := time.NewTimer(time.Hour)
	timer.Stop()
	return &runtimeTimer{timer: timer, closed: make(chan struct{})}
}

func (t *runtimeTimer) set(d time.Duration) { t.timer.Reset(d) }

func (t *runtimeTimer) wait() bool {
	select {
	case <-t.timer.C:
		return true
	case <-t.closed:
		return false
	}
}

func (t *runtimeTimer) close() error {
	t.once.Do(func() { close(t.closed) })
	t.timer.Stop()
	return nil
}
