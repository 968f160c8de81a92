package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/storage"
)

// If a copy of the state has the wrong checksum, this replica may have lost keys, and must not wait hours for its
// scrub. But the fault may also be that of the receiver, or the report may be false. So the replica only stops if it
// finds the damage itself (rule S13).

// verifyStatePauseFactor is the pause after a verification, as a multiple of its duration. So any number of false
// reports takes a tenth of a processor, or of the disk.
const verifyStatePauseFactor = 9

// stateVerifier holds the copy whose wrong checksum is the reason for the next verification.
type stateVerifier chan string

func newStateVerifier() stateVerifier { return make(stateVerifier, 1) }

// request asks for a verification, unless one is waiting. wrongCopy describes the copy for the log. It does not block,
// and any goroutine can call it.
func (v stateVerifier) request(wrongCopy string) {
	select {
	case v <- wrongCopy:
	default:
	}
}

// verifyStateOnRequest compares the state with its checksum after each request, and stops the replica if they differ.
func (s *Server) verifyStateOnRequest(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case wrongCopy := <-s.stateVerifier:
			s.log.Warn("a copy of the state had the wrong checksum, so the replica verifies its own state", "copy", wrongCopy)
		}
		began := s.now()
		switch err := s.store.VerifyState(); {
		case errors.Is(err, storage.ErrClosed):
			return
		case err != nil:
			s.inbox.runOnLoop(func(l *loop) { l.backgroundErr = fmt.Errorf("verify the state: %w", err) })
			return
		}
		s.log.Info("the state of the replica has the right checksum")
		select {
		case <-ctx.Done():
			return
		case <-time.After(verifyStatePauseFactor * (s.now() - began)):
		}
	}
}
