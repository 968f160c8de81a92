package sessions

import (
	"cmp"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
)

// If thousands of sessions expire at once, they must neither keep the replicas busy nor delay the end of other users'
// leases. So we limit the load of the expiries that we have proposed. A unit is one key to delete.
const (
	expiryLoadMax    = 1024 // for one expiryLimitKey
	expiryLoadMin    = 4    // a session counts as at least this much, and is small if it needs no more
	bytesPerLoadUnit = wire.LeaseBytesMax / wire.LeaseKeysMax
)

// The work of a scan, in units of State.Work.
const (
	scanBudget = 64 << 10 // users share it, see share.Budget
	lookupWork = 16       // for each session, even if it is cached
)

// expiryLimitKey identifies the sessions that share a limit. The small ones of a user have their own, so that a lock
// does not wait for large leases.
type expiryLimitKey struct {
	user  string
	small bool
}

func (t *sessionTimer) limitKey() expiryLimitKey {
	return expiryLimitKey{t.user, t.expiryLoad == expiryLoadMin}
}

// ProposeExpiry proposes to end the sessions that have been silent for too long, the oldest first. Replicas do this in
// the order of their rank, so that usually only one of them has to. throttle may be nil.
func (t *Tracker) ProposeExpiry(now time.Duration, rank int, throttle share.Throttle, propose ProposeFunc) (err error) {
	if since := now - t.scannedAt; t.scannedAt > 0 && (since < scanIntervalMin || since < scanInterval && !t.expiryNear) {
		return nil
	}
	silent, inFlight := t.scan(now, rank)
	var budget share.Budget
	obeysPauses := len(silent) > 0 && t.exemption.PausesApply(now, throttle)
	for _, id := range silent {
		timer := t.open[id]
		if obeysPauses && throttle.Paused(timer.user) { // only its small sessions end now (rule U15)
			inFlight[expiryLimitKey{user: timer.user}] = expiryLoadMax
		}
		if inFlight[timer.limitKey()] >= expiryLoadMax || !budget.Allows(timer.user) {
			t.expiryNear = true
			continue
		}
		before := t.state.Work()
		if timer.expiryLoad, err = t.readExpiryLoad(id); err != nil {
			return err
		}
		fits := inFlight[timer.limitKey()] < expiryLoadMax
		if fits && !propose(timer.user, id, wire.SessionOp{Kind: wire.SessionExpire, Version: timer.version}) {
			inFlight[timer.limitKey()], fits = expiryLoadMax, false // other users may still have room
		}
		budget.Spend(timer.user, float64(lookupWork+t.state.Work()-before)/scanBudget) // propose reads the lease's keys
		if !fits {
			t.expiryNear = true
			continue
		}
		inFlight[timer.limitKey()] += timer.expiryLoad
		timer.proposedAt, timer.retryAt = now, now+max(timer.ttl/4*time.Duration(t.voterCount), expiryRetryDelay)
	}
	return nil
}

// scan returns the sessions whose end this replica is to propose, and the load of those for which it has done so.
func (t *Tracker) scan(now time.Duration, rank int) (silent []epaxos.SessionID, inFlight map[expiryLimitKey]int) {
	if t.scannedAt == 0 {
		//lint:ordered each entry is handled independently
		for _, timer := range t.open {
			t.renew(now, timer)
		}
	}
	t.scannedAt, t.expiryNear = now, false
	type deadline struct {
		id epaxos.SessionID
		at time.Duration
	}
	var passed []deadline
	inFlight = map[expiryLimitKey]int{}
	//lint:ordered the results are sorted below
	for id, timer := range t.open {
		if timer.retryAt > now && now-timer.proposedAt < expiryRetryDelay { // an older proposal may be lost
			inFlight[timer.limitKey()] += timer.expiryLoad
		}
		ends := max(timer.retryAt, timer.activeAt+timer.ttl+time.Duration(rank)*min(timer.ttl/4, takeoverDelayMax))
		if now > ends {
			passed = append(passed, deadline{id, ends})
		} else if ends-now < 2*scanInterval {
			t.expiryNear = true
		}
	}
	slices.SortFunc(passed, func(a, b deadline) int { return cmp.Or(cmp.Compare(a.at, b.at), a.id.Compare(b.id)) })
	for _, d := range passed {
		silent = append(silent, d.id)
	}
	return silent, inFlight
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
