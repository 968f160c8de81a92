package sessions

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// A purge erases the traces of some keys, also from recorded results and from the lists of leases. The Tracker counts
// both for each user, so a purge passes through it.

// ExecutePurge is state.State.Purge. The results and the keys of lists that it removes no longer count for their users.
func (t *Tracker) ExecutePurge(instance epaxos.InstanceID, purge *wire.Purge) (next []byte, err error) {
	var leases epaxos.Footprint
	next, err = t.state.Purge(t.machine, instance, purge, func(key string, bytes int) {
		if user, _, isKeyed := state.KeyedRecordOwner(key, 0); isKeyed {
			t.addKeyedBytes(user, -bytes)
			return
		}
		session := key[:len(epaxos.SessionID{})]
		id, _ := epaxos.ParseSessionKey(session)
		t.addRecordedBytes(t.openSessions[id], -bytes)
		leases = append(leases, epaxos.Access{Mode: epaxos.Write, Space: epaxos.SpaceSession, Key: session})
	})
	if err != nil {
		return nil, err
	}
	return next, t.measureLists(leases)
}
