package clients

import (
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

const (
	// busyTickInterval is the resolution of deadlines, retries and suspicion while operations are in flight.
	busyTickInterval = 10 * time.Millisecond
	// sweepInterval is how often contexts are checked if there is no goroutine waiting for the operation.
	sweepInterval = 100 * time.Millisecond
	// The first probes of a connection, initialProbeCount of them, are sent ten times as often as later ones. This allows
	// a client to find its nearest replica within a second.
	initialProbeCount = 5
	// A replica that the client does not need only gets one in standbyProbeFactor probes. A probe on an otherwise idle
	// connection costs about as much CPU time as a write.
	standbyProbeFactor = 4
)

// connHealth is the timer loop's state for one connection. Only the timer loop may use it.
type connHealth struct {
	packetsReceived uint64    // packets received so far
	lastPacketAt    time.Time // when packetsReceived last changed
	nextProbeAt     time.Time
	probeCount      int
	lastStats       connStats
	stalledSince    time.Time // operations have been in flight without a response since then
	almostLate      bool      // whether all replicas were probed because an operation will soon be late
	unresponsive    bool      // whether a probe is overdue, so that the operations were moved to other replicas
}

// timerLoop runs all timers of the client: deadlines, retries, probes, suspicion and the choice of the replica.
func (c *Client) timerLoop() {
	defer c.wg.Done()
	timer := time.NewTimer(0)
	defer timer.Stop()
	healthByConn := make(map[*conn]*connHealth)
	var swept time.Time
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.timerWake:
		case <-timer.C:
		}
		now := time.Now()
		full := now.Sub(swept) >= sweepInterval
		if full {
			swept = now
		}
		c.tick(healthByConn, now, full)
		timer.Reset(c.nextWakeup(healthByConn, now))
	}
}

func (c *Client) wakeTimerLoop() {
	select {
	case c.timerWake <- struct{}{}:
	default:
	}
}

// nextWakeup returns how long the timer loop can sleep. This is until the next probe, or until the next tick if
// operations are in flight or a replica is late. If the timer loop is idle, Future.start wakes it.
func (c *Client) nextWakeup(healthByConn map[*conn]*connHealth, now time.Time) time.Duration {
	c.timerIdle.Store(true)
	c.mu.Lock()
	waiting := len(c.waitingOps)
	c.mu.Unlock()
	if len(c.inFlightSlots) > 0 || c.sessionOpsInFlight.Load() > 0 || waiting > 0 {
		c.timerIdle.Store(false)
		return busyTickInterval
	}
	pause := c.probeInterval
	for _, health := range healthByConn {
		pause = min(pause, health.nextProbeAt.Sub(now))
		if health.almostLate { // only a tick notices that the replica has responded, and returns to it
			pause = min(pause, busyTickInterval)
		}
		if health.lastStats.probeAge > 0 { // notice a silent replica in time even without traffic
			pause = min(pause, c.probeInterval/4)
		}
	}
	return max(pause, time.Millisecond)
}

func (c *Client) tick(healthByConn map[*conn]*connHealth, now time.Time, full bool) {
	c.mu.Lock()
	conns := slices.Clone(c.conns)
	c.mu.Unlock()
	for cn := range healthByConn {
		if !slices.Contains(conns, cn) {
			delete(healthByConn, cn)
		}
	}
	for _, cn := range conns {
		health := healthByConn[cn]
		if health == nil {
			health = &connHealth{nextProbeAt: now, stalledSince: now}
			healthByConn[cn] = health
		}
		if !now.Before(health.nextProbeAt) {
			c.scheduleProbe(health, now)
			if health.probeCount <= initialProbeCount || health.probeCount%standbyProbeFactor == 0 || !c.isStandby(cn) {
				cn.startProbe()
			}
		}
		c.checkHealth(cn, health, cn.expireOverdue(now, full), now)
		c.hedgeIfLate(cn, health, now)
	}
	c.closeDrainedConns(now, full)
	c.mu.Lock()
	c.reselect(now)
	c.mu.Unlock()
	c.routeWaiting(now)
}

