package transport

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

const (
	// speedDecay is the weight that earlier measurements keep in a linkSpeed after each controlInterval.
	speedDecay = 0.8
	// comparableSpeedFactor is how much slower than those of a quorum a link may be, and still count in BackloggedUsers.
	comparableSpeedFactor = 3
	// backlogEntryBytes is what each body adds to a backlog besides its size. The peer must remember the announcement of
	// each command that waits (rule X15), which takes much more memory than a short command itself.
	backlogEntryBytes = 2 << 10
)

// linkSpeed estimates what a link can carry. As in BBR (Cardwell et al., 2016), an interval in which the sender has run
// out of data can only raise the estimate. So it stays the same while the users of a fast link are held back.
type linkSpeed struct {
	bytesPerSecond float64
	intervalStart  time.Time
	intervalBytes  int // taken since intervalStart
}

// endInterval updates the estimate. busyTime is for how long the queue has had entries in this interval.
func (s *linkSpeed) endInterval(now time.Time, busyTime time.Duration) {
	length := max(now.Sub(s.intervalStart), controlInterval)
	if sample := float64(s.intervalBytes) / length.Seconds(); sample > s.bytesPerSecond {
		s.bytesPerSecond = sample
	} else if busyTime > length*3/4 {
		s.bytesPerSecond = speedDecay*s.bytesPerSecond + (1-speedDecay)*sample
	}
	s.intervalStart, s.intervalBytes = now, 0
}

// BackloggedUsers returns the users whose commands pile up on the link to a voter, unless this link is much slower than
// those of the fastest majority. If the caller holds back their further commands, the link keeps up with the others
// (rule U17). Only users for whom mayHold is true count. A user may be listed twice. A voter that has missed a
// heartbeat does not count, because the estimate for its link would need seconds to show a crash.
func (h *Host) BackloggedUsers(voters []wire.Member, mayHold func(user string) bool) []string {
	queues, peers := make([]*queue, 0, 8), h.peerTable.Load().peers
	for i := range voters {
		if p, found := peers[voters[i].Replica]; found && !p.silentFor(h.config.HeartbeatInterval*3/2) {
			queues = append(queues, p.queue)
		}
	}
	return backloggedUsers(queues, len(voters)/2, mayHold)
}

func backloggedUsers(queues []*queue, quorumLinks int, mayHold func(user string) bool) (users []string) {
	if quorumLinks < 1 || quorumLinks > len(queues) || !slices.ContainsFunc(queues, (*queue).isBacklogged) {
		return nil
	}
	speeds := make([]float64, len(queues))
	for i, q := range queues {
		speeds[i] = q.bytesPerSecond()
	}
	quorumSpeed := slices.Sorted(slices.Values(speeds))[len(speeds)-quorumLinks]
	for i, q := range queues {
		if speeds[i]*comparableSpeedFactor > quorumSpeed {
			users = q.appendHeavyUsers(users, mayHold)
		}
	}
	return users
}

func (q *queue) backlogBytesMin() int64 { return q.commandBytesMax / 4 }

// backlogBytes returns what a flow adds to the backlog of commands.
func (f *fifo) backlogBytes() int64 {
	if f.Class != Small && f.Class != Large {
		return 0
	}
	return f.bytes + int64(f.entryCount)*backlogEntryBytes
}

func totalBacklogBytes(flows []fifo) (total int64) {
	for i := range flows {
		total += flows[i].backlogBytes()
	}
	return total
}

func (q *queue) isBacklogged() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return totalBacklogBytes(q.flows) >= q.backlogBytesMin()
}

// bytesPerSecond returns the speed of the link, or 0 if it is not connected.
func (q *queue) bytesPerSecond() float64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.connected {
		return 0
	}
	return q.speed.bytesPerSecond
}

// appendHeavyUsers considers the flows of commands whose users may be held. If these are a backlog, it appends the
// users of those that have at least the mean size.
func (q *queue) appendHeavyUsers(users []string, mayHold func(user string) bool) []string {
	q.mu.Lock()
	flows := slices.Clone(q.flows)
	q.mu.Unlock()
	flows = slices.DeleteFunc(flows, func(f fifo) bool { return f.backlogBytes() == 0 || !mayHold(f.User) })
	total := totalBacklogBytes(flows)
	for _, f := range flows {
		if total >= q.backlogBytesMin() && f.backlogBytes()*int64(len(flows)) >= total {
			users = append(users, f.User)
		}
	}
	return users
}
