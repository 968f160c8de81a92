package server

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// retentionMax limits how much a voter that lags can slow down the users who fill their share of recent commands.
const retentionMax = 4 * retention

// lagMeter measures for how long the slowest voter has not executed what this replica has executed.
type lagMeter struct {
	samples []lagSample // those that it has not reached, oldest first
}

type lagSample struct {
	at       time.Duration
	executed uint64
}

// update returns how long commands stay in memory. executed counts the instances that this replica has executed in its
// epoch, and missing those of them that the slowest voter has not.
func (m *lagMeter) update(now time.Duration, executed, missing uint64) time.Duration {
	m.samples = slices.DeleteFunc(append(m.samples, lagSample{now, executed}), func(s lagSample) bool {
		return s.executed <= executed-missing || s.executed > executed || now-s.at > retentionMax
	})
	if len(m.samples) == 0 {
		return retention
	}
	return min(max(now-m.samples[0].at+statusInterval, retention), retentionMax)
}

// updateRetention makes commands count for their users until all reachable voters have executed them. Otherwise, a
// quorum could commit faster than another voter executes, whose backlog would then grow without a limit.
func (s *Server) updateRetention(w *epaxos.Watermarks) {
	var executed, missing uint64
	for _, slot := range w.Executed {
		executed += uint64(slot)
	}
	for _, lag := range w.Lags {
		if s.outbox.host != nil && !s.outbox.host.Suspected(lag.Replica) {
			missing = max(missing, lag.Instances)
		}
	}
	s.scheduler.retention = s.scheduler.lag.update(s.now(), executed, missing)
}
