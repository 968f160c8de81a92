package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/storage/diskstore"
)

// The ways in which a replica stops. Drain first sends its clients elsewhere. Close saves what is in memory. After an
// error, nothing is saved, because the memory may be wrong. If the error shows lost or damaged data, the directory is
// also marked, so that an automatic restart cannot bring it back into the cluster.

// stopMode determines how a replica stops.
type stopMode uint8

const (
	stopClean stopMode = iota + 1 // save everything that is in memory
	stopAbrupt
)

// Done returns a channel that is closed when the replica has stopped.
func (s *Server) Done() <-chan struct{} { return s.done }

// Err returns the error that stopped the replica. It returns nil while the replica is running and after a successful
// Close.
func (s *Server) Err() error {
	select {
	case <-s.done:
		return s.err
	default:
		return nil
	}
}

// Drain requests that clients use another replica, rejects new requests and waits for those in flight, but no longer
// than until ctx ends. The replica continues to vote. To stop a replica without failed requests, call Drain before
// Close.
func (s *Server) Drain(ctx context.Context) error {
	s.published.draining.Store(true)
	s.gateway.SetDraining(true)
	s.abortWatches()
	return s.gateway.Drain(ctx)
}

// Draining reports whether Drain has been called.
func (s *Server) Draining() bool { return s.published.draining.Load() }

// Close saves the changes that are still in memory and stops the replica. If this fails, the error is returned. If an
// error has already stopped the replica, this error is returned. It can be called several times.
func (s *Server) Close() error { return s.shutDown(stopClean) }

// Abort stops the replica as if it had crashed: nothing is saved, and peers and clients are not notified. It is for
// tests and demonstrations.
func (s *Server) Abort() {
	if s.config.Conn != nil {
		s.config.Conn.Close() // close the socket first, so that nothing more is sent
	}
	s.shutDown(stopAbrupt) //nolint:errcheck // a crash returns nothing
}

// shutDown lets later callers wait for a channel. The mutex of a sync.Once would stop the clock of a test in virtual
// time, and the first caller needs that clock.
func (s *Server) shutDown(mode stopMode) error {
	if s.stopping.CompareAndSwap(false, true) {
		s.stopLoop(mode)
		s.cancel()
		s.gateway.Close()
		s.host.Close() // the protocol repeats lost messages
		s.tasks.Wait()
		close(s.stopped)
	}
	<-s.stopped
	return s.err
}

func (s *Server) stopLoop(mode stopMode) {
	select {
	case s.stop <- mode:
	default:
	}
	<-s.done
}

// stopAfterError logs why the replica stops, and ends the loop without saving anything.
func (l *loop) stopAfterError(fault error) error {
	l.log.Error("the replica stops", "error", fault)
	return l.endLoop(fault, stopAbrupt)
}

// endLoop closes the store, fails all remaining requests, and returns the result of Server.Err. Only with stopClean
// does it save the changes in memory first, because after an error, nothing may be written to the store.
func (l *loop) endLoop(fault error, mode stopMode) error {
	if l.node.Saving() {
		l.writer.wait()
		if mode == stopClean {
			_ = l.endSave() // Flush returns its error
		}
	}
	if mode == stopClean {
		l.outbox.sendDelayed()
		if err := l.node.Flush(); err != nil {
			fault = fmt.Errorf("save before stopping: %w", err)
		}
	}
	if err := l.store.Close(); err != nil && mode == stopClean {
		fault = errors.Join(fault, fmt.Errorf("close the store: %w", err))
	}
	fault = l.config.markDirIfUnusable(fault)
	stopped := ErrStopped
	if fault != nil {
		stopped = fmt.Errorf("%w: %w", ErrStopped, fault)
	}
	for _, req := range l.inbox.close().requests {
		req.refuse(stopped)
	}
	for _, req := range l.queue.Remove(func(*request) bool { return true }) {
		l.requests.refuse(req.Proposal, stopped)
	}
	l.requests.failAll(stopped)
	return fault
}

// markDirIfUnusable retires the directory if fault means lost, damaged or diverged data, so that the directory cannot
// be used again. It also marks a superseded one. It returns fault, joined with any error of the retirement.
func (c *Config) markDirIfUnusable(fault error) error {
	if errors.Is(fault, ErrSuperseded) {
		return errors.Join(fault, markSuperseded(c.Dir, fault))
	}
	if !errors.Is(fault, ErrDataLost) && !errors.Is(fault, ErrDamaged) && !errors.Is(fault, ErrDiverged) {
		return fault
	}
	return errors.Join(fault, diskstore.Retire(c.Dir, fault.Error()))
}
