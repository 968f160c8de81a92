package replica

import (
	"cmp"
	"math"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Writes cause work that follows later, and that must keep up with them. A member that receives a state only catches up
// if the transfer is faster than the writes, and a store whose compactions fall too far behind blocks the event loop. A
// request of a few bytes can rewrite a large value, so the limits on commands prevent neither. While such work is
// behind, a writePacer limits what each user writes (rules U20 and U21 in docs/protocol.md).

const (
	// writeBurst is how far a user may be ahead of its rate.
	writeBurst = time.Second

	// longTransferMin is the duration from which a transfer limits the writes.
	longTransferMin = time.Second
	// transferLinger is how long the limit outlasts a transfer. The receiver still needs the commands of this epoch.
	transferLinger = 5 * time.Second
	// transferRateDivisor is the ratio of the transfer rate to what a user may write at all leaders together.
	transferRateDivisor = 3
	// keyTransferBytes is what a write adds to a transfer besides its size. For small ones, the receiver's processor is
	// the limit.
	keyTransferBytes = 256

	// storePollInterval is the time between two questions to the store, which are too expensive for each tick.
	storePollInterval = 100 * time.Millisecond
	// storeLinger is how long the limit of a store outlasts its reports. A new epoch begins without any.
	storeLinger = time.Second
	// tableEntryBytes is what a write adds to the tables of the store besides its size.
	tableEntryBytes = 96
)

// writePacer limits the rate at which each user writes through this leader.
type writePacer struct {
	linger     time.Duration // how long a limit outlasts its last report
	rate       int           // in bytes per second; 0 means no limit
	updatedAt  time.Duration
	reportedAt time.Duration
	debtBytes  map[string]int // by account: what the rate has not covered yet
}

func newWritePacer(linger time.Duration) writePacer {
	return writePacer{linger: linger, debtBytes: map[string]int{}}
}

// update reduces the debts by what the previous rate has covered, and sets the next one.
func (p *writePacer) update(now time.Duration, rate int) {
	if rate > 0 {
		p.reportedAt = now
	} else if now < p.reportedAt+p.linger {
		rate = p.rate
	}
	covered := p.bytesIn(now - p.updatedAt)
	//lint:ordered each entry is handled independently
	for user, debt := range p.debtBytes {
		if debt -= covered; rate < p.rate { // a lower rate must not prolong the wait for earlier writes
			debt = int(float64(debt) * float64(rate) / float64(p.rate))
		}
		if p.debtBytes[user] = debt; debt <= 0 {
			delete(p.debtBytes, user)
		}
	}
	p.rate, p.updatedAt = rate, now
}

func (p *writePacer) bytesIn(d time.Duration) int { return int(float64(p.rate) * d.Seconds()) }

// charge adds to the debt of a user if there is a limit.
func (p *writePacer) charge(user string, bytes int) {
	if p.rate > 0 {
		p.debtBytes[user] += bytes
	}
}

// appendHeld appends the users who have exceeded the rate, in any order.
func (p *writePacer) appendHeld(users []string) []string {
	//lint:ordered the core only searches the result
	for user, debt := range p.debtBytes {
		if debt > p.bytesIn(writeBurst) {
			users = append(users, user)
		}
	}
	return users
}

// updateWriteRates tells the other voters of our long transfers and of the limit of our store, and applies what all
// voters have reported.
func (n *Node) updateWriteRates() {
	n.epaxos.SetSendsState(n.now, n.stateSender.hasLongTransfer(n.now))
	n.transferPacer.update(n.now, n.writeRateForTransfers())
	if n.now >= n.nextStorePollAt {
		n.storeWriteRate, n.nextStorePollAt = min(n.config.Store.WriteRateMax(), math.MaxInt32), n.now+storePollInterval
	}
	n.epaxos.SetWriteRateMax(n.now, uint64(n.storeWriteRate))
	n.storePacer.update(n.now, int(n.epaxos.WriteRateMax(n.now)))
}

// writeRateForTransfers returns this leader's part of what a user may write during a long transfer, or 0 without one.
// Nearly full disks count like a transfer: requests that add no data can still leave garbage.
func (n *Node) writeRateForTransfers() int {
	if !n.epaxos.AnySendsState(n.now) && n.quorumDiskLevel() == spaceAmple {
		return 0
	}
	leaders := 1
	for _, p := range n.peers.all {
		if p.Replica != n.config.ID && p.isVoter && !p.isBehind {
			leaders++
		}
	}
	return max(n.stateSender.config.BytesPerSecond/(leaders*transferRateDivisor), 1)
}

// lowestWriteRate returns the bytes per second that each restricted user may write through this leader, or 0 if there
// is no limit.
func (n *Node) lowestWriteRate() int {
	transfer, store := n.transferPacer.rate, n.storePacer.rate
	return cmp.Or(min(transfer, store), transfer, store)
}

// writeCounters holds the counters of the state from which chargeWrites computes what a command has written.
type writeCounters struct{ pendingCount, pendingBytes, grownBytes int }

func (n *Node) countWrites() writeCounters {
	return writeCounters{n.state.PendingCount(), n.state.PendingBytes(), n.state.GrownBytes()}
}

// chargeWrites charges the users of a command that this replica has led with what it has added to the next save. If the
// commands of other leaders counted too, a user's clients at one replica could starve those at another. For the same
// reason, a user's expiries have a debt of their own: the first voter leads nearly all of them.
func (n *Node) chargeWrites(c *epaxos.Command, before writeCounters) {
	if n.transferPacer.rate == 0 && n.storePacer.rate == 0 || n.config.Throttle == nil {
		return
	}
	after := n.countWrites()
	writeCount := after.pendingCount - before.pendingCount
	transferBytes := after.pendingBytes - before.pendingBytes + writeCount*keyTransferBytes
	tableBytes := after.grownBytes - before.grownBytes + writeCount*tableEntryBytes
	for i := range c.Requests {
		if r := &c.Requests[i]; n.config.Throttle.MayPause(r.Originator()) {
			n.transferPacer.charge(r.Account(), max(transferBytes/len(c.Requests), len(r.Payload)))
			n.storePacer.charge(r.Account(), tableBytes/len(c.Requests))
		}
	}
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
		found = found || took >= longTransferMin && now < o.sentAt+took && p.isMember() && !p.suspected
	}
	return found
}
