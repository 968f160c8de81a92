package clients

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

const (
	// tickBusy is the resolution of deadlines, retries and suspicion while operations are in flight.
	tickBusy = 10 * time.Millisecond
	// sweepEvery is how often contexts should be checked if there is no goroutine waiting for the operation.
	sweepEvery = 100 * time.Millisecond
	// The first probes of a connection, settling of them, are sent ten times as often as later ones. This allows a
	// client to find its nearest replica within a second.
	settling = 5
	// A replica that the client does not need only gets one in standbyProbes probes. An isolated probe costs about as
	// much CPU time as a write.
	standbyProbes = 4
)

// watch is the keeper's state for one session. Only the keeper's goroutine should use it.
type watch struct {
	packets    uint64    // received so far
	heard      time.Time // when packets last changed
	nextProbe  time.Time
	probes     int
	seen       load
	stillSince time.Time // operations have been in flight without a response since then
	doubted    bool      // an operation will soon be late, so all replicas were probed
	silent     bool      // a probe is overdue, and the operations were moved to other replicas
}

// keep runs the keeper, which is responsible for all timers of the client: deadlines, retries, probes, suspicion and
// the choice of the replica.
func (c *Client) keep() {
	defer c.wg.Done()
	timer := time.NewTimer(0)
	defer timer.Stop()
	watches := make(map[*session]*watch)
	var swept time.Time
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.poke:
		case <-timer.C:
		}
		now := time.Now()
		full := now.Sub(swept) >= sweepEvery
		if full {
			swept = now
		}
		c.tick(watches, now, full)
		timer.Reset(c.nap(watches, now))
	}
}

func (c *Client) wakeKeeper() {
	select {
	case c.poke <- struct{}{}:
	default:
	}
}

// nap returns how long the keeper can sleep. This is until the next probe, or until the next tick if operations are
// in flight. If the keeper is asleep, Start wakes it.
func (c *Client) nap(watches map[*session]*watch, now time.Time) time.Duration {
	c.asleep.Store(true)
	c.mu.Lock()
	waiting := len(c.waiting)
	c.mu.Unlock()
	if len(c.slots) > 0 || c.operating.Load() > 0 || waiting > 0 {
		c.asleep.Store(false)
		return tickBusy
	}
	pause := c.probeEvery
	for _, w := range watches {
		pause = min(pause, w.nextProbe.Sub(now))
		if w.seen.probing > 0 { // notice a silent replica in time even without traffic
			pause = min(pause, c.probeEvery/4)
		}
	}
	return max(pause, time.Millisecond)
}

func (c *Client) tick(watches map[*session]*watch, now time.Time, full bool) {
	c.mu.Lock()
	sessions := slices.Clone(c.sessions)
	c.mu.Unlock()
	for s := range watches {
		if !slices.Contains(sessions, s) {
			delete(watches, s)
		}
	}
	for _, s := range sessions {
		w := watches[s]
		if w == nil {
			w = &watch{nextProbe: now, stillSince: now}
			watches[s] = w
		}
		if !now.Before(w.nextProbe) {
			c.schedule(w, now)
			if w.probes <= settling || w.probes%standbyProbes == 0 || !c.standby(s) {
				s.startProbe()
			}
		}
		c.inspect(s, w, s.sweep(now, full), now)
		c.checkLate(s, w, now)
	}
	c.finishLeaving(now, full)
	c.mu.Lock()
	c.reselect(now)
	c.mu.Unlock()
	c.serveWaiting(now)
}

// standby reports whether the client neither uses a connection nor is about to move to it.
func (c *Client) standby(s *session) bool {
	s.mu.Lock()
	used := len(s.open) > 0
	s.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	st, current := c.selector.at(s.hello.Replica), c.selector.at(c.selector.current)
	return !used && st != nil && current != nil && st != current &&
		current.distance()-min(st.rtt, st.last) < c.policy.Margin
}

func (c *Client) schedule(w *watch, now time.Time) {
	every := c.probeEvery
	if w.probes < settling {
		every = max(every/10, probeEveryMin)
	}
	w.probes++
	w.nextProbe = now.Add(every)
}

