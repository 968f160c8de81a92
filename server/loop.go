package server

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"time"
)

// eventLoop is the event loop. It is the only goroutine that uses the node.
func (s *Server) eventLoop() {
	timer := time.NewTimer(s.config.Timing.Tick)
	defer timer.Stop()
	var taken inputs
	idle := false
	for {
		ticked := false
		select {
		case mode := <-s.stop:
			s.endLoop(nil, mode)
			return
		case due := <-timer.C:
			ticked = true
			if !idle {
				s.stallMeter.tickDelay = max(s.stallMeter.tickDelay, time.Since(due))
			}
		case <-s.outbox.timer.C:
			s.outbox.sendDelayed()
			continue
		case <-s.inbox.signal:
			runtime.Gosched() // goroutines that are about to add inputs can share the sync of this turn
		}
		taken = s.inbox.take(taken)
		if err := s.turn(taken, ticked); err != nil {
			s.log.Error("the replica stops", "error", err)
			s.endLoop(err, stopAbrupt)
			return
		}
		quiet := s.node.Quiet() && s.scheduler.queued == 0
		switch {
		case ticked && quiet:
			timer.Reset(idleTickFactor * s.config.Timing.Tick)
		case ticked, idle && !quiet:
			timer.Reset(s.config.Timing.Tick)
		default:
			continue
		}
		idle = quiet
	}
}

// idleTickFactor is the factor by which ticks are slower if the replica is idle.
const idleTickFactor = 50

// longTurn is the duration of a turn from which we assume that requests mainly wait for this replica.
const longTurn = 10 * time.Millisecond

// turn processes the inputs and saves once. If there is more to do, the next turn is started immediately.
func (s *Server) turn(in inputs, ticked bool) error {
	now := s.now()
	s.noteStall(s.lastTurnEnd, now, idleTickFactor*s.config.Timing.Tick)
	// Frames have to be processed first, because a hello to a restarted peer must take into account all frames from its
	// previous process.
	for i := range in.frames {
		f := &in.frames[i]
		s.node.Deliver(now, f.from, f.header, f.messages)
		s.outbox.commitDelay.noteReceived(now, f.from, f.messages)
	}
	for _, f := range in.funcs {
		f()
	}
	if s.backgroundErr != nil {
		return s.backgroundErr
	}
	s.dispatch(now, in.calls)
	if ticked {
		s.updateSuspicions(now)
		s.node.Tick(now)
		s.expireCalls(time.Now())
		s.refreshStatus(now)
		s.publishHealth()
		if err := s.checkRemoved(now); err != nil {
			return err
		}
	}
	if early := s.node.BeforeSave(now); len(early) > 0 {
		s.outbox.send(early)
		runtime.Gosched() // otherwise the writers of the transport might wait for this thread, which is about to sync
	}
	s.scheduler.busyTime += s.now() - now
	messages, err := s.node.Save(now)
	if err != nil {
		return err
	}
	saved := s.now()
	s.noteStall(now, saved, 0)
	s.reportStall(now, saved)
	s.outbox.send(messages)
	s.recordProposed(now, saved)
	s.node.NotePause(saved - s.lastTurnEnd)
	answers, err := s.node.Execute(saved)
	err = cmp.Or(err, s.publishUsers())
	s.congested.Store(s.node.Queued()+s.scheduler.queued > 0 || s.now()-now > longTurn)
	s.sendAnswers(answers)
	if err != nil {
		return err
	}
	s.publishMembers(now)
	if s.node.Busy() && s.node.DiskFull() == nil || len(answers) > 0 && s.scheduler.queued > 0 {
		s.inbox.wake()
	}
	s.lastTurnEnd = s.now()
	s.scheduler.busyTime += s.lastTurnEnd - saved
	return nil
}

// now returns the time for the node: monotonic, since the start of the replica.
func (s *Server) now() time.Duration { return time.Since(s.started) }

// updateSuspicions passes the suspicions of the transport to the node. A new peer is given some time to connect first.
func (s *Server) updateSuspicions(now time.Duration) {
	if s.outbox.host == nil {
		return
	}
	for _, p := range s.published.peers {
		if now-p.since >= s.config.Timing.Suspect {
			s.node.Suspect(now, p.id, s.outbox.host.Suspected(p.id))
		}
	}
}

// endLoop ends the event loop. After an error, nothing must be written to the disk.
func (s *Server) endLoop(fault error, mode stopMode) {
	if mode == stopClean {
		s.outbox.sendDelayed()
		if err := s.node.Flush(); err != nil {
			fault = fmt.Errorf("save before stopping: %w", err)
		}
	}
	if err := s.store.Close(); err != nil && mode == stopClean {
		fault = errors.Join(fault, fmt.Errorf("close the store: %w", err))
	}
	s.err = s.retireIfDamaged(fault)
	stopped := ErrStopped
	if s.err != nil {
		stopped = fmt.Errorf("%w: %w", ErrStopped, s.err)
	}
	for _, c := range s.inbox.close().calls {
		c.refuse(stopped)
	}
	for _, c := range s.scheduler.remove(func(*call) bool { return true }) {
		s.calls.refuse(c.id, stopped)
	}
	s.calls.failAll(stopped)
	close(s.done)
}