// isStandby reports whether the client neither uses a connection nor is about to move to it.
func (c *Client) isStandby(cn *conn) bool {
	cn.mu.Lock()
	used := len(cn.inFlight) > 0
	cn.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	r, current := c.selector.lookup(cn.hello.Replica), c.selector.lookup(c.selector.current)
	return !used && r != nil && current != nil && r != current &&
		current.distance()-min(r.rtt, r.lastRTT) < c.policy.Margin
}

func (c *Client) scheduleProbe(health *connHealth, now time.Time) {
	interval := c.probeInterval
	if health.probeCount < initialProbeCount {
		interval = max(interval/10, probeIntervalMin)
	}
	health.probeCount++
	health.nextProbeAt = now.Add(interval)
}

// checkHealth detects replicas that do not respond to probes, and replicas that respond to probes but do not execute
// operations. It reports them to the selector and moves their operations to another replica.
func (c *Client) checkHealth(cn *conn, health *connHealth, stats connStats, now time.Time) {
	answered := stats.answeredCount != health.lastStats.answeredCount
	failed := stats.failedCount != health.lastStats.failedCount
	busy := stats.inFlightCount > 0 || failed
	stalled := false
	switch {
	case answered || !busy:
		health.stalledSince, health.lastStats.failedCount = now, stats.failedCount
	case now.Sub(health.stalledSince) >= c.policy.StallAfter && !cn.hasLargeRequest():
		stalled = true
		health.stalledSince, health.lastStats.failedCount = now, stats.failedCount
	}
	health.lastStats.answeredCount, health.lastStats.probeAge = stats.answeredCount, stats.probeAge

	if packets := cn.quicConn.ConnectionStats().PacketsReceived; packets != health.packetsReceived {
		health.packetsReceived, health.lastPacketAt = packets, now
	}
	if stats.probeAge >= c.policy.SuspectAfter && cn.hasLargeRequest() { // the probe may be stuck behind the request
		stats.probeAge = min(stats.probeAge, now.Sub(health.lastPacketAt))
	}
	silent := stats.probeAge >= c.policy.SuspectAfter
	replica := cn.hello.Replica
	c.mu.Lock()
	c.selector.setProbeAge(replica, stats.probeAge)
	if answered {
		c.selector.resetPenalty(replica)
	}
	if stalled {
		c.selector.penalize(replica, now)
	}
	// Move the operations that another replica can serve, but only once. If there is no other replica, they stay, because
	// resending them here only adds load.
	reroute := (stalled || silent && !health.unresponsive) && c.selector.alternative(replica, now) != 0
	health.unresponsive = silent && (health.unresponsive || reroute)
	if reroute {
		c.log.Warn("replica does not respond", "replica", replica, "probe", stats.probeAge, "open", stats.inFlightCount)
		c.reselect(now)
	}
	c.mu.Unlock()
	if reroute {
		c.rerouteOperations(cn)
	}
}

// routeWaiting fails the queued operations that have passed their deadline, and routes those whose retry is due.
func (c *Client) routeWaiting(now time.Time) {
	var due []*Future
	var ended []expiredOp
	c.mu.Lock()
	kept := c.waitingOps[:0]
	for _, f := range c.waitingOps {
		cause := f.contextErr(now)
		switch {
		case f.finished():
		case cause != nil:
			ended = append(ended, expiredOp{f, cause})
		case now.Before(f.retryAt):
			kept = append(kept, f)
		default:
			due = append(due, f)
		}
	}
	clear(c.waitingOps[len(kept):])
	c.waitingOps = kept
	c.mu.Unlock()
	for _, e := range ended {
		e.future.expire(e.cause)
	}
	for _, f := range due {
		c.route(f)
	}
}

// reselect chooses a replica and redirects new operations to it. mu must be held.
func (c *Client) reselect(now time.Time) {
	previous := c.selector.current
	choice := c.selector.choose(now)
	c.quorum.update(c.selector.reachesQuorum(now), now)
	cn := c.connTo(c.selector.fallbackIfLate(choice, now))
	if c.closed || cn == c.currentConn.Load() {
		return
	}
	c.currentConn.Store(cn)
	if previous != choice {
		c.log.Info("moved", "from", previous, "to", choice)
	}
}

