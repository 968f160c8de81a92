package server

import "time"

// A sync takes milliseconds, in which the event loop could serve reads and prepare the next save. So another goroutine
// does the writing. If the disk hangs, the loop soon stops, too, so that peers notice it and continue without us.

// writer runs the disk writes of the node, one at a time, so that the event loop can continue. Only the event loop may
// use it.
type writer struct {
	writes   chan func()
	finished chan struct{} // holds a token from the end of a write until the loop has noticed it

	beganAt    time.Duration // the start of the turn that began the write
	frameBytes int           // that the loop has taken since
}

func newWriter() *writer {
	return &writer{writes: make(chan func(), 1), finished: make(chan struct{}, 1)}
}

// run runs writes until stop is called, and calls wake after each.
func (w *writer) run(wake func()) {
	for write := range w.writes {
		write()
		w.finished <- struct{}{}
		wake()
	}
}

func (w *writer) stop() { close(w.writes) }

// start implements replica.Config.StartWrite.
func (w *writer) start(write func()) {
	w.frameBytes = 0
	w.writes <- write
}

// poll reports whether the running write has ended, before a turn that processes frameBytes. It waits for the end if
// the write is so slow that the loop must not continue beside it.
func (w *writer) poll(now time.Duration, frameBytes int) bool {
	w.frameBytes += frameBytes
	if w.frameBytes >= duringSaveBytesMax || now-w.beganAt >= duringSaveTimeMax {
		w.wait()
		return true
	}
	select {
	case <-w.finished:
		return true
	default:
		return false
	}
}

// wait waits for the end of the running write.
func (w *writer) wait() { <-w.finished }
