package sessions

import (
	"cmp"
	"container/heap"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
)

// If thousands of sessions expire at once, they must neither keep the replicas busy nor delay the end of other users'
// leases. So we limit the load of the expiries that we have proposed. A unit is one key to delete.
const (
	expiryLoadMax    = 1024 // for one expiryQueue
	expiryLoadMin    = 4    // a session counts as at least this much, and is small if it needs no more
	bytesPerLoadUnit = wire.LeaseBytesMax / wire.LeaseKeysMax
)

// The work of a scan, in units of State.Work.
const (
	scanBudget = 64 << 10 // users share it, see share.Budget
	lookupWork = 16       // for each session, even if it is cached
)

// ProposeExpiry proposes to end the sessions that have been silent for too long, the oldest of each user first.
// Replicas do this in the order of their rank, so that usually only one of them has to. It only visits the sessions
// whose end it is proposing, however many are overdue, except after a start or a change of the rank.
func (t *Tracker) ProposeExpiry(now time.Duration, rank int, budget share.Budget, propose ProposeFunc) error {
	if since := now - t.scannedAt; t.scannedAt > 0 && (since < scanIntervalMin || since < scanInterval && !t.expiryNear) {
		return nil
	}
	if started := t.scannedAt == 0; started || rank != t.rank {
		t.rank = rank
		//lint:ordered the heaps have a total order
		for _, timer := range t.open {
			if started {
				t.renew(now, timer)
			} else {
				t.schedule(timer)
			}
		}
	}
	t.scannedAt, t.expiryNear = now, false
	t.expiries = slices.DeleteFunc(t.expiries, func(u *userExpiryQueues) bool {
		return u.small.Len()+u.large.Len() == 0
	})
	anyEndsBefore := func(at time.Duration) bool {
		return slices.ContainsFunc(t.expiries, func(u *userExpiryQueues) bool { return u.endsBefore(at) })
	}
	obeysPauses := anyEndsBefore(now) && t.exemption.PausesApply(now, budget.Throttle)
	for _, u := range t.expiries {
		u.small.updateLoad(now)
		u.large.updateLoad(now)
		if obeysPauses && budget.Paused(u.user) { // only its small sessions end now (rule U15)
			u.large.load = expiryLoadMax
		}
	}
	if err := t.proposeInRounds(now, budget, propose); err != nil {
		return err
	}
	t.expiryNear = anyEndsBefore(now + 2*scanInterval)
	return nil
}

// proposeInRounds lets users take turns, until none has both an overdue session and room for it.
func (t *Tracker) proposeInRounds(now time.Duration, budget share.Budget, propose ProposeFunc) error {
	for round := t.expiries; len(round) > 0; {
		var nextRound []*userExpiryQueues
		for _, u := range round {
			timer := u.next(now)
			if timer == nil || !budget.Allows(u.user) {
				continue
			}
			before := t.state.Work()
			budget.Begin()
			if err := t.proposeEnd(now, timer, propose); err != nil {
				return err
			}
			budget.Spend(u.user, float64(lookupWork+t.state.Work()-before)/scanBudget) // propose reads the lease's keys
			nextRound = append(nextRound, u)
		}
		round = nextRound
	}
	return nil
}

// proposeEnd proposes to end a session, unless its actual load moves it to a queue without room.
func (t *Tracker) proposeEnd(now time.Duration, timer *sessionTimer, propose ProposeFunc) (err error) {
	if timer.expiryLoad, err = t.readExpiryLoad(timer.id); err != nil {
		return err
	}
	t.schedule(timer)
	switch q := timer.queue; {
	case q.load >= expiryLoadMax:
	case !propose(timer.user, timer.id, wire.SessionOp{Kind: wire.SessionExpire, Version: timer.version}):
		q.load = expiryLoadMax // other users may still have room
	default:
		q.load, q.proposed = q.load+timer.expiryLoad, append(q.proposed, timer)
		timer.proposedAt, timer.retryAt = now, now+max(timer.ttl/4*time.Duration(t.voterCount), expiryRetryDelay)
		t.schedule(timer)
	}
	return nil
}

// schedule must follow each change of the fields that determine endsAt and the queue of a timer.
func (t *Tracker) schedule(timer *sessionTimer) {
	if timer.owner == nil {
		at, found := slices.BinarySearchFunc(t.expiries, timer.user, func(u *userExpiryQueues, user string) int {
			return cmp.Compare(u.user, user)
		})
		if !found {
			t.expiries = slices.Insert(t.expiries, at, &userExpiryQueues{user: timer.user})
		}
		timer.owner = t.expiries[at]
	}
	timer.endsAt = max(timer.retryAt, timer.activeAt+timer.ttl+time.Duration(t.rank)*min(timer.ttl/4, takeoverDelayMax))
	q := &timer.owner.large
	if timer.expiryLoad == expiryLoadMin {
		q = &timer.owner.small
	}
	if q == timer.queue {
		heap.Fix(q, timer.position)
		return
	}
	timer.unschedule()
	heap.Push(q, timer)
}

// readExpiryLoad returns the current load of ending a session.
func (t *Tracker) readExpiryLoad(id epaxos.SessionID) (int, error) {
	session, _, err := t.state.Session(id)
	records, packs := 0, 0
	if err == nil && t.open[id].recordedBytes > 0 { // counting them takes two scans of the store
		records, packs, err = t.state.RecordsDeletedBy(id, &wire.SessionOp{Kind: wire.SessionExpire})
	}
	return loadOfEnding(&session, records+packs), err
}

// loadOfEnding returns the number of keys, records and packs that the end of a session deletes. Long keys count more.
func loadOfEnding(session *wire.Session, recordsAndPacks int) int {
	return max(expiryLoadMin, recordsAndPacks+int(max(session.KeyCount, session.KeyBytes/bytesPerLoadUnit)))
}
