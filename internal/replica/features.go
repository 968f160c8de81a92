package replica

import (
	"fmt"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// Requests that need a higher format level than the cluster has. The table of levels is in internal/wire.

// checkFormatLevel returns an error if older members may be unable to execute a request. It is also for reads, because
// a read can become a command (rule N6). The level never decreases, so one check is enough.
func (n *Node) checkFormatLevel(d *execution.Description) error {
	if d.FormatLevel <= n.members.Format {
		return nil
	}
	return wire.Refuse(wire.CodeInvalid, fmt.Sprintf(
		`%s needs format level %d, but the cluster has level %d: upgrade all replicas, and run "epaxos member raise-format"`,
		d.Feature, d.FormatLevel, n.members.Format))
}
