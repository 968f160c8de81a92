package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/storage"
)

// The scrub uses small steps, to avoid delays for clients. It aims to finish in half of Config.ScrubPeriod, because the
// store may grow in the meantime.
const (
	scrubStepBytes = 512 << 10
	scrubPauseMin  = 20 * time.Millisecond
)

// scrub reads and verifies all saved data, once in each scrub period. If data is damaged, it stops the replica, whose
// messages could otherwise be wrong.
func (s *Server) scrub(ctx context.Context) {
	var at storage.ScrubPosition
	for {
		steps := time.Duration(s.store.Usage().DiskBytes/scrubStepBytes + 8)
		select {
		case <-ctx.Done():
			return
		case <-time.After(max(scrubPauseMin, s.config.ScrubPeriod/(2*steps))):
		}
		next, done, err := s.store.Scrub(at, scrubStepBytes)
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
