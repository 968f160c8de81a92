package clients

import (
	"context"

	"github.com/epaxos/epaxos/internal/wire"
)

// RecordBackup tells the cluster that a backup is complete. Call it when the output of Snapshot.Save is stored safely.
// The cluster keeps the time of the last call: see Status.LastBackup, "epaxos check" and the alert EpaxosNoRecentBackup.
// Only administrators can call it, and it needs format level 5. After any error, it is safe to repeat it.
func (a Admin) RecordBackup(ctx context.Context) error {
	// A second copy only moves the time by the delay of the retry.
	request := Request{Payload: wire.AppendControl(nil, &wire.Control{Kind: wire.ControlBackup}), ReadOnly: true}
	_, err := a.client.startOperation(ctx, request, wire.RequestControl).Wait()
	return err
}
