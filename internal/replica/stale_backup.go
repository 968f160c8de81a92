package replica

import (
	"cmp"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
)

// A snapshot is a command, so it needs a quorum and a voter. A stale backup needs neither: it reads what this replica
// has executed or copied (rule Q11). That includes the unsaved writes, because a replica on probation cannot save what
// it has replayed.

// noteRequestTimes keeps the time of the newest request that the state includes. A stale backup is from this time.
func (n *Node) noteRequestTimes(c *epaxos.Command) {
	for i := range c.Requests {
		r := &c.Requests[i]
		n.newestRequestMillis = max(n.newestRequestMillis, cmp.Or(r.UnixMicros/1000, r.UnixMillis))
	}
}

// noteSavedRequestTime takes this time from a state that the replica has found in its store, or has copied.
func (n *Node) noteSavedRequestTime(unixMillis uint64) {
	n.newestSavedRequestMillis = max(n.newestSavedRequestMillis, unixMillis)
	n.newestRequestMillis = max(n.newestRequestMillis, unixMillis)
}

// prepareStaleBackupRead returns the answer to the read of a part. The first part, which has no key in its payload,
// pins the state. If ready is false, the read has to wait.
func (n *Node) prepareStaleBackupRead(r *pendingRead) (answer Answer, ready bool) {
	answer = Answer{Proposal: r.Proposal, readsSnapshot: true}
	if n.isDenied(r) { // it must not end the backup of an administrator
		return answer, true
	}
	answer.StaleState, answer.SnapshotErr = n.snapshots.ReadStale(n.now, r.StaleBackup)
	if answer.SnapshotErr != nil && len(r.Payload) == 0 {
		if n.Saving() { // the store only has a checksum between two saves
			n.awaitsIdleStore = true
			return answer, false
		}
		n.pinStaleState(r)
		answer.StaleState, answer.SnapshotErr = n.snapshots.ReadStale(n.now, r.StaleBackup)
	}
	if answer.SnapshotErr == nil {
		n.openPinnedState(snapshots.StaleID, &answer)
	}
	return answer, true
}

func (n *Node) pinStaleState(r *pendingRead) {
	user, err := n.state.User(r.User)
	if err != nil {
		n.fatalErr = err
		return
	}
	n.snapshots.PinStale(n.now, user, &snapshots.StaleState{
		Backup: r.StaleBackup, Unsaved: n.state.Unsaved(), Members: n.members, UnixMillis: n.newestRequestMillis,
	})
}
