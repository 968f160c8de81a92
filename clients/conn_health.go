package clients

import (
	"slices"
	"time"
)

const (
	// The first probes of a connection, initialProbeCount of them, are sent ten times as often as later ones. This allows
	// a client to find its nearest replica within a second.
	initialProbeCount = 5
	// A replica that the client does not need only gets one in standbyProbeDivisor probes. A probe on an otherwise idle
	// connection costs about as much CPU time as a write.
	standbyProbeDivisor = 4
)

// connHealth is the timer loop's state for one connection. Only the timer loop may use it.
type connHealth struct {
	packetsReceived      uint64    // packets received so far
	lastPacketAt         time.Time // when packetsReceived last changed
	nextProbeAt          time.Time
	probeCount           int
	lastStats            connStats
	stalledSince         time.Time // operations have been in flight without a response since then
	hasProbedBeforeHedge bool      // whether all replicas were probed because an operation will soon be late
	isUnresponsive       bool      // whether a probe is overdue, so that the operations were moved to other replicas
}

// tick sends the probes that are due, ends overdue operations, and moves operations away from unhealthy replicas. If
// full is set, it checks the contexts of all operations. It returns the time until the next tick if the client is idle.
// Only the timer loop may call it.
func (p *connPool) tick(now time.Time, full bool, hedger *hedger) time.Duration {
	p.mu.Lock()
	conns := slices.Clone(p.conns)
	p.mu.Unlock()
	pause := p.probeInterval
	for _, cn := range conns {
		health := &cn.health
		if !now.Before(health.nextProbeAt) {
			p.scheduleProbe(health, now)
			if health.probeCount <= initialProbeCount || health.probeCount%standbyProbeDivisor == 0 || !p.isStandby(cn) {
				cn.startProbe()
			}
		}
		p.checkHealth(cn, cn.expireOverdue(now, full), now)
		p.hedgeIfLate(cn, hedger, now)
		pause = min(pause, health.nextProbeAt.Sub(now))
		if health.hasProbedBeforeHedge { // only a tick notices that the replica has responded, and returns to it
			pause = min(pause, busyTickInterval)
		}
		if health.lastStats.probeAge > 0 { // notice a silent replica in time even without traffic
			pause = min(pause, p.probeInterval/4)
		}
	}
	p.closeFormerMemberConns(now, full)
	p.mu.Lock()
	p.reselect(now)
	p.mu.Unlock()
	return max(pause, time.Millisecond)
}

// isStandby reports whether the client neither uses a connection nor is about to move to it.
func (p *connPool) isStandby(cn *conn) bool {
	cn.mu.Lock()
	used := len(cn.inFlight) > 0
	cn.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	r, current := p.selector.lookup(cn.firstHello.Replica), p.selector.lookup(p.selector.current)
	isAnotherReplica := r != nil && current != nil && r != current
	return !used && isAnotherReplica && current.effectiveRTT()-min(r.rtt, r.lastRTT) < p.policy.Margin
}

func (p *connPool) scheduleProbe(health *connHealth, now time.Time) {
	interval := p.probeInterval
	if health.probeCount < initialProbeCount {
		interval = max(interval/10, probeIntervalMin)
	}
	health.probeCount++
	health.nextProbeAt = now.Add(interval)
}

// checkHealth detects replicas that do not respond to probes, and replicas that respond to probes but do not execute
// operations. It reports them to the selector and moves their operations to another replica.
func (p *connPool) checkHealth(cn *conn, stats connStats, now time.Time) {
	health := &cn.health
	answered := stats.answeredCount != health.lastStats.answeredCount
	failed := stats.failedCount != health.lastStats.failedCount
	busy := stats.inFlightCount > 0 || failed
	stalled := false
	switch {
	case answered || !busy:
		health.stalledSince, health.lastStats.failedCount = now, stats.failedCount
	case now.Sub(health.stalledSince) >= p.policy.StallAfter && !cn.hasLargeRequest():
		stalled = true
		health.stalledSince, health.lastStats.failedCount = now, stats.failedCount
	}
	health.lastStats.answeredCount, health.lastStats.probeAge = stats.answeredCount, stats.probeAge

	if packets := cn.quicConn.ConnectionStats().PacketsReceived; packets != health.packetsReceived {
		health.packetsReceived, health.lastPacketAt = packets, now
	}
	if stats.probeAge >= p.policy.SuspectAfter && cn.hasLargeRequest() { // the probe may be stuck behind the request
		stats.probeAge = min(stats.probeAge, now.Sub(health.lastPacketAt))
	}
	silent := stats.probeAge >= p.policy.SuspectAfter
	replica := cn.firstHello.Replica
	p.mu.Lock()
	p.selector.setProbeAge(replica, stats.probeAge)
	if answered {
		p.selector.resetPenalty(replica)
	}
	if stalled {
		p.selector.penalize(replica, now)
	}
	// Move the operations that another replica can serve, but only once. If there is no other replica, they stay, because
	// resending them here only adds load.
	hasFallenSilent := silent && !health.isUnresponsive
	reroute := (stalled || hasFallenSilent) && p.selector.bestHealthyExcept(replica, now) != 0
	health.isUnresponsive = silent && (health.isUnresponsive || reroute)
	if reroute {
		p.log.Warn("replica does not respond", "replica", replica, "probe", stats.probeAge, "open", stats.inFlightCount)
		p.reselect(now)
	}
	p.mu.Unlock()
	if reroute {
		cn.rerouteOperations()
	}
}

// recordRTT passes the round trip of a probe to the selector, and chooses the replica again.
func (p *connPool) recordRTT(cn *conn, rtt time.Duration) {
	p.mu.Lock()
	if p.connTo(cn.firstHello.Replica) == cn {
		p.selector.recordRTT(cn.firstHello.Replica, rtt)
		p.reselect(time.Now())
	}
	p.mu.Unlock()
}
