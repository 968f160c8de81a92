package sessions

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// At format level 4, a purge also shortens recorded results and the lists of leases. The Tracker counts both for each
// user, so such a purge passes through it.

// ExecutePurgeStep is state.State.PurgeStep. What it removes no longer counts for its user.
func (t *Tracker) ExecutePurgeStep(instance epaxos.InstanceID, purge *wire.PurgeStep) (next []byte, err error) {
	var leases epaxos.Footprint
	next, err = t.state.PurgeStep(t.machine, instance, purge, func(key string, bytes int) {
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
