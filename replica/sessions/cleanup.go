package sessions

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
)

// The list of a lease keeps the keys that were deleted or put again without it (rule T2). An inspection removes them. A
// few cheap puts can cause one that reads hundreds of keys on every replica, so the clean-ups of each user are paced.
const (
	// A list is cleaned up if it is half full, and contains at least detachedKeysMin keys that are no longer attached.
	// Long keys count as several (bytesPerLoadUnit). In a full list, one detached key is enough.
	cleanUpKeysMin  = wire.LeaseKeysMax / 2
	detachedKeysMin = wire.LeaseKeysMax / 16

	cleanUpScansMax = 4    // lists that fit into the budget of a turn, if they are cached
	endedChecksMax  = 1024 // leases that may stay in the queue after their end

	// These limit the inspections for one user that we have proposed and not executed.
	inspectionsMax         = 2
	unpausedInspectionsMax = 16 // for a user who cannot be paused (rule U14)
)

// cleanUps contains the clean-ups that this replica has yet to begin or to finish.
type cleanUps struct {
	queue      share.Queue[leaseToCheck]
	endedCount int                            // at least the number of leases in queue that have ended
	pending    map[string][]pendingInspection // by user
}

// leaseToCheck is a lease whose list may need a clean-up.
type leaseToCheck struct {
	user string
	id   epaxos.SessionID
}

// pendingInspection is a clean-up that this replica has proposed and not executed.
type pendingInspection struct {
	id     epaxos.SessionID
	lostAt time.Duration // when we stop waiting for it
}

// dropPending forgets the matching inspections of a user, and returns how many are left.
func (c *cleanUps) dropPending(user string, matches func(pendingInspection) bool) int {
	left := slices.DeleteFunc(c.pending[user], matches)
	if len(left) == 0 {
		delete(c.pending, user)
	} else {
		c.pending[user] = left
	}
	return len(left)
}

// noteExecuted records that an operation on a session, which we have proposed on behalf of its user, is executed.
func (c *cleanUps) noteExecuted(user string, id epaxos.SessionID) {
	c.dropPending(user, func(i pendingInspection) bool { return i.id == id })
}

// dropEndedChecks is called at the end of a session. It keeps ended leases from piling up behind one that must wait.
func (t *Tracker) dropEndedChecks(ended *sessionTimer) {
	if ended.newlyAttachedCount < detachedKeysMin {
		return
	}
	if t.cleanUps.endedCount++; t.cleanUps.endedCount > endedChecksMax {
		t.cleanUps.queue.DeleteFunc(func(l leaseToCheck) bool { return t.open[l.id] == nil })
		t.cleanUps.endedCount = 0
	}
}

// countAttached estimates the keys that a command of this replica attaches to leases. It divides them evenly.
func (t *Tracker) countAttached(footprint epaxos.Footprint) {
	var leases []epaxos.SessionID
	keys := 0
	for i := range footprint {
		switch a := &footprint[i]; {
		case a.Mode != epaxos.Write:
		case a.Space != epaxos.SpaceSession:
			keys += max(1, len(a.Key)/bytesPerLoadUnit)
		default:
			if id, _ := epaxos.ParseSessionKey(a.Key); t.open[id] != nil { // zero for the record of a request
				leases = append(leases, id)
			}
		}
	}
	for _, id := range leases {
		timer := t.open[id]
		queued := timer.newlyAttachedCount >= detachedKeysMin
		if timer.newlyAttachedCount += max(1, keys/len(leases)); !queued && timer.newlyAttachedCount >= detachedKeysMin {
			t.cleanUps.queue.Push(timer.user, leaseToCheck{timer.user, id})
		}
	}
}

// CleanUpLeases proposes to inspect the leases whose lists contain many detached keys. Otherwise, a lease would become
// full if its keys are created and deleted all the time. Users take turns. The leases that do not fit into the budget,
// or whose user is paused or has enough inspections pending, are left for later calls.
func (t *Tracker) CleanUpLeases(now time.Duration, budget share.Budget, propose ProposeFunc) error {
	c := &t.cleanUps
	isLost := func(i pendingInspection) bool { return i.lostAt <= now }
	mayBegin := func(l leaseToCheck) bool {
		limit := inspectionsMax
		if budget.Throttle != nil && !budget.Throttle.MayPause(l.user) {
			limit = unpausedInspectionsMax
		}
		return budget.Allows(l.user) && !budget.Paused(l.user) && c.dropPending(l.user, isLost) < limit
	}
	for {
		l, ok := c.queue.Pop(mayBegin)
		if !ok {
			return nil
		}
		budget.Begin()
		cost, err := t.cleanUpLease(now, l, propose)
		if err != nil {
			return err
		}
		budget.Spend(l.user, cost)
	}
}

// cleanUpLease proposes to inspect a lease if that is worth it. The cost is a fraction of the budget of a turn.
func (t *Tracker) cleanUpLease(now time.Duration, l leaseToCheck, propose ProposeFunc) (cost float64, err error) {
	const lookupCost, scanCost = float64(lookupWork) / scanBudget, 1. / cleanUpScansMax
	timer, pending := t.open[l.id], t.cleanUps.pending[l.user]
	if timer == nil {
		return lookupCost, nil
	}
	if slices.ContainsFunc(pending, func(i pendingInspection) bool { return i.id == l.id }) {
		timer.newlyAttachedCount = detachedKeysMin - 1 // the next put tries again
		return lookupCost, nil
	}
	timer.newlyAttachedCount = 0
	session, _, err := t.state.Session(l.id)
	if err != nil || session.KeyCount < cleanUpKeysMin && session.KeyBytes < wire.LeaseBytesMax/2 {
		return lookupCost, err
	}
	count, keyBytes, err := t.state.CountDetached(t.machine, l.id)
	isFull := session.KeyCount >= wire.LeaseKeysMax || session.KeyBytes+wire.KeyMax > wire.LeaseBytesMax
	if err != nil || count == 0 || !isFull && max(count, keyBytes/bytesPerLoadUnit) < detachedKeysMin {
		return scanCost, err
	}
	wait := expiryRetryDelay
	if !propose(l.user, l.id, wire.SessionOp{Kind: wire.SessionInspect}) {
		wait, timer.newlyAttachedCount = scanIntervalMin, detachedKeysMin-1 // the first put after that tries again
	}
	t.cleanUps.pending[l.user] = append(pending, pendingInspection{l.id, now + wait})
	return scanCost, nil
}
