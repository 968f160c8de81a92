package replica

import (
	"math"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// A store whose compactions fall too far behind blocks all writes, and with them the event loop. So its heavy writers
// must slow down before that (rule U21 in docs/protocol.md).

const (
	// tableEntryBytes is what a write adds to the tables of the store besides its size.
	tableEntryBytes = 96
	// writeCostMax limits what a write counts. Compactions do not move large values.
	writeCostMax = 6 << 10
	// storePacingLinger is how long a limit outlasts its reports. A new epoch begins without any.
	storePacingLinger = time.Second
)

// storePacer limits the rate at which each user writes through this leader while the store of a voter
// asks for it.
type storePacer struct {
	rate       int // in bytes per second; 0 means no limit
	updatedAt  time.Duration
	reportedAt time.Duration
	debtBytes  map[string]int // by user: what the rate has not covered yet
}

// update reduces the debts by what the previous rate has covered, and sets the next one.
func (p *storePacer) update(now time.Duration, rate int) {
	if rate > 0 {
		p.reportedAt = now
	} else if now < p.reportedAt+storePacingLinger {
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

func (p *storePacer) bytesIn(d time.Duration) int { return int(float64(p.rate) * d.Seconds()) }

// appendHeld appends the users who have exceeded the rate, in any order.
func (p *storePacer) appendHeld(users []string) []string {
	//lint:ordered the core only searches the result
	for user, debt := range p.debtBytes {
		if debt > p.bytesIn(writeBurst) {
			users = append(users, user)
		}
	}
	return users
}

// trackStores tells the other voters of the limit of our store, and applies the lowest one of all.
func (n *Node) trackStores() {
	n.epaxos.SetWriteRateMax(n.now, uint64(min(n.config.Store.WriteRateMax(), math.MaxInt32)))
	n.storePacer.update(n.now, int(n.epaxos.WriteRateMax(n.now)))
}

// paceForStore charges the users of a command that this replica has led with what it has added to the next save.
func (n *Node) paceForStore(c *epaxos.Command, writeCount, writtenBytes int) {
	p := &n.storePacer
	if p.rate == 0 || n.config.Throttle == nil {
		return
	}
	if p.debtBytes == nil {
		p.debtBytes = map[string]int{}
	}
	keyCount := max(writeCount, len(c.Footprint)) // a key that was already unsaved adds no write, but can add bytes
	cost := min(max(writtenBytes+writeCount*tableEntryBytes, 0), keyCount*writeCostMax)
	for i := range c.Requests {
		if user := c.Requests[i].User; n.config.Throttle.MayPause(user) {
			p.debtBytes[user] += cost / len(c.Requests)
		}
	}
}
