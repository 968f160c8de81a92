package replica

import (
	"cmp"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// A linearizable read must see every write that was acknowledged before it began. So it asks a majority which commands
// on its keys they know. That is its read point, and it waits until this replica has executed them.
//
// This is not always enough. For example, replicas execute the writes of two keys in different orders, so a read of
// both fails if one changes meanwhile. It then tries again, or becomes a command (rules Q1 to Q3 and Q10 in
// docs/internals/protocol).

// requestReadPointOrPropose requests a read point for a linearizable read, and returns true. If that has failed too
// often or cannot succeed, it proposes the read as a command instead, and returns the error of Propose.
func (n *Node) requestReadPointOrPropose(r *pendingRead) (waits bool, err error) {
	n.beginReadAttempt(r)
	if !r.wasDeniedAtStart && n.needsCommand(r) {
		command := Request{Proposal: r.Proposal, Payload: r.Payload, User: r.User, Description: r.Description}
		if err = n.Propose(n.now, command); err == nil {
			if n.config.OnReadProposed != nil {
				n.config.OnReadProposed(n.now, r.Proposal)
			}
		}
		return false, err
	}
	r.attempts++
	n.requestReadPoint(r)
	return true, nil
}

// beginReadAttempt prepares a linearizable read for a new attempt. It must be called before the read requests a read
// point.
func (n *Node) beginReadAttempt(r *pendingRead) {
	r.hasReadPoint = false
	r.invalidated = false
	r.executedAtStart = nil
	if !r.isLinearizableMultiRead() {
		return
	}
	r.wasDeniedAtStart = n.hasForbiddenKeys(r)
	if r.wasDeniedAtStart {
		return
	}
	if known := n.epaxos.Conflicts(r.Footprint); n.graph.ConflictsExecuted(r.Footprint, known) {
		known.Raise(n.graph.Executed())
		r.executedAtStart = known
	}
}

// needsCommand reports whether a linearizable read is to become a command (rules Q2 and Q10).
func (n *Node) needsCommand(r *pendingRead) bool {
	conflicts := r.executedAtStart == nil
	switch {
	case r.attempts >= readAttemptsMax:
		return true
	case !r.isLinearizableMultiRead():
		return false
	case n.epaxos.ReadsLocally(n.now, r.Footprint):
		return conflicts && (r.attempts > 0 || n.WouldWaitForKeys(&r.Request))
	default:
		cannotQuery := conflicts || r.attempts > 0 || r.Footprint.Size() > queryBytesMax
		// If other leaders write the range, a query would often fail, and only add its round trip to those of the command.
		return cannotQuery || n.epaxos.IsContended(r.Footprint)
	}
}

// requestReadPoint passes a read to the core. The keys of a denied read must not reach other replicas (rule U2), so it
// reads an arbitrary key instead: a change of rights interferes with all of them. If it is then allowed, it starts
// again.
func (n *Node) requestReadPoint(r *pendingRead) {
	if r.wasDeniedAtStart {
		n.core.Read(n.now, r.Proposal, epaxos.Footprint{{Mode: epaxos.Read}})
	} else {
		n.core.Read(n.now, r.Proposal, r.Footprint)
	}
}

// setReadPoints stores the read points that the core has determined.
func (n *Node) setReadPoints(points []epaxos.ReadPoint) {
	if len(points) == 0 {
		return
	}
	byProposal := make(map[epaxos.ProposalID]*epaxos.ReadPoint, len(points))
	for i := range points {
		byProposal[points[i].Proposal] = &points[i]
	}
	for i := range n.reads.waiting {
		r := &n.reads.waiting[i]
		if p := byProposal[r.Proposal]; p != nil {
			r.hasReadPoint, r.hasLocalReadPoint = true, p.Local
			r.Token = wire.ReadToken{LineageID: n.members.LineageID, Epoch: n.members.Epoch, Deps: p.Deps}
			hasQueriedKeys := !r.hasLocalReadPoint && !r.wasDeniedAtStart
			r.invalidated = r.invalidated || hasQueriedKeys && n.hasNewConflicts(r)
		}
	}
}

// hasNewConflicts reports whether a read of several keys interferes with a known instance that was not executed when
// the read began. Otherwise, its keys are still in the state of that moment (rule Q10).
func (n *Node) hasNewConflicts(r *pendingRead) bool {
	if !r.isLinearizableMultiRead() {
		return false
	}
	return r.executedAtStart == nil || !r.executedAtStart.CoversAll(n.epaxos.Conflicts(r.Footprint))
}

// hasReadAttemptFailed reports whether the current attempt of a read has failed. ready is the result of prepareRead. A
// read that is denied shows no state, so it only has to wait for its read point.
func (n *Node) hasReadAttemptFailed(r *pendingRead, ready bool) bool {
	hasFailed := ready && (r.invalidated || n.hasNewConflicts(r))
	// A read of several keys that is invalidated becomes a command anyway, so it need not wait until it is ready.
	willFail := r.invalidated && r.isLinearizableMultiRead()
	return (hasFailed || willFail) && !n.isDenied(r)
}

func (n *Node) isDenied(r *pendingRead) bool {
	denied, err := n.deniesRead(&r.Request)
	n.fatalErr = cmp.Or(n.fatalErr, err)
	return denied
}

// hasForbiddenKeys reports whether a read is denied because of its footprint. Unlike isDenied, it does not decode the
// payload if the footprint is allowed. So it is cheaper, but misses reads without keys and CheckAdminOnly.
func (n *Node) hasForbiddenKeys(r *pendingRead) bool {
	return n.Forbids(&epaxos.Request{User: r.User}, r.Footprint) && n.isDenied(r)
}

// stalenessProbeInterval is the interval at which we determine the age of our state, as long as there are stale reads.
const stalenessProbeInterval = 100 * time.Millisecond

// probeStaleness determines the age of our state, using a read point that interferes with all commands. As soon as all
// commands up to this point have been executed, our state includes every write that was acknowledged before the
// request.
func (n *Node) probeStaleness() {
	knowsAge := n.reads.freshAsOf > 0 && n.now-n.reads.freshAsOf < stalenessProbeInterval
	if n.reads.probingStaleness || knowsAge || n.checkMayPropose() != nil {
		return
	}
	n.reads.probingStaleness = true
	r := Request{Proposal: n.nextInternalID(), Footprint: globalFootprint, Consistency: wire.Linearizable}
	n.core.Read(n.now, r.Proposal, r.Footprint)
	n.reads.waiting = append(n.reads.waiting, pendingRead{Request: r, startedAt: n.now, isStalenessProbe: true})
}

// carryOverReads moves the waiting reads into the next epoch. If they can no longer be served, aborted answers are
// returned.
func (n *Node) carryOverReads() (aborted []Answer) {
	n.reads.dropCancelled()
	waiting := n.reads.waiting[:0]
	for _, r := range n.reads.waiting {
		switch {
		case r.Consistency == wire.SessionConsistency && !n.isVoter():
			aborted = append(aborted, Answer{Proposal: r.Proposal, Aborted: true})
		case r.Consistency != wire.Linearizable:
			waiting = append(waiting, r) // we have executed everything that its token covers
		case n.isVoter() && r.Footprint.Size() <= queryBytesMax: // a larger one could only be served without a query
			// A read point of the previous epoch may not include writes that were confirmed in this one (rule Q3).
			n.beginReadAttempt(&r)
			n.requestReadPoint(&r)
			waiting = append(waiting, r)
		case r.isStalenessProbe:
			n.reads.probingStaleness = false
		default:
			aborted = append(aborted, Answer{Proposal: r.Proposal, Aborted: true})
		}
	}
	clear(n.reads.waiting[len(waiting):])
	n.reads.waiting = waiting
	return aborted
}
