package server

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/replica"
)

// writeProgress says how far a write has come, in the time of Server.now.
type writeProgress struct {
	arrived  time.Duration
	proposed time.Duration // 0 while it is queued
	synced   time.Duration // when its first record was on disk
	limit    epaxos.Limit  // that has delayed it before it was proposed
	instance epaxos.InstanceID
}

// stall is a time in which the replica did nothing: its disk did not respond, it was stopped, or it had no CPU time.
type stall struct{ from, to time.Duration }

// stallMin is the shortest stall that we report.
const stallMin = time.Second

// noteStall remembers a stall if a step has taken much longer than usual.
func (s *Server) noteStall(from, to, usual time.Duration) {
	if to-from >= usual+stallMin {
		s.lastStall = stall{from, to}
	}
}

// phaseHistograms measures how long writes spend in each phase.
type phaseHistograms struct {
	vec       *prometheus.HistogramVec
	observers [len(clients.Phases)]prometheus.Observer
}

func newPhaseHistograms() phaseHistograms {
	p := phaseHistograms{vec: prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "epaxos_write_phase_duration_seconds",
		Help: "Time that writes spend in each phase: queue (until proposed), sync (until saved here), votes (until a " +
			"quorum has voted), execution (until the commit is saved and all dependencies are executed) and reply.",
		Buckets: prometheus.ExponentialBuckets(0.000_1, 2, 17),
	}, []string{"phase"})}
	for i, name := range clients.Phases {
		p.observers[i] = p.vec.WithLabelValues(string(name))
	}
	return p
}

// recordProposed notes which writes were proposed in this turn, and that their records are on disk.
func (s *Server) recordProposed(proposed, synced time.Duration) {
	for _, b := range s.node.Proposed() {
		for _, id := range b.Proposals {
			c := s.calls.open[id]
			if c == nil || c.read != nil {
				continue
			}
			c.progress.instance = b.ID
			if c.progress.proposed == 0 { // otherwise the previous instance has become a no-op
				c.progress.proposed, c.progress.synced, c.progress.limit = proposed, synced, b.Limit
			}
		}
	}
}

// recordFinished measures a write after its response.
func (s *Server) recordFinished(c *call, a *replica.Answer, executed time.Duration) {
	p := &c.progress
	if a.Led.ID.IsZero() || !c.writes() {
		return
	}
	if p.proposed == 0 { // the home of its key has led it, and we only know when it was executed
		p.proposed, p.synced, a.Led.Decided, a.Led.LastVote = p.arrived, p.arrived, executed, a.Led.ID.Replica
	}
	now := s.now()
	ends := [...]time.Duration{p.arrived, p.proposed, p.synced, max(p.synced, a.Led.Decided), executed, now}
	for i, phase := range s.phases.observers {
		phase.Observe((ends[i+1] - ends[i]).Seconds())
	}
	s.busyKeys.add(now, c.footprint)
	s.slowLog.add(now, now-p.arrived, func() clients.CommandInfo { return s.describeFinished(c, a, ends[:]) })
}