// inspect detects replicas that don't respond to probes, and replicas that respond to probes but don't execute
// operations.
func (c *Client) inspect(s *session, w *watch, l load, now time.Time) {
	answered, failed := l.answered != w.seen.answered, l.failed != w.seen.failed
	busy := l.open > 0 || failed
	stalled := false
	switch {
	case answered || !busy:
		w.stillSince, w.seen.failed = now, l.failed
	case now.Sub(w.stillSince) >= c.policy.StallAfter && !s.transferring():
		stalled = true
		w.stillSince, w.seen.failed = now, l.failed
	}
	w.seen.answered, w.seen.probing = l.answered, l.probing

	if packets := s.conn.ConnectionStats().PacketsReceived; packets != w.packets {
		w.packets, w.heard = packets, now
	}
	if l.probing >= c.policy.SuspectAfter && s.transferring() { // the probe may be stuck behind the request
		l.probing = min(l.probing, now.Sub(w.heard))
	}
	silent := l.probing >= c.policy.SuspectAfter
	replica := s.hello.Replica
	c.mu.Lock()
	c.selector.overdue(replica, l.probing)
	if answered {
		c.selector.serving(replica)
	}
	if stalled {
		c.selector.hold(replica, now)
	}
	// Move the operations that another replica can serve, but only once. If there is no other replica, they should not
	// be sent here again, because that would just make things worse.
	evacuate := (stalled || silent && !w.silent) && c.selector.alternative(replica, now) != 0
	w.silent = silent && (w.silent || evacuate)
	if evacuate {
		c.log.Warn("replica does not respond", "replica", replica, "probe", l.probing, "open", l.open)
		c.reselect(now)
	}
	c.mu.Unlock()
	if evacuate {
		c.moveOperations(s)
	}
}

// serveWaiting fails the queued operations that have passed their deadline, and places those that should be retried
// now.
func (c *Client) serveWaiting(now time.Time) {
	var due []*Future
	var ended []ending
	c.mu.Lock()
	kept := c.waiting[:0]
	for _, f := range c.waiting {
		cause := f.overdue(now)
		switch {
		case f.finished():
		case cause != nil:
			ended = append(ended, ending{f, cause})
		case now.Before(f.notBefore):
			kept = append(kept, f)
		default:
			due = append(due, f)
		}
	}
	clear(c.waiting[len(kept):])
	c.waiting = kept
	c.mu.Unlock()
	for _, e := range ended {
		e.future.expire(e.cause)
	}
	for _, f := range due {
		c.place(f)
	}
}

// reselect chooses a replica and redirects new operations to it. mu must be held.
func (c *Client) reselect(now time.Time) {
	was := c.selector.current
	choice := c.selector.choose(now)
	s := c.session(c.selector.unlessLate(choice, now))
	if c.closed || s == c.current.Load() {
		return
	}
	c.current.Store(s)
	if was != choice {
		c.log.Info("moved", "from", was, "to", choice)
	}
}

// attach starts using a session. If there is already a session with the replica, that one is returned. An error is
// returned if the replica cannot be used.
func (c *Client) attach(l *link, s *session) (other *session, err error) {
	now := time.Now()
	replica := s.hello.Replica
	c.mu.Lock()
	l.replica = replica
	if c.closed {
		c.mu.Unlock()
		return nil, ErrClosed
	}
	if len(c.sessions) > 0 && !c.isMember(replica) {
		c.mu.Unlock()
		return nil, errLeft // only members can introduce a replica, as long as we are connected to one
	}
	former := c.learn(&s.hello)
	other = c.session(replica)
	switch {
	case s.hello.History != c.history, !c.isMember(replica):
		err = errLeft
	case other == nil:
		c.sessions, c.denied = append(c.sessions, s), nil
		c.selector.up(replica)
		c.selector.serves(replica, c.votes(replica))
		c.selector.observe(replica, s.helloIn)
		c.selector.drain(replica, s.hello.Draining)
		c.selector.isolate(replica, s.hello.Isolated)
		c.selector.slow(replica, s.hello.Slowness)
	}
	c.reselect(now)
	c.mu.Unlock()
	c.relieve(former)
	if other != nil || err != nil {
		return other, err
	}
	c.firstUp.open()
	c.wakeKeeper()
	return nil, nil
}

