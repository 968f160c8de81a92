package server

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// All replicas keep a command until every voter has executed it. So we warn about a voter that is behind, and remove it
// if eviction is configured.

// Eviction determines when a voter that is behind is removed. Zero values mean never.
type Eviction struct {
	After     time.Duration // time without progress although there are commands to execute
	Instances uint64        // number of instances that it has not executed
	LogBytes  int           // size of the log, for the voter that is farthest behind
}

const (
	lagWarningDelay    = 10 * time.Second // time without progress before the first warning
	lagWarningInterval = time.Minute      // interval of further warnings
	evictionStagger    = 10 * time.Second // delay between the voters that propose the same eviction
)

// laggingVoter describes a voter that is behind.
type laggingVoter struct {
	warnedAt      time.Duration // time of the last warning
	evictionDueAt time.Duration // when the eviction became due; 0 if it is not
}

// checkLags checks which voters are behind. It is called on the event loop, twice a second.
func (s *Server) checkLags(now time.Duration, n *replica.Status) {
	before := s.lagging
	s.lagging = map[epaxos.ReplicaID]*laggingVoter{}
	for _, lag := range n.Watermarks.Lags {
		if lag.Instances == 0 {
			continue
		}
		l := before[lag.Replica]
		if l == nil {
			l = &laggingVoter{}
		}
		s.lagging[lag.Replica] = l
		if lag.For >= lagWarningDelay && (l.warnedAt == 0 || now-l.warnedAt >= lagWarningInterval) {
			l.warnedAt = now
			s.log.Warn("a replica holds the others back: repair, remove or replace it (epaxos member)",
				"laggard", lag.Replica, "instances", lag.Instances, "silent", lag.For.Truncate(time.Second))
		}
		s.considerEviction(now, l, lag, n)
	}
}

func (s *Server) considerEviction(now time.Duration, l *laggingVoter, lag epaxos.Lag, n *replica.Status) {
	limits := &s.config.Eviction
	over := limits.After > 0 && lag.For >= limits.After ||
		limits.Instances > 0 && lag.Instances >= limits.Instances ||
		limits.LogBytes > 0 && n.LogBytes >= limits.LogBytes && lag.Replica == n.LargestLag.Replica
	if !over || n.Role != replica.Voter || !n.Admitted {
		l.evictionDueAt = 0
		return
	}
	if l.evictionDueAt == 0 {
		l.evictionDueAt = max(now, 1)
	}
	next, turn := membersWithout(&n.Members, lag.Replica, s.config.Replica)
	if next == nil || now-l.evictionDueAt < time.Duration(turn)*evictionStagger {
		return
	}
	l.evictionDueAt = now // if this attempt fails, try again after another round of turns
	s.log.Warn("evicting a replica that holds the others back", "laggard", lag.Replica, "instances", lag.Instances,
		"silent", lag.For.Truncate(time.Second), "epoch", next.Epoch)
	control := wire.Control{Kind: wire.ControlReconfigure, Members: next}
	payload := wire.AppendControl(nil, &control)
	s.enqueue(&call{
		request: epaxos.Request{Payload: payload}, footprint: control.Footprint(),
		done: func(reply Reply, err error) {
			result, unread := wire.DecodeControlResult(reply.Result)
			if err = cmp.Or(err, unread); err == nil && result.Refused != "" {
				err = errors.New(result.Refused)
			}
			if err != nil {
				s.log.Warn("the eviction failed", "laggard", lag.Replica, "reason", err)
			}
		},
	})
}

// membersWithout returns the members without one voter, and the number of other voters that propose this before this
// replica. If the remaining members would not be able to tolerate a crash, it returns nil, because an operator must
// decide this.
func membersWithout(m *wire.Members, lagging, self epaxos.ReplicaID) (next *wire.Members, turn int) {
	n := m.Clone()
	n.Epoch++
	n.Voters = slices.DeleteFunc(n.Voters, func(v wire.Member) bool { return v.Replica == lagging })
	n.F = min(n.F, (len(n.Voters)-1)/2)
	n.E = min(n.E, epaxos.LargestE(len(n.Voters), max(n.F, 0)))
	turn = slices.IndexFunc(n.Voters, func(v wire.Member) bool { return v.Replica == self })
	if n.F < 1 || turn < 0 || len(n.Voters) == len(m.Voters) {
		return nil, 0
	}
	return &n, turn
}
