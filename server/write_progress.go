package server

import (
	"time"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
)

// Notes when a write ends each of its phases: waiting in the queue, being saved, collecting votes, and being executed.
// The metrics and "epaxos slow" use these times to show where the time of a write goes.

// writeProgress says how far a write has come, in the time of Server.now.
type writeProgress struct {
	arrivedAt     time.Duration
	proposedAt    time.Duration // 0 while it is queued
	syncedAt      time.Duration // when its first record was on disk
	delayingLimit epaxos.Limit  // the limit that has delayed it before it was proposed
	instance      epaxos.InstanceID
}

// noteProposed notes which writes were proposed in this turn, and that their records are on disk.
func (l *loop) noteProposed(proposed, synced time.Duration) {
	for _, instance := range l.node.Proposed() {
		for _, id := range instance.Proposals {
			req := l.requests.byID[id]
			if req == nil || req.kind != kindCommand {
				continue
			}
			req.progress.instance = instance.ID
			if req.progress.proposedAt == 0 { // keep the first times if it is proposed again after a no-op
				req.progress.proposedAt = proposed
				req.progress.syncedAt = synced
				req.progress.delayingLimit = instance.Limit
			}
		}
	}
}

// recordWriteMetrics adds an answered write to the phase histograms, the busy keys and the slow log. It ignores other
// requests.
func (l *loop) recordWriteMetrics(req *request, a *replica.Answer, executed time.Duration) {
	p := &req.progress
	if a.Led.ID.IsZero() || !req.isWrite() {
		return
	}
	if p.proposedAt == 0 { // the home of its key has led it, and we only know when it was executed
		p.proposedAt = p.arrivedAt
		p.syncedAt = p.arrivedAt
		a.Led.DecidedAt = executed
		if a.Led.ID.Replica != l.id { // otherwise, the home has not answered, and we have led a copy
			a.Led.LastVoter = a.Led.ID.Replica
		}
	}
	now := l.now()
	ends := [...]time.Duration{p.arrivedAt, p.proposedAt, p.syncedAt, max(p.syncedAt, a.Led.DecidedAt), executed, now}
	for i, phase := range l.instruments.phases.observers {
		phase.Observe((ends[i+1] - ends[i]).Seconds())
	}
	if a.Led.Disputed || a.Led.ID.Replica != l.id {
		l.instruments.users.conflicts.WithLabelValues(req.User).Inc()
	}
	l.busyKeys.add(now, req.Footprint)
	l.slowLog.add(now, now-p.arrivedAt, func() api.CommandInfo { return l.describeFinished(req, a, ends[:]) })
}
