package sessions

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// Each lease has a list of its keys, which takes space besides the keys themselves, and also keeps deleted ones. A user
// could thus fill the disk without reaching the quota. So we count the lists of each user, and limit them separately.

// ListsExceedQuota reports whether a request can add to the lists of a user's leases, although they are too large (rule
// U9). Lists also keep deleted keys (rule T2), so they may exceed the quota by the limit for recorded results.
func (t *Tracker) ListsExceedQuota(u *wire.User, f epaxos.Footprint) bool {
	areTooLarge := u.Quota > 0 && uint64(max(t.listBytes[u.Name]-t.recordBytesMaxOf(u), 0)) >= u.Quota
	return areTooLarge && slices.ContainsFunc(f, func(a epaxos.Access) bool { return !writtenSession(&a).IsZero() })
}

// writtenSession returns the session or lease that an access writes, or zero. This replica need not know it yet.
func writtenSession(a *epaxos.Access) (id epaxos.SessionID) {
	if a.Space == epaxos.SpaceSession && a.Mode == epaxos.Write {
		id, _ = epaxos.ParseSessionKey(a.Key) // zero for the record of a request
	}
	return id
}

// measureLists updates the sizes of the lists to which an executed command may have added keys.
func (t *Tracker) measureLists(f epaxos.Footprint) error {
	for i := range f {
		id := writtenSession(&f[i])
		if id.IsZero() {
			continue
		}
		if timer := t.openSessions[id]; timer != nil && timer.isLease {
			lease, _, err := t.state.Session(id)
			if err != nil {
				return err
			}
			t.setListBytes(timer, &lease)
		}
	}
	return nil
}

// setListBytes counts the list of a lease for its user. The lease is zero if it has ended.
func (t *Tracker) setListBytes(timer *sessionTimer, lease *wire.Session) {
	bytes := int(lease.KeyBytes + lease.KeyCount*state.KeyOverhead)
	t.listBytes[timer.user] += bytes - timer.listBytes
	if t.listBytes[timer.user] == 0 {
		delete(t.listBytes, timer.user)
	}
	timer.listBytes = bytes
}
