package ttl

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// A key stays in the state until a command deletes it, which can be a while after its TTL has ended. A request must not
// see it in that time. This file finds such overdue keys among those of a request, and has them deleted first.

// BatchOverdueKeys reports whether a request must wait, because one of its keys was overdue when it arrived, or may
// have been (rule E8). It adds these keys to batches, as far as there is room, and the caller must then call
// ProposeBatches. An error is final.
func (ts *Timers) BatchOverdueKeys(now, arrivedAt time.Duration, f epaxos.Footprint) (waits bool, err error) {
	ts.noteAgreement(now)
	settled := ts.ClocksSettled(now)
	noneIsOverdue := ts.root == nil || settled && ts.root.earliestEnd(allTimers) > arrivedAt
	if ts.isLoaded && noneIsOverdue {
		return false, nil
	}
	for i := range f {
		from, end, ok := keysOf(&f[i])
		if !ok {
			continue
		}
		if loaded, err := ts.ensureLoaded(now, from, end); err != nil || !loaded {
			return true, err
		}
		if !settled && ts.root.findDue(allTimers, from, end, never) != nil {
			return true, nil // its TTL may turn out to have ended
		}
		purpose := forRange
		if f[i : i+1].IsSingleKey() {
			purpose = forKey
		}
		for t := ts.root.findDue(allTimers, from, end, arrivedAt); t != nil; {
			waits = true
			if !t.batched && !ts.addToBatch(purpose, t) {
				return true, nil
			}
			t = ts.root.findDue(unbatchedTimers, from, end, arrivedAt)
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
