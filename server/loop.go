package server

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"time"
)

// run is the event loop. It is the only goroutine that uses the node.
func (s *Server) run() {
	timer := time.NewTimer(s.config.Timing.Tick)
	defer timer.Stop()
	var taken inputs
	resting := false
	for {
		ticked := false
		select {
		case mode := <-s.stop:
			s.finish(nil, mode)
			return
		case due := <-timer.C:
			ticked = true
			if !resting {
				s.pace.late = max(s.pace.late, time.Since(due))
			}
		case <-s.out.timer.C:
			s.out.release()
			continue
		case <-s.inbox.signal:
			runtime.Gosched() // goroutines that are about to add inputs can share the sync of this turn
		}
		taken = s.inbox.take(taken)
		if err := s.turn(taken, ticked); err != nil {
			s.log.Error("the replica stops", "error", err)
			s.finish(err, stopAbrupt)
			return
		}
		quiet := s.node.Quiet() && s.scheduler.queued == 0
		switch {
		case ticked && quiet:
			timer.Reset(restTicks * s.config.Timing.Tick)
		case ticked, resting && !quiet:
			timer.Reset(s.config.Timing.Tick)
		default:
			continue
		}
		resting = quiet
	}
}

// restTicks is the factor by which ticks are slower if the replica is idle.
const restTicks = 50

// longTurn is the duration of a turn from which we assume that requests mainly wait for this replica.
const longTurn = 10 * time.Millisecond

// turn processes the inputs and saves once. If there is more to do, the next turn is started immediately.
func (s *Server) turn(in inputs, ticked bool) error {
	now := s.now()
	s.noteStall(s.rests, now, restTicks*s.config.Timing.Tick)
	// Frames have to be processed first, because a hello to a restarted peer must take into account all frames from its
	// previous process.
	for i := range in.frames {
		f := &in.frames[i]
		s.node.Deliver(now, f.from, f.header, f.messages)
		s.out.holding.received(now, f.from, f.messages)
	}
	for _, f := range in.asks {
		f()
	}
	if s.fault != nil {
		return s.fault
	}
	s.dispatch(now, in.calls)
	if ticked {
		s.suspect(now)
		s.node.Tick(now)
		s.expire(time.Now())
		s.refreshStatus(now)
		s.tellHealth()
		if err := s.checkRemoved(now); err != nil {
			return err
		}
	}
	if early := s.node.BeforeSave(now); len(early) > 0 {
		s.out.send(early)
		runtime.Gosched() // otherwise the writers of the transport might wait for this thread, which is about to sync
	}
	s.scheduler.worked += s.now() - now
	messages, err := s.node.Save(now)
	if err != nil {
		return err
	}
	saved := s.now()
	s.noteStall(now, saved, 0)
	s.notePace(now, saved)
	s.out.send(messages)
	s.begun(now, saved)
	s.node.NotePause(saved - s.rests)
	answers, err := s.node.Execute(saved)
	err = cmp.Or(err, s.publishUsers())
	s.congested.Store(s.node.Queued()+s.scheduler.queued > 0 || s.now()-now > longTurn)
	s.answer(answers)
	if err != nil {
		return err
	}
	s.follow(now)
	if s.node.Busy() && s.node.DiskFull() == nil || len(answers) > 0 && s.scheduler.queued > 0 {
		s.inbox.wake()
	}
	s.rests = s.now()
	s.scheduler.worked += s.rests - saved
	return nil
}

// now returns the time for the node: monotonic, since the start of the replica.
func (s *Server) now() time.Duration { return time.Since(s.started) }

// suspect passes the suspicions of the transport to the node. A new peer is given some time to connect first.
func (s *Server) suspect(now time.Duration) {
	if s.out.host == nil {
		return
	}
	for _, p := range s.followed.peers {
		if now-p.since >= s.config.Timing.Suspect {
			s.node.Suspect(now, p.id, s.out.host.Suspected(p.id))
		}
	}
}

// finish ends the event loop. After an error, nothing must be written to the disk.
func (s *Server) finish(fault error, mode stopMode) {
	if mode == stopClean {
		s.out.release()
		if err := s.node.Flush(); err != nil {
			fault = fmt.Errorf("save before stopping: %w", err)
		}
	}
	if err := s.store.Close(); err != nil && mode == stopClean {
		fault = errors.Join(fault, fmt.Errorf("close the store: %w", err))
	}
	s.err = s.condemn(fault)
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
	s.calls.abandon(stopped)
	close(s.done)
}