func (c *Client) detach(s *session) {
	is := func(other *session) bool { return other == s }
	c.mu.Lock()
	c.leaving = slices.DeleteFunc(c.leaving, is)
	if i := slices.IndexFunc(c.sessions, is); i >= 0 {
		c.sessions = slices.Delete(c.sessions, i, i+1)
		c.selector.down(s.hello.Replica)
		c.reselect(time.Now())
	}
	if len(c.sessions) == 0 {
		for _, l := range c.links {
			l.wake() // we need resting links again
		}
	}
	c.mu.Unlock()
	c.wakeKeeper()
}

// measured records the round trip of a probe.
func (c *Client) measured(s *session, rtt time.Duration) {
	c.mu.Lock()
	if c.session(s.hello.Replica) == s {
		c.selector.observe(s.hello.Replica, rtt)
		c.reselect(time.Now())
	}
	c.mu.Unlock()
}

// greeted handles another hello on a connection. It means that the replica is shutting down, that it has lost or
// found its quorum, or that the members have changed.
func (c *Client) greeted(s *session, hello *wire.ServerHello) {
	now, replica := time.Now(), s.hello.Replica
	evacuate := false
	c.mu.Lock()
	var former []*session
	if c.session(replica) == s {
		c.selector.drain(replica, hello.Draining)
		c.selector.slow(replica, hello.Slowness)
		evacuate = c.selector.isolate(replica, hello.Isolated) && c.selector.alternative(replica, now) != 0
		former = c.learn(hello)
	}
	c.reselect(now)
	c.mu.Unlock()
	c.relieve(former)
	if evacuate && !s.transferring() {
		c.moveOperations(s)
	}
}

// moveOperations sends the operations in flight on a connection to another replica, provided that this is safe.
func (c *Client) moveOperations(s *session) {
	for _, f := range s.evacuate() {
		c.rescue(f, s.hello.Replica)
	}
}

// refused records that a replica could not serve an operation, so that the next operations will avoid it.
func (c *Client) refused(replica ReplicaID) {
	now := time.Now()
	c.mu.Lock()
	c.selector.hold(replica, now)
	c.reselect(now)
	c.mu.Unlock()
}

func (c *Client) linkFailed(l *link, err error, refused bool) {
	c.log.Debug("cannot connect", "error", err)
	c.mu.Lock()
	defer c.mu.Unlock()
	l.lastErr, l.refused = err, refused
	if denied, ok := errors.AsType[*Error](err); ok && denied.Code == CodeForbidden {
		c.denied = denied
	}
	if !slices.ContainsFunc(c.links, func(l *link) bool { return !l.refused }) {
		c.hopeless.open()
	}
}

// checkHello checks that the replica belongs to our cluster and uses a format that is supported.
func (c *Client) checkHello(hello *wire.ServerHello) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cluster == ([16]byte{}) {
		c.cluster = hello.Cluster
	}
	switch {
	case hello.Cluster != c.cluster:
		return fmt.Errorf("%w: its cluster is %x, and this client needs %x: correct the endpoint or the cluster",
			errWrongCluster, hello.Cluster, c.cluster)
	case hello.History < c.history:
		return fmt.Errorf("%w: stop replica %d, which is in history %v, and the cluster in %v", errOldHistory,
			hello.Replica, hello.History, c.history)
	case hello.Format < wire.FormatMin || hello.Format > wire.Format:
		return fmt.Errorf("%w hello: the replica uses format %d, and this client supports %d to %d: upgrade the older one",
			wire.ErrMalformed, hello.Format, wire.FormatMin, wire.Format)
	case hello.Replica == 0:
		return fmt.Errorf("%w: hello with replica ID 0", wire.ErrMalformed)
	}
	return nil
}
