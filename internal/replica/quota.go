package replica

import (
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// The quota of a user (rule U9 of docs/internals/protocol). A user whose jobs fill it must be able to finish them,
// because nothing else makes room.

// ErrQuotaExceeded means that a request could add data, and that its user has reached the quota.
var ErrQuotaExceeded = wire.Refuse(wire.CodeQuota, "delete keys, or ask an administrator for a larger quota")

// checkQuota returns an error if a request that can add data would take its user too far.
func (n *Node) checkQuota(u *wire.User, d *execution.Description) error {
	if u.Quota == 0 || d.OnlyMovesJobs {
		return nil
	}
	usage := n.state.Usage(u.Name)
	if usage < u.Quota {
		return nil
	}
	hasRoomForResults := usage-u.Quota < max(u.Quota, quotaExcessMin)
	if hasRoomForResults && slices.ContainsFunc(d.Footprint, mayEndJobAttempt) {
		return nil
	}
	return fmt.Errorf("user %q stores %d bytes, and may store %d: %w", u.Name, usage, u.Quota, ErrQuotaExceeded)
}

// mayEndJobAttempt reports whether an access may end an attempt of a job. The footprint is all that we know of a
// command before its function runs.
func mayEndJobAttempt(a epaxos.Access) bool {
	job, isJob := writtenJob(a)
	return isJob && job.Attempts > 0
}
