package ttl

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Request describes a request that must not see overdue keys (rule E8).
type Request struct {
	User      string
	Footprint epaxos.Footprint
	ArrivedAt time.Duration // keys that expire later do not delay the request
}

// ExpireOverdue reports whether a request must wait, because one of its keys is overdue or may be. It adds these keys
// to batches, as far as the user has room, and the caller must then call ProposeBatches. An error is final.
func (ts *Timers) ExpireOverdue(now time.Duration, r Request) (waits bool, err error) {
	ts.noteAgreement(now)
	settled := ts.Settled(now)
	if ts.loaded() && (ts.root == nil || settled && ts.root.earliestEnd(allTimers) > r.ArrivedAt) {
		return false, nil
	}
	for i := range r.Footprint {
		from, end, ok := keysOf(&r.Footprint[i])
		if !ok {
			continue
		}
		if loaded, err := ts.ensureLoaded(now, from, end); err != nil || !loaded {
			return true, err
		}
		if !settled && ts.root.findDue(allTimers, from, end, never) != nil {
			return true, nil // its TTL may turn out to have ended
		}
		owner := batchOwner{user: r.User, forRange: !r.Footprint[i : i+1].IsSingleKey()}
		for t := ts.root.findDue(allTimers, from, end, r.ArrivedAt); t != nil; {
			if waits = true; !t.batched && !ts.addToBatch(owner, userBatchesMax, t) {
				return true, nil
			}
			t = ts.root.findDue(unbatchedTimers, from, end, r.ArrivedAt)
		}
	}
	return waits, nil
}

// keysOf returns the keys of the state machine that an access contains, as a range. ok is false if there are none.
func keysOf(a *epaxos.Access) (from, end string, ok bool) {
	switch {
	case a.Space != epaxos.SpaceState:
		return "", "", false
	case a.Mode == epaxos.Everything:
		return "", "", true
	case a.Range:
		return a.Key, a.End, true
	default:
		return a.Key, a.Key + "\x00", true
	}
}

// Progress returns a number that changes whenever a request that waits may get further.
func (ts *Timers) Progress() uint64 { return ts.progress }
