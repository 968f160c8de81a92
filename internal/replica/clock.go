package replica

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/peers"
)

// A replica does not trust its own wall clock. It reads those of the other voters, and uses the time on which a
// majority agrees. This file exchanges these readings, and dates each request with the result.
//
// The replies also say which instances each voter knows. From that, a replica learns how far it may be behind. If it
// executes a write a minute late, it then knows that a minute of the TTL may have passed (rules E6 and E7 of
// docs/internals/protocol).

// lagCheck finds out how far this replica is behind another voter. It notes which instances that voter knew at some
// time, and waits until they are executed here (rule E7).
type lagCheck struct {
	slots      epaxos.Dependencies // what we must execute next; nil if the check waits for a reply
	queriedAt  time.Duration       // when we sent the query that has returned slots
	upToDateAt time.Duration       // queriedAt of the last slots that we have executed
}

// upToDateAt returns a time before which all committed instances have been executed here, or 0 if there is none. Each
// such instance is known to a voter of any quorum, as in rule Q1.
func (n *Node) upToDateAt() time.Duration {
	times := make([]time.Duration, 0, epaxos.VotersMax)
	for i := range n.lagChecks {
		c := &n.lagChecks[i]
		if c.slots != nil && n.graph.Executed().CoversAll(c.slots) {
			c.slots, c.upToDateAt = nil, c.queriedAt
		}
		if n.membership.Voters[i] == n.config.ID {
			c.upToDateAt = n.now // the other checks include our own slots
		}
		times = append(times, c.upToDateAt)
	}
	slices.Sort(times)
	return times[len(times)-n.membership.SlowQuorum()]
}

// handleClockMessage handles a query for the time or its reply, and reports whether m is one of these.
func (n *Node) handleClockMessage(p *peers.Peer, m epaxos.Message) bool {
	switch m := m.(type) {
	case epaxos.ClockQuery:
		mayReply := n.isVoter() && !n.onProbation() && p.IsMember()
		if reply, ok := n.clock.Answer(n.now, m); ok && mayReply {
			reply.Epoch, reply.HighestSlots = n.members.Epoch, n.core.HighestSlots()
			n.send(p.Replica, reply)
		}
	case epaxos.ClockReply:
		if n.clock.NoteReply(n.now, p.Replica, m, n.membership.Voters) {
			n.startLagCheck(p.Replica, &m)
			n.timers.NoteClockReading()
		}
	default:
		return false
	}
	return true
}

// startLagCheck starts the check for a voter with its reply, unless one is running.
func (n *Node) startLagCheck(from epaxos.ReplicaID, m *epaxos.ClockReply) {
	column, votes := n.membership.Column(from)
	isOfThisEpoch := m.Epoch == n.members.Epoch && len(m.HighestSlots) == n.membership.N()
	if !n.isVoter() || !votes || !isOfThisEpoch {
		return
	}
	if c := &n.lagChecks[column]; c.slots == nil {
		c.slots, c.queriedAt = n.core.HighestSlots(), m.Query.SentAt
		c.slots.Raise(m.HighestSlots)
	}
}

// AgreedTime returns the time since 1970 by the clocks of a majority of the voters (rule E6), if they have recently
// replied. An older agreement may be wrong, and must not keep this replica from accepting their certificates.
func (n *Node) AgreedTime(now time.Duration) (t time.Duration, ok bool) {
	n.advanceClock(now)
	if !n.clock.IsFresh(n.now) {
		return 0, false
	}
	return n.clock.Now(n.now)
}

// clientSentAt returns the time on the client's clock, which a request contains until it is dated.
func (r *Request) clientSentAt() time.Duration {
	return time.Duration(min(r.UnixMillis, uint64(epaxos.ClockTimeMax.Milliseconds()))) * time.Millisecond
}

// timestampedRequest returns a request with the current time, which history shows, and at which its TTLs begin. For the
// TTLs, we round up, so that no key expires early. If the clock of the client is wrong, so are the deadlines in its
// request, and they are corrected.
func (n *Node) timestampedRequest(r *waitingRequest) epaxos.Request {
	request, sentAt := *r.replicatedPart(), r.clientSentAt()
	request.UnixMillis = 0
	request.UnixMicros = uint64(n.timeOfDay().Microseconds())
	start, _ := n.clock.TTLStart(n.now, r.expiry.arrivedAt, sentAt)
	if start == 0 {
		return request
	}
	request.UnixMillis = uint64(start.Milliseconds()) + 1
	if d := n.clock.ClientClockCorrection(n.now, r.expiry.arrivedAt, sentAt); d != 0 && r.isForMachine() {
		request.Payload = n.config.Machine.ShiftDeadlines(request.Payload, d)
	}
	return request
}

// timeOfDay returns the agreed time, or else that of this replica's clock. It is 0 if the replica has no clock.
func (n *Node) timeOfDay() time.Duration {
	t, isAgreed := n.clock.Now(n.now)
	if wallClock := n.config.Expiry.WallClock; !isAgreed && wallClock != nil {
		t = wallClock(n.now)
	}
	return max(t, 0)
}
