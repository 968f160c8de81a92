package snapshots

import (
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// A stale backup reads the state of one replica, without a command (rule Q11). The Registry keeps that state within the
// same limits as the snapshot of an administrator. But it keeps only one, because the unsaved writes take memory.

// StaleState is what a stale backup needs besides a pinned state of the store. It is immutable.
type StaleState struct {
	Backup     uint64        // the number that the client has chosen for its backup
	Unsaved    state.Unsaved // the executed writes that the store lacks
	Members    wire.Members
	UnixMillis uint64 // the time of the newest request that the state includes; 0 if unknown
}

// StaleID stands for the state of the stale backup in the methods of Registry. No instance has this ID, and no request
// of a client can name it.
var StaleID epaxos.InstanceID

// staleTTL is how long the state is kept after a read. A client does not read while its output is blocked.
const staleTTL = 5 * time.Minute

var errOtherBackup = fmt.Errorf("%w: another stale backup has begun at this replica", ErrGone)

// PinStale keeps the newest state of the store for a stale backup, instead of that of an earlier one.
func (r *Registry) PinStale(now time.Duration, user *wire.User, stale *StaleState) {
	r.drop(errOtherBackup, func(s *snapshot) bool { return s.id == StaleID })
	r.pin(now, snapshot{id: StaleID, user: user, footprint: epaxos.Footprint{{Mode: epaxos.Everything}}, stale: stale})
}

// ReadStale returns the state of a stale backup and keeps it for longer, or returns the reason why it is not kept.
func (r *Registry) ReadStale(now time.Duration, backup uint64) (*StaleState, error) {
	i := r.find(StaleID)
	switch {
	case i < 0:
		return nil, r.DropReason(StaleID)
	case r.pinnedSnapshots[i].stale.Backup != backup:
		return nil, errOtherBackup
	}
	return r.pinnedSnapshots[i].stale, r.Extend(now, StaleID, staleTTL)
}

// DropAllButStale is DropAll for a replica that has received the changes of a state, as a learner does all the time.
// The store can still read the states before them.
func (r *Registry) DropAllButStale(reason error) {
	r.DropPending(reason)
	r.drop(reason, func(s *snapshot) bool { return s.id != StaleID })
}
