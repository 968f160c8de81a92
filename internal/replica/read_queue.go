package replica

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// The reads that wait at this replica, and what each of them waits for. The queue also notes which counters were added
// to meanwhile. Replicas execute additions in different orders, so a linearizable read of such a counter must begin
// again.

// readQueue contains the reads that are not commands and do not have a result yet.
type readQueue struct {
	waiting            []pendingRead                               // reads in the order in which they are checked
	cancelled          map[epaxos.ProposalID]struct{}              // cancelled reads that are still in waiting
	proposedAsCommands map[epaxos.ProposalID]execution.Description // reads that are commands, and have no answer yet
	executedAdds       []epaxos.Access                             // additions executed since we last served reads

	freshAsOf        time.Duration // our state has all writes acknowledged before this time; 0 if unknown
	probingStaleness bool          // whether we are determining freshAsOf
}

// pendingRead is a read that is waiting for its read point, or until all instances up to it have been executed.
type pendingRead struct {
	Request
	hasReadPoint     bool          // whether Token contains what we have to execute first
	startedAt        time.Duration // when a read of a snapshot arrived, or a probe began
	isStalenessProbe bool          // whether it only serves probeStaleness, and reads nothing
	expiry           expiryWait

	hasLocalReadPoint bool // whether this replica has found the read point by itself
	// wasDeniedAtStart is whether the rights of this replica forbade a read of several keys when it requested the read
	// point.
	wasDeniedAtStart bool
	attempts         int // how often we have requested a read point
	// invalidated is whether the state has changed since then in a way that the read must not show (rules Q2 and Q10).
	invalidated bool
	// executedAtStart covers the interfering instances that were executed when a read of several keys requested its read
	// point. It is nil if others were pending then.
	executedAtStart epaxos.Dependencies
}

// isLinearizableMultiRead reports whether a read must show the state of the moment at which it began (rule Q10).
func (r *pendingRead) isLinearizableMultiRead() bool {
	return r.Consistency == wire.Linearizable && !r.isStalenessProbe && !r.Footprint.IsSingleKey()
}

// noteAnswered forgets the reads that have become commands and have their answers now.
func (rs *readQueue) noteAnswered(answers []Answer) {
	for i := 0; i < len(answers) && len(rs.proposedAsCommands) > 0; i++ {
		delete(rs.proposedAsCommands, answers[i].Proposal)
	}
}

// dropCancelled removes the cancelled reads.
func (rs *readQueue) dropCancelled() {
	if len(rs.cancelled) == 0 {
		return
	}
	rs.waiting = slices.DeleteFunc(rs.waiting, func(r pendingRead) bool {
		_, cancelled := rs.cancelled[r.Proposal]
		return cancelled
	})
	clear(rs.cancelled)
}

// noteExecuted records the keys that were added to by a command, if there are reads that are waiting.
func (rs *readQueue) noteExecuted(f epaxos.Footprint) {
	for i := range f {
		if f[i].Mode == epaxos.Add && len(rs.waiting) > 0 {
			rs.executedAdds = append(rs.executedAdds, f[i])
		}
	}
}

// markInvalidated marks the linearizable reads of keys that have been added to since the read point was requested.
// Since additions are executed in different orders, our state may include one of them but not an earlier one that has
// already been confirmed (rule Q2).
func (rs *readQueue) markInvalidated() {
	if len(rs.executedAdds) == 0 {
		return
	}
	keys, wide := make(map[string]struct{}, len(rs.executedAdds)), false
	for i := range rs.executedAdds {
		keys[rs.executedAdds[i].Key], wide = struct{}{}, wide || rs.executedAdds[i].Range
	}
	for i := range rs.waiting {
		if r := &rs.waiting[i]; r.Consistency == wire.Linearizable && r.Footprint.IsSingleKey() && !r.CheckAdminOnly {
			_, added := keys[r.Footprint[0].Key]
			r.invalidated = r.invalidated || added || wide
		}
	}
	clear(rs.executedAdds)
	rs.executedAdds = rs.executedAdds[:0]
}
