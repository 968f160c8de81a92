package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/storage"
)

// A disk can damage data that nobody reads for months. If that went unnoticed, all copies could be damaged by the time
// somebody needs one. So each replica keeps reading and verifying all that it has saved, slowly and in the background.

// The scrub uses small steps, to avoid delays for clients. It aims to finish in half of Config.ScrubPeriod, because the
// store may grow in the meantime.
const (
	scrubStepBytes = 512 << 10
	scrubPauseMin  = 20 * time.Millisecond
	// If the replica has started without reading all keys, the first scrub is not spread over hours. It pauses
	// firstScrubPauseFactor times as long as it works, so it takes a tenth of a processor, or of the disk.
	firstScrubPauseFactor = 9
)

// scrub reads and verifies all saved data, once in each scrub period. If data is damaged, it stops the replica, whose
// messages could otherwise be wrong.
func (s *Server) scrub(ctx context.Context) {
	var at storage.ScrubPosition
	var stepTime time.Duration
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(s.scrubPause(stepTime)):
		}
		began := s.now()
		next, done, err := s.store.Scrub(at, scrubStepBytes)
		stepTime = s.now() - began
		switch {
		case errors.Is(err, storage.ErrClosed):
			return
		case err != nil:
			s.inbox.runOnLoop(func(l *loop) { l.backgroundErr = fmt.Errorf("verify the saved data: %w", err) })
			return
		case done:
			at = storage.ScrubPosition{}
			s.published.scrubCount.Add(1)
			s.published.lastScrubEnd.Store(int64(s.now()))
		default:
			at = next
		}
	}
}

// scrubPause returns the time until the next step, given that of the last one.
func (s *Server) scrubPause(stepTime time.Duration) time.Duration {
	steps := time.Duration(s.store.Usage().DiskBytes/scrubStepBytes + 8)
	pause := s.config.ScrubPeriod / (2 * steps)
	if s.published.scrubCount.Load() == 0 && !s.store.VerifiedAtOpen() {
		pause = min(pause, firstScrubPauseFactor*stepTime)
	}
	return max(pause, scrubPauseMin)
}
