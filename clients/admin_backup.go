package clients

import (
	"context"
	"io"
	"math/rand/v2"

	"github.com/epaxos/epaxos/internal/wire"
)

// RecordBackup tells the cluster that a backup is complete. Call it when the output of Snapshot.Save is stored safely.
// The cluster keeps the time of the last call, for Status.LastBackup, "epaxos check" and an alert.
// It needs the right to save backups, and format level 5. After any error, it is safe to repeat it.
func (a Admin) RecordBackup(ctx context.Context) error {
	// A second copy only moves the time by the delay of the retry.
	request := Request{Payload: wire.AppendControl(nil, &wire.Control{Kind: wire.ControlBackup}), ReadOnly: true}
	_, err := a.client.startOperation(ctx, request, wire.RequestControl).Wait()
	return err
}

// SaveStaleBackup writes the state of one replica to w as a backup. That can be a voter or a learner, and it needs no
// quorum. The backup is consistent, but lacks the writes that this replica has not received. So it is marked as
// possibly stale, with the time of its newest request. If replica is 0, the client chooses one.
//
// It fails with ErrSnapshotGone if the replica restarts, installs a whole state or begins another stale backup
// meanwhile, or if w blocks for five minutes. After any error, the output lacks the end of a backup. It needs the
// right to save backups, by the rights that this replica knows.
func (a Admin) SaveStaleBackup(ctx context.Context, w io.Writer, replica ReplicaID) error {
	request := Request{ReadOnly: true, Consistency: Stale, Replica: replica, staleBackup: rand.Uint64() | 1}
	return a.client.saveParts(ctx, w, request, wire.RequestStaleBackupPart)
}
