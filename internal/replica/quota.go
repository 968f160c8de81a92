package replica

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// The quota of a user (rule U9 of docs/internals/protocol). A user whose work fills it must be able to finish that,
// because nothing else makes room.

// ErrQuotaExceeded means that a request could add data, and that its user has reached the quota.
var ErrQuotaExceeded = wire.Refuse(wire.CodeQuota, "delete keys, or ask an administrator for a larger quota")

// checkQuota returns an error if a request that can add data would take its user too far.
func (n *Node) checkQuota(u *wire.User, d *execution.Description) error {
	if u.Quota == 0 || d.OnlyMovesData {
		return nil
	}
	usage := n.state.Usage(u.Name)
	if usage < u.Quota {
		return nil
	}
	hasRoomForResults := usage-u.Quota < max(u.Quota, quotaExcessMin)
	if hasRoomForResults && (d.FinishesWork || slices.ContainsFunc(d.MayFinishWork, n.hasKey)) {
		return nil
	}
	return fmt.Errorf("user %q stores %d bytes, and may store %d: %w", u.Name, usage, u.Quota, ErrQuotaExceeded)
}

// hasKey reports whether a key of the state machine exists in the applied state.
func (n *Node) hasKey(key string) bool {
	_, found, err := n.state.Get(epaxos.SpaceState, key)
	n.fatalErr = cmp.Or(n.fatalErr, err)
	return found
}
