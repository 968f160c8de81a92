package sessions

import (
	"container/heap"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// Ends the sessions and leases whose clients have been silent for longer than their TTL. Each voter measures this with
// its own clock, but only a command ends a session, so that all replicas agree. The first live voter proposes it. The
// others wait a little longer, and only do so if that voter has failed to.

// If thousands of sessions expire at once, they must not keep the replicas busy. So we limit the load of the expiries
// that we have proposed. A unit is one key to delete.
const (
	expiryLoadMax    = 1024 // for one expiryQueue
	expiryLoadMin    = 4    // a session counts as at least this much, and is small if it needs no more
	bytesPerLoadUnit = wire.LeaseBytesMax / wire.LeaseKeysMax
)

// The work of a scan, in units of State.Work.
const (
	scanWorkMax = 2 * state.TurnWork
	lookupWork  = 16 // for each session, even if it is cached
)

// ProposeExpiry proposes to end the sessions that have been silent for too long, the oldest first.
// rank is the number of live voters before this one. Each delays it a little, so usually only the first has to do it.
// It only visits the sessions whose end it is proposing, however many are overdue, except after a start or a change of
// the rank.
func (t *Tracker) ProposeExpiry(now time.Duration, rank int, propose ProposeFunc) error {
	interval := scanInterval
	if t.isExpiryNear {
		interval = scanIntervalMin
	}
	if t.scannedAt > 0 && now-t.scannedAt < interval {
		return nil
	}
	if started := t.scannedAt == 0; started || rank != t.ownRank {
		t.ownRank = rank
		//lint:ordered the heaps have a total order
		for _, timer := range t.openSessions {
			if started {
				t.renew(now, timer)
			} else {
				t.schedule(timer)
			}
		}
	}
	t.scannedAt = now
	t.smallQueue.updateLoad(now)
	t.largeQueue.updateLoad(now)
	for workLimit := t.state.Work() + scanWorkMax; t.state.Work() < workLimit; workLimit -= lookupWork {
		timer := t.nextOverdue(now)
		if timer == nil {
			break
		}
		if err := t.proposeEnd(now, timer, propose); err != nil {
			return err
		}
	}
	t.isExpiryNear = t.smallQueue.endsBefore(now+2*scanInterval) || t.largeQueue.endsBefore(now+2*scanInterval)
	return nil
}

// nextOverdue returns the oldest overdue session whose queue has room, or nil.
func (t *Tracker) nextOverdue(now time.Duration) (oldest *sessionTimer) {
	for _, q := range [...]*expiryQueue{&t.smallQueue, &t.largeQueue} {
		canEndOne := q.loadInFlight < expiryLoadMax && q.endsBefore(now)
		if canEndOne && (oldest == nil || q.timers[0].precedes(oldest)) {
			oldest = q.timers[0]
		}
	}
	return oldest
}

// proposeEnd proposes to end a session, unless its actual load moves it to a queue without room.
func (t *Tracker) proposeEnd(now time.Duration, timer *sessionTimer, propose ProposeFunc) (err error) {
	if timer.expiryLoad, err = t.readExpiryLoad(timer.id); err != nil {
		return err
	}
	t.schedule(timer)
	switch q := timer.queue; {
	case q.loadInFlight >= expiryLoadMax:
	case !propose(timer.id, wire.SessionOp{Kind: wire.SessionExpire, Version: timer.version}):
		q.loadInFlight = expiryLoadMax // the replica is overloaded: propose no more until the next scan
	default:
		q.loadInFlight, q.proposed = q.loadInFlight+timer.expiryLoad, append(q.proposed, timer)
		timer.proposedAt, timer.retryAt = now, now+max(timer.ttl/4*time.Duration(t.voterCount), expiryRetryDelay)
		t.schedule(timer)
	}
	return nil
}

// schedule must follow each change of the fields that determine endsAt and the queue of a timer.
func (t *Tracker) schedule(timer *sessionTimer) {
	timer.endsAt = max(timer.retryAt, timer.activeAt+timer.ttl+time.Duration(t.ownRank)*min(timer.ttl/4, takeoverDelayMax))
	q := &t.largeQueue
	if timer.expiryLoad == expiryLoadMin {
		q = &t.smallQueue
	}
	if q == timer.queue {
		heap.Fix(q, timer.queueIndex)
		return
	}
	timer.unschedule()
	heap.Push(q, timer)
}

// readExpiryLoad returns the current load of ending a session.
func (t *Tracker) readExpiryLoad(id epaxos.SessionID) (int, error) {
	session, _, err := t.state.Session(id)
	records, packs := 0, 0
	if err == nil && t.openSessions[id].recordedBytes > 0 { // counting them takes two scans of the store
		records, packs, err = t.state.RecordsDeletedBy(id, &wire.SessionOp{Kind: wire.SessionExpire})
	}
	return loadOfEnding(&session, records+packs), err
}

// loadOfEnding returns the number of keys, records and packs that the end of a session deletes. Long keys count more.
func loadOfEnding(session *wire.Session, recordsAndPacks int) int {
	return max(expiryLoadMin, recordsAndPacks+int(max(session.KeyCount, session.KeyBytes/bytesPerLoadUnit)))
}
