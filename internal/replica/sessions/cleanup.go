package sessions

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// A lease has a list of the keys that were put with it. A key stays in this list when it is deleted, or put again
// without the lease, so a lease whose keys come and go would become full (rule T2). This file notices that, and
// proposes an inspection of the lease, which removes such keys. A few cheap puts can cause one that reads hundreds of
// keys on every replica, so these clean-ups are paced.

const (
	// A list is cleaned up if it is half full, and contains at least detachedKeysMin keys that are no longer attached.
	// Long keys count as several (bytesPerLoadUnit). In a full list, one detached key is enough.
	cleanUpKeysMin  = wire.LeaseKeysMax / 2
	detachedKeysMin = wire.LeaseKeysMax / 16

	cleanUpScansMax = 4  // lists that fit into a turn, if they are cached
	inspectionsMax  = 16 // that we have proposed and not executed
)

// cleanUps contains the clean-ups that this replica has yet to begin or to finish.
type cleanUps struct {
	queue   []epaxos.SessionID // leases whose lists may need one, oldest first
	pending []pendingInspection
}

// pendingInspection is a clean-up that this replica has proposed and not executed.
type pendingInspection struct {
	id       epaxos.SessionID
	deadline time.Duration // when we stop waiting for it
}

// noteExecuted records that an operation on a session, which this replica has proposed itself, is executed.
func (c *cleanUps) noteExecuted(id epaxos.SessionID) {
	c.pending = slices.DeleteFunc(c.pending, func(i pendingInspection) bool { return i.id == id })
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
			if id, _ := epaxos.ParseSessionKey(a.Key); t.openSessions[id] != nil { // zero for the record of a request
				leases = append(leases, id)
			}
		}
	}
	for _, id := range leases {
		timer := t.openSessions[id]
		queued := timer.newlyAttachedCount >= detachedKeysMin
		timer.newlyAttachedCount += max(1, keys/len(leases))
		if !queued && timer.newlyAttachedCount >= detachedKeysMin {
			t.cleanUps.queue = append(t.cleanUps.queue, id)
		}
	}
}

// CleanUpLeases proposes to inspect the leases whose lists contain many detached keys. Otherwise, a lease would become
// full if its keys are created and deleted all the time. What does not fit into a turn is left for later calls.
func (t *Tracker) CleanUpLeases(now time.Duration, propose ProposeFunc) error {
	c := &t.cleanUps
	c.pending = slices.DeleteFunc(c.pending, func(i pendingInspection) bool { return i.deadline <= now })
	for spent := 0; len(c.queue) > 0 && len(c.pending) < inspectionsMax && spent < scanWorkMax; {
		work, err := t.cleanUpLease(now, c.queue[0], propose)
		if err != nil {
			return err
		}
		c.queue, spent = c.queue[1:], spent+work
	}
	return nil
}

// cleanUpLease proposes to inspect a lease if that is worth it, and estimates the work for finding this out.
func (t *Tracker) cleanUpLease(now time.Duration, id epaxos.SessionID, propose ProposeFunc) (work int, err error) {
	const scanWork = scanWorkMax / cleanUpScansMax
	timer, pending := t.openSessions[id], t.cleanUps.pending
	if timer == nil {
		return lookupWork, nil
	}
	if slices.ContainsFunc(pending, func(i pendingInspection) bool { return i.id == id }) {
		timer.newlyAttachedCount = detachedKeysMin - 1 // the next put tries again
		return lookupWork, nil
	}
	timer.newlyAttachedCount = 0
	session, _, err := t.state.Session(id)
	if err != nil || session.KeyCount < cleanUpKeysMin && session.KeyBytes < wire.LeaseBytesMax/2 {
		return lookupWork, err
	}
	count, keyBytes, err := t.state.CountDetached(t.machine, id)
	isFull := session.KeyCount >= wire.LeaseKeysMax || session.KeyBytes+wire.KeyBytesMax > wire.LeaseBytesMax
	hasManyDetached := max(count, keyBytes/bytesPerLoadUnit) >= detachedKeysMin
	isWorthIt := count != 0 && (isFull || hasManyDetached)
	if err != nil || !isWorthIt {
		return scanWork, err
	}
	wait := expiryRetryDelay
	if !propose(id, wire.SessionOp{Kind: wire.SessionInspect}) {
		wait, timer.newlyAttachedCount = scanIntervalMin, detachedKeysMin-1 // the first put after that tries again
	}
	t.cleanUps.pending = append(pending, pendingInspection{id, now + wait})
	return scanWork, nil
}
