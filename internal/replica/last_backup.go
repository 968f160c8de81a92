package replica

import (
	"cmp"
	"encoding/binary"

	"github.com/epaxos/epaxos/epaxos"
)

// Only a client knows whether its backup has reached a disk, so it tells the cluster. The time is in the replicated
// state. All replicas thus report the same one, also after a restart, and after the replica that sent the backup has
// been replaced.

// lastBackupKey is the key in epaxos.SpaceControl that stores the time of the last backup, in Unix milliseconds. A
// restore leaves it out, because the new lineage has no backup yet.
const lastBackupKey = "last backup"

// recordBackup executes a ControlBackup. The time is that of the request, so the clock of the client does not matter.
func (n *Node) recordBackup(request *epaxos.Request) {
	n.state.Put(epaxos.SpaceControl, lastBackupKey, binary.AppendUvarint(nil, request.UnixMicros/1000))
}

// lastBackupUnixMillis returns the time of the last backup, as far as this replica has executed, or 0 if there is none.
func (n *Node) lastBackupUnixMillis() uint64 {
	saved, _, err := n.state.Get(epaxos.SpaceControl, lastBackupKey)
	n.fatalErr = cmp.Or(n.fatalErr, err)
	unixMillis, _ := binary.Uvarint(saved)
	return unixMillis
}
