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
	cleanUpKeysMin  = wire.LeaseKeysMax / 2
	detachedKeysMin = wire.LeaseKeysMax / 16

	cleanUpScansMax = 4    // lists that fit into the budget of a turn, if they are cached
	inspectionsMax  = 2    // inspections for one user that we have proposed and not executed
	endedChecksMax  = 1024 // leases that may stay in the queue after their end
)

// cleanUps contains the clean-ups that this replica has yet to begin or to finish.
type cleanUps struct {
	queue      share.Queue[leaseToCheck]
	endedCount int                     // at least the number of leases in queue that have ended
	pending    map[string][]inspection // by user
}

type leaseToCheck struct {
	user string
	id   epaxos.SessionID
}

// inspection is a clean-up that this replica has proposed.
type inspection struct {
	id     epaxos.SessionID
	lostAt time.Duration // when we stop waiting for it
}

// dropPending forgets the matching inspections of a user, and returns how many are left.
func (c *cleanUps) dropPending(user string, matches func(inspection) bool) int {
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
	c.dropPending(user, func(i inspection) bool { return i.id == id })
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
			keys++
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
	isLost := func(i inspection) bool { return i.lostAt <= now }
	mayBegin := func(l leaseToCheck) bool {
		return budget.Allows(l.user) && !budget.Paused(l.user) && c.dropPending(l.user, isLost) < inspectionsMax
	}
	for {
		l, ok := c.queue.Pop(mayBegin)
		if !ok {
			return nil
		}
		timer := t.open[l.id]
		if timer == nil {
			continue
		}
		budget.Begin()
		detached, scanned, err := t.countDetached(l.id)
		if err != nil {
			return err
		}
		if timer.newlyAttachedCount = 0; detached >= detachedKeysMin {
			// A refused inspection counts like a lost one, which delays the next attempt.
			c.pending[l.user] = append(c.pending[l.user], inspection{l.id, now + expiryRetryDelay})
			if !propose(l.user, l.id, wire.SessionOp{Kind: wire.SessionInspect}) {
				timer.newlyAttachedCount = detachedKeysMin
				c.queue.Push(l.user, l)
			}
		}
		if scanned {
			budget.Spend(l.user, 1./cleanUpScansMax)
		} else {
			budget.Spend(l.user, float64(lookupWork)/scanBudget)
		}
	}
}

// countDetached returns the number of detached keys of a lease. It does not scan a list that is less than half full.
func (t *Tracker) countDetached(id epaxos.SessionID) (detached int, scanned bool, err error) {
	session, _, err := t.state.Session(id)
	if err != nil || session.KeyCount < cleanUpKeysMin && session.KeyBytes < wire.LeaseBytesMax/2 {
		return 0, false, err
	}
	detached, err = t.state.CountDetached(t.machine, id)
	return detached, true, err
}
