package replica

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// A member that receives a state only catches up if the transfer is faster than the writes. A request of a few bytes
// can rewrite a large value, so the limits on commands do not ensure this (rule U20 in docs/protocol.md).

const (
	// longTransferMin is the duration from which a transfer limits the writes.
	longTransferMin = time.Second
	// writePacingLinger is how long the limit outlasts a transfer. The receiver still needs the commands of this epoch.
	writePacingLinger = 5 * time.Second
	// writeBurst is the time for which a user can save up its rate.
	writeBurst = time.Second
	// writeRateDivisor is the ratio of the transfer rate to what a user may write at all leaders together.
	writeRateDivisor = 3
	// keyTransferBytes is what a write counts besides its size. For small ones, the receiver's processor is the limit.
	keyTransferBytes = 256
)

// writePacer limits the rate at which each user writes through this leader during a long transfer.
type writePacer struct {
	activeUntil time.Duration
	paidAt      map[string]time.Duration // when the rate of a user covers all that it has written
}

// hasLongTransfer reports whether a member is receiving or installing a state from us that takes long. We expect the
// installation to take no longer than the transfer. That also ends the limit if the member makes no progress.
func (s *stateSender) hasLongTransfer(now time.Duration) (found bool) {
	for _, p := range s.peers.all {
		o := &p.outgoing
		if p.isVoter && p.epoch >= s.epoch.members.Epoch || o.readHangs(now) {
			o.beganAt = o.sentAt // the transfer is over, and must not count again in the next epoch
		}
		took := o.sentAt - o.beganAt
		found = found || took >= longTransferMin && now < o.sentAt+took && p.isMember && !p.suspected
	}
	return found
}

// trackTransfers tells the other voters of our long transfers, and begins or ends the limit for writes.
func (n *Node) trackTransfers() {
	n.epaxos.SetSendsState(n.now, n.stateSender.hasLongTransfer(n.now))
	w := &n.writePacer
	if n.epaxos.AnySendsState(n.now) {
		w.activeUntil = n.now + writePacingLinger
	}
	//lint:ordered each entry is handled independently
	for user, at := range w.paidAt {
		if n.now >= min(at, w.activeUntil) {
			delete(w.paidAt, user)
		}
	}
}

// paceWrites charges the users of a command that this replica has led. If the commands of other leaders counted too, a
// user's clients at one replica could starve those at another.
func (n *Node) paceWrites(c *epaxos.Command, writtenBytes int) {
	w := &n.writePacer
	if n.now >= w.activeUntil || n.config.Throttle == nil {
		return
	}
	if w.paidAt == nil {
		w.paidAt = map[string]time.Duration{}
	}
	leaders := 0
	for _, p := range n.peers.all {
		if p.Replica == n.config.ID || p.isVoter && !p.isBehind {
			leaders++
		}
	}
	for i := range c.Requests {
		if r := &c.Requests[i]; n.config.Throttle.MayPause(r.User) {
			bytes := max(writtenBytes/len(c.Requests), len(r.Payload)) * leaders * writeRateDivisor
			cost := time.Duration(bytes) * time.Second / time.Duration(n.stateSender.config.BytesPerSecond)
			w.paidAt[r.User] = max(w.paidAt[r.User], n.now) + cost
		}
	}
}

// appendHeld appends the users who have exceeded their rate, in any order.
func (w *writePacer) appendHeld(users []string, now time.Duration) []string {
	//lint:ordered the core only searches the result
	for user, at := range w.paidAt {
		if at > now+writeBurst {
			users = append(users, user)
		}
	}
	return users
}
