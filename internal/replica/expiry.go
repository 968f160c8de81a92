package replica

import (
	"cmp"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/ttl"
)

// Only a command deletes a key whose TTL has ended, so that all replicas agree on when it is gone. Until then, nobody
// must use it: a login code must not stay valid just because its delete is behind a backlog. So a request for such a
// key waits here, and the delete is proposed at once. Writes also wait here while the replica does not know the time
// yet (rules E4 and E8 of docs/internals/protocol).

// expiryWait is the state of a request that must not see overdue keys.
type expiryWait struct {
	arrivedAt      time.Duration
	isWaiting      bool   // the result of the last check
	timersProgress uint64 // ttl.Timers.Progress at that time
	hasQueried     bool   // whether it has already asked for a new reading of the voters' clocks
}

// tickExpiry reads the clocks of the other voters, and proposes to delete the keys whose time is up.
func (n *Node) tickExpiry() error {
	if query, due := n.clock.Tick(n.now, n.membership.Voters); due {
		for _, id := range n.membership.Voters {
			n.send(id, query)
		}
	}
	upToDateAt := n.upToDateAt()
	n.hasCaughtUpSinceStart = n.hasCaughtUpSinceStart || upToDateAt > 0
	n.timers.NoteUpToDate(upToDateAt)
	return n.timers.Tick(n.now, n.peers.LiveVotersBeforeSelf(), n.proposeControl)
}

// stillAwaitsExpiry reports whether the last check has made a request wait, and another one would have the same result.
func (n *Node) stillAwaitsExpiry(w *expiryWait) bool {
	return w.isWaiting && w.timersProgress == n.timers.Progress()
}

// awaitsExpiry reports whether a request must wait for keys that were overdue when it arrived, and has them deleted.
func (n *Node) awaitsExpiry(f epaxos.Footprint, w *expiryWait) bool {
	if n.stillAwaitsExpiry(w) {
		return true
	}
	waits, err := n.timers.BatchOverdueKeys(n.now, w.arrivedAt, f)
	w.isWaiting = waits
	w.timersProgress = n.timers.Progress()
	n.fatalErr = cmp.Or(n.fatalErr, err)
	return waits
}

// mustWaitForExpiry reports whether a command must not be proposed yet.
func (n *Node) mustWaitForExpiry(r *waitingRequest) bool {
	if !r.isForMachine() {
		return false
	}
	if w := &r.expiry; n.awaitsTime(r) {
		w.isWaiting, w.timersProgress = true, n.timers.Progress() // check again after the next tick or clock reading
		return true
	}
	return n.awaitsExpiry(r.Footprint, &r.expiry)
}

// awaitsTime reports whether a command must wait for the agreed time. Each write waits until the clocks of a majority
// have been read, and a little if the time is in doubt, because an undo selects changes by their times (rule H13). One
// that stores the time also waits a little if the clocks disagree right after a start.
func (n *Node) awaitsTime(r *waitingRequest) bool {
	w := &r.expiry
	_, inDoubt := n.clock.TTLStart(n.now, w.arrivedAt, r.clientSentAt())
	needsReadings := n.clock.AwaitsReadings(n.now) || inDoubt && n.now-w.arrivedAt < ttl.ClockTolerance
	if !needsReadings || r.Footprint.ReadsOnly() {
		return !n.timers.ClocksSettled(n.now) && r.needsTime()
	}
	if !w.hasQueried {
		w.hasQueried = true
		n.clock.QuerySoon()
	}
	return true
}

// needsTime reports whether a request stores the agreed time. Without it, a restart could not continue a TTL, and an
// idempotency key would be refused (rule O12).
func (r *Request) needsTime() bool {
	return r.SetsTTL || r.StoresTime || state.IsKeyed(r.replicatedPart())
}

// proposeAfterExpiry proposes the commands that need not wait any more, within the budget of a turn.
func (n *Node) proposeAfterExpiry(budget turnBudget, answers []Answer) []Answer {
	w := &n.waiting
	left, firstUnchecked := w.forExpiry[:0], -1
	for _, r := range w.forExpiry {
		switch {
		case !w.has(r):
		case n.stillAwaitsExpiry(&r.expiry):
			left = append(left, r)
		case budget.exhausted():
			if firstUnchecked < 0 {
				firstUnchecked = len(left)
			}
			n.workLeft, left = true, append(left, r)
		case n.mustWaitForExpiry(r):
			left = append(left, r)
			n.charge(r.User, budget.subtractElapsed())
		default:
			w.remove(r.Proposal)
			if err := n.proposeNow(r); err != nil {
				answers = n.refuse(&r.Request, err, answers)
			}
			n.charge(r.User, budget.subtractElapsed())
		}
	}
	clear(w.forExpiry[len(left):])
	w.forExpiry = left
	if firstUnchecked > 0 { // the next turn begins with those that this one has not checked
		rotate(left, firstUnchecked)
	}
	return answers
}