// addConn starts using a connection. If there is already a connection with the replica, that one is returned. An error
// is returned if the replica cannot be used.
func (c *Client) addConn(d *dialer, cn *conn) (other *conn, err error) {
	now := time.Now()
	replica := cn.hello.Replica
	c.mu.Lock()
	d.replica = replica
	if c.closed {
		c.mu.Unlock()
		return nil, ErrClosed
	}
	removed := c.updateMembers(cn, &cn.hello)
	if other, err = c.connTo(replica), c.checkMember(cn); other == nil && err == nil {
		c.conns, c.hasConnected, c.forbiddenErr = append(c.conns, cn), true, nil
		c.selector.add(replica)
		c.selector.setVoter(replica, c.isVoter(replica))
		c.selector.recordRTT(replica, cn.helloRTT)
		c.selector.setDraining(replica, cn.hello.Draining)
		c.selector.setIsolated(replica, cn.hello.Isolated)
		c.selector.setCatchingUp(replica, cn.hello.CatchingUp)
		c.selector.setSlowness(replica, cn.hello.Slowness)
	}
	c.reselect(now)
	c.mu.Unlock()
	c.rerouteAll(removed)
	if other != nil || err != nil {
		return other, err
	}
	c.wakeTimerLoop()
	return nil, nil
}

func (c *Client) removeConn(cn *conn) {
	is := func(other *conn) bool { return other == cn }
	c.mu.Lock()
	c.drainingConns = slices.DeleteFunc(c.drainingConns, is)
	if i := slices.IndexFunc(c.conns, is); i >= 0 {
		c.conns = slices.Delete(c.conns, i, i+1)
		c.selector.remove(cn.hello.Replica)
		c.reselect(time.Now())
	}
	if len(c.conns) == 0 {
		for _, d := range c.dialers {
			d.wake() // we need paused dialers again
		}
	}
	c.mu.Unlock()
	c.wakeTimerLoop()
}

// recordRTT passes the round trip of a probe to the selector, and chooses the replica again.
func (c *Client) recordRTT(cn *conn, rtt time.Duration) {
	c.mu.Lock()
	if c.connTo(cn.hello.Replica) == cn {
		c.selector.recordRTT(cn.hello.Replica, rtt)
		c.reselect(time.Now())
	}
	c.mu.Unlock()
}

// handleHello handles another hello on a connection. It means that the replica is shutting down, that it has lost or
// found its quorum, that it is catching up or has caught up, or that its slowness or the members have changed.
func (c *Client) handleHello(cn *conn, hello *wire.ServerHello) {
	now, replica := time.Now(), cn.hello.Replica
	reroute := false
	c.mu.Lock()
	var removed []*conn
	if c.connTo(replica) == cn {
		c.selector.setDraining(replica, hello.Draining)
		c.selector.setSlowness(replica, hello.Slowness)
		lost, behind := c.selector.setIsolated(replica, hello.Isolated), c.selector.setCatchingUp(replica, hello.CatchingUp)
		reroute = (lost || behind) && c.selector.alternative(replica, now) != 0
		removed = c.updateMembers(cn, hello)
	}
	c.reselect(now)
	c.mu.Unlock()
	c.rerouteAll(removed)
	if reroute && !cn.hasLargeRequest() {
		c.rerouteOperations(cn)
	}
}

// rerouteOperations sends the operations in flight on a connection to another replica, provided that this is safe.
func (c *Client) rerouteOperations(cn *conn) {
	for _, f := range cn.takeReroutable() {
		c.reroute(f, cn.hello.Replica)
	}
}

// penalizeReplica records that a replica could not serve an operation, so that the next operations avoid it.
func (c *Client) penalizeReplica(replica ReplicaID) {
	now := time.Now()
	c.mu.Lock()
	c.selector.penalize(replica, now)
	c.reselect(now)
	c.mu.Unlock()
}

// checkHello checks that the replica belongs to our cluster, and uses a supported format. If the cluster is not known
// yet, the hello sets it.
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
	case hello.Format < wire.FormatMin || hello.Format > wire.Format:
		return fmt.Errorf("%w hello: the replica uses format %d, and this client supports %d to %d: upgrade the older one",
			wire.ErrMalformed, hello.Format, wire.FormatMin, wire.Format)
	case hello.Replica == 0:
		return fmt.Errorf("%w: hello with replica ID 0", wire.ErrMalformed)
	}
	return nil
}
