package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/contexts"
)

// Session holds the lease for the locks, elections, barriers and queues of one process. It is safe for concurrent
// use.
type Session struct {
	store store
	lease lease

	ctx  context.Context // done when the session has ended
	stop context.CancelCauseFunc
	wg   sync.WaitGroup

	mu               sync.Mutex
	closed           bool
	lastID           uint64       // the number in the last result of newAttemptID
	spareLossSignals []lossSignal // of locks that were released
}

func newSession(ctx context.Context, s store, ttl time.Duration) (*Session, error) {
	lease, err := s.grantLease(ctx, ttl)
	if err != nil {
		return nil, fmt.Errorf("open a session: %w", err)
	}
	session := &Session{store: s, lease: lease}
	session.ctx, session.stop = context.WithCancelCause(context.Background())
	session.wg.Go(func() {
		select {
		case <-lease.Done():
			session.markLost(lease.Err())
		case <-session.ctx.Done():
		}
	})
	return session, nil
}

// Done returns a channel that is closed when the session has ended. This is the case if Close was called, or if the
// lease has ended or may have ended. From then on, other sessions may hold its locks.
func (s *Session) Done() <-chan struct{} { return s.ctx.Done() }

// Err returns nil until the session has ended. Then the error matches ErrLost or ErrClosed.
func (s *Session) Err() error { return context.Cause(s.ctx) }

// Close ends the session and atomically releases all its locks. Operations in flight fail with ErrClosed. If an error
// is returned, the locks are released when the lease expires. If ctx has already ended, Close still tries for up to
// five seconds.
func (s *Session) Close(ctx context.Context) error {
	s.mu.Lock()
	first := !s.closed
	s.closed = true
	s.mu.Unlock()
	s.stop(ErrClosed)
	s.wg.Wait()
	if !first {
		return nil
	}
	// Writes that are still in flight have no effect without the lease, so they cannot leave any keys behind.
	if err := s.lease.Revoke(ctx); err != nil {
		return fmt.Errorf("close the session: %w", err)
	}
	return nil
}

func (s *Session) markLost(reason error) { s.stop(errors.Join(ErrLost, reason)) }

// nameBytesMax leaves enough space for the suffixes that are appended to a name by recipes. A key can have 4 KiB.
const nameBytesMax = 3 << 10

// checkUsable returns an error if the name of a recipe is empty or too long, or if the session or ctx has ended.
func (s *Session) checkUsable(ctx context.Context, name string) error {
	if name == "" || len(name) > nameBytesMax {
		return fmt.Errorf("%w of %d bytes: need 1 to %d", ErrName, len(name), nameBytesMax)
	}
	return cmp.Or(s.Err(), context.Cause(ctx))
}

// lossSignal is the context behind Lock.Lost. It ends when that lock is lost, at the latest with the session.
type lossSignal struct {
	context.Context
	raise context.CancelCauseFunc
}

// takeLossSignal returns a signal for a new lock. The session has to keep the signal of a released lock, because a
// goroutine may still wait for it. It reuses such signals, so that its memory does not grow with each lock.
func (s *Session) takeLossSignal() (signal lossSignal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := len(s.spareLossSignals) - 1; last >= 0 {
		signal, s.spareLossSignals = s.spareLossSignals[last], s.spareLossSignals[:last]
		return signal
	}
	signal.Context, signal.raise = context.WithCancelCause(s.ctx)
	return signal
}

func (s *Session) returnLossSignal(signal lossSignal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.spareLossSignals = append(s.spareLossSignals, signal)
}

// contextWithinSession returns a context that ends with ctx and with the session.
func (s *Session) contextWithinSession(ctx context.Context) (context.Context, func()) {
	return mergeContexts(ctx, s.ctx)
}

// mergeContexts returns a context that ends with ctx and with other.
func mergeContexts(ctx, other context.Context) (context.Context, func()) {
	bound, cancel := context.WithCancelCause(ctx)
	unbind := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	return bound, func() {
		unbind()
		cancel(nil)
	}
}

// newAttemptID returns a unique ID for one attempt.
func (s *Session) newAttemptID() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastID++
	return fmt.Sprintf("%v-%d", s.lease.ID(), s.lastID)
}

// leasedPut returns an operation that writes a leased key. If the lease has ended, commit returns ErrLost.
func (s *Session) leasedPut(key string, value []byte) clients.Op {
	return clients.OpPut(key, value, clients.WithLease(s.lease.ID()))
}

// cleanUpInBackground removes the keys of a failed attempt in the background. end is the last error of the attempt, and
// t is the transaction that removes the keys. If end contains a write with an unknown outcome, cleanUpInBackground
// first makes sure that this write can no longer take effect. It stops when the lease ends, because the keys are then
// deleted anyway. It returns the error for the caller: the cause of ctx if ctx has ended, and otherwise end. If the
// write has no request ID, it ends the session instead, and returns the session's error.
func (s *Session) cleanUpInBackground(ctx context.Context, end error, t txn) error {
	if errors.Is(end, errNoRequestID) {
		s.markLost(end) // at once, because the outcome cannot be found
		s.revokeInBackground()
		return s.Err()
	}
	s.runInBackground(func(ctx context.Context) {
		if open, ok := errors.AsType[*unknownOutcomeError](end); ok {
			if _, err := resolveOutcome(ctx, s.store, open.writeErr); err != nil {
				s.abandonLease(err)
				return
			}
		}
		if _, err := commit(ctx, s.store, t); err != nil {
			s.abandonLease(err)
		}
	})
	failure, isFailure := errors.AsType[*clients.Error](end)
	switch {
	case ctx.Err() == nil:
		return end
	case isFailure && failure.Code == clients.CodeTimeout: // its detail says why, for example that a disk is full
		return fmt.Errorf("%w: %s", context.Cause(ctx), failure.Detail)
	default:
		return context.Cause(ctx)
	}
}

// abandonLease ends the lease of a session that cannot determine the outcome of a write. Thus, a write that is still in
// flight has no effect. If the session has already ended, there is nothing to do.
func (s *Session) abandonLease(cause error) {
	if s.ctx.Err() == nil {
		s.markLost(fmt.Errorf("the outcome of a write cannot be found: %w", cause))
		s.revokeInBackground()
	}
}

// revokeInBackground revokes the lease of a lost session in the background. If this fails, the lease expires, because
// it is no longer kept alive.
func (s *Session) revokeInBackground() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return // Close revokes the lease
	}
	s.wg.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), contexts.CleanUpTimeout)
		defer cancel()
		_ = s.lease.Revoke(ctx)
	})
}

// runInBackground runs task in a goroutine, with a context that ends with the session. It does nothing if the session
// has already ended.
func (s *Session) runInBackground(task func(context.Context)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed && s.ctx.Err() == nil {
		s.wg.Go(func() { task(s.ctx) })
	}
}
