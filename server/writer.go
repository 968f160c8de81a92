package server

import "time"

// A sync takes milliseconds, in which the event loop could serve reads and prepare the next save. So another goroutine
// does the writing. If the disk hangs, the loop soon stops, too, so that peers notice it and continue without us.

// diskWriter runs the disk writes of the node, one at a time, so that the event loop can continue. Only the event loop
// may use it.
type diskWriter struct {
	writes   chan func()
	finished chan struct{} // holds a token from the end of a write until the loop has noticed it

	beganAt               time.Duration // the start of the turn that began the write
	frameBytesDuringWrite int           // that the loop has taken since
}

func newDiskWriter() *diskWriter {
	return &diskWriter{writes: make(chan func(), 1), finished: make(chan struct{}, 1)}
}

// run runs writes until stop is called, and calls wake after each.
func (w *diskWriter) run(wake func()) {
	for write := range w.writes {
		write()
		w.finished <- struct{}{}
		wake()
	}
}

func (w *diskWriter) stop() { close(w.writes) }

// start implements replica.Config.StartWrite.
func (w *diskWriter) start(write func()) {
	w.frameBytesDuringWrite = 0
	w.writes <- write
}

// pollOrAwaitEnd reports whether the running write has ended, before a turn that processes frameBytes. It waits for the
// end if the write is so slow that the loop must not continue beside it.
func (w *diskWriter) pollOrAwaitEnd(now time.Duration, frameBytes int) bool {
	w.frameBytesDuringWrite += frameBytes
	if w.frameBytesDuringWrite >= inputDuringSaveBytesMax || now-w.beganAt >= runDuringSaveTimeMax {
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
func (w *diskWriter) wait() { <-w.finished }
