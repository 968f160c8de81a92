package replica

import (
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// Refuses requests that need a higher format level than the cluster has. During an upgrade, some replicas still run the
// old program, and a committed request cannot be taken back. So the replica that accepts a request checks it, before it
// has any effect. The table of levels is in internal/wire/kv_features.go.

// checkFormatLevel returns an error if older members may be unable to execute a request. It is also for reads, because
// a read can become a command (rule N6). The level never decreases, so one check is enough.
func (n *Node) checkFormatLevel(d *execution.Description) error {
	feature := wire.Feature{Name: d.Feature, Level: d.FormatLevel}
	if err := feature.CheckLevel(n.members.Format); err != nil {
		return wire.Refuse(wire.CodeInvalid, err.Error())
	}
	return nil
}
