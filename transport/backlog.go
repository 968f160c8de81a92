package transport

import (
	"slices"
	"time"
)

const (
	// speedDecay is the weight that earlier measurements keep in a linkSpeed after each controlInterval.
	speedDecay = 0.8
	// comparableSpeedFactor is how much slower than those of a quorum a link may be, and still count in BackloggedUsers.
	comparableSpeedFactor = 3
)

// linkSpeed measures how fast a queue has recently drained while it had entries.
type linkSpeed struct {
	intervalBytes              int // taken in the current interval
	recentBytes, recentSeconds float64
}

func (s *linkSpeed) endInterval(busyTime time.Duration) {
	s.recentBytes = speedDecay*s.recentBytes + float64(s.intervalBytes)
	s.recentSeconds = speedDecay*s.recentSeconds + busyTime.Seconds()
	s.intervalBytes = 0
}

// BackloggedUsers returns the users whose commands pile up on a link that is not much slower than the quorumLinks
// fastest ones. If the caller holds back their further commands, this link keeps up with the others (rule U17). A user
// may be listed twice.
func (h *Host) BackloggedUsers(quorumLinks int) []string {
	var buffer [8]*queue
	queues := buffer[:0]
	for _, p := range h.peerTable.Load().peers {
		queues = append(queues, p.queue)
	}
	return backloggedUsers(queues, quorumLinks)
}

func backloggedUsers(queues []*queue, quorumLinks int) (users []string) {
	if quorumLinks < 1 || quorumLinks >= len(queues) || !slices.ContainsFunc(queues, (*queue).isBacklogged) {
		return nil
	}
	speeds := make([]float64, len(queues))
	for i, q := range queues {
		speeds[i] = q.bytesPerSecond()
	}
	quorumSpeed := slices.Sorted(slices.Values(speeds))[len(speeds)-quorumLinks]
	for i, q := range queues {
		if q.isBacklogged() && speeds[i]*comparableSpeedFactor > quorumSpeed {
			users = q.appendHeavyUsers(users)
		}
	}
	return users
}

func (q *queue) isBacklogged() bool { return q.bytes(Small)+q.bytes(Large) >= q.commandBytesMax/4 }

// bytesPerSecond returns the speed of the link, or 0 if it is not connected or has carried too little to tell.
func (q *queue) bytesPerSecond() float64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.connected || q.speed.recentBytes < pieceBytesMax {
		return 0
	}
	return q.speed.recentBytes / q.speed.recentSeconds
}

// appendHeavyUsers appends the users of the flows of commands that have at least the mean size.
func (q *queue) appendHeavyUsers(users []string) []string {
	q.mu.Lock()
	defer q.mu.Unlock()
	flows := slices.DeleteFunc(slices.Clone(q.flows), func(f fifo) bool { return f.Class != Small && f.Class != Large })
	for _, f := range flows {
		if f.bytes*int64(len(flows)) >= q.bytes(Small)+q.bytes(Large) {
			users = append(users, f.User)
		}
	}
	return users
}
