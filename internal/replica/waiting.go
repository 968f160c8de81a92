package replica

import (
	"cmp"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/calls"
)

// Some requests are accepted, but must not be proposed yet. For example, one of their keys has just expired, and its
// delete must come first. The node keeps them here. They have no instance, so they can still be cancelled, or refused
// if the replica loses its quorum.

// waitingRequests contains the requests that wait. Each waits for a condition, is admitted again, and is then proposed.
// Each condition has its own queue, because it has its own order.
type waitingRequests struct {
	byProposal map[epaxos.ProposalID]*waitingRequest

	// The queues may contain requests that are no longer in byProposal.
	forExpiry []*waitingRequest // for overdue keys or the agreed time (expiry.go), in the order of their next checks
	forBudget []*waitingRequest // for room for a larger budget (deferred.go), oldest first
	forCalls  []*waitingRequest // for the places or functions of calls (calls.go), oldest first

	deferred deferredTotals
}

// waitingRequest is a command on its way to the core.
type waitingRequest struct {
	Request
	expiry       expiryWait
	callProgress calls.Progress

	// proposed is set once the request is with the core. A call or a deferred request still stays in byProposal until it
	// is executed.
	proposed           bool
	forwardedCopyBytes int // its part of deferredTotals.forwardedCopyBytes
}

func (w *waitingRequests) add(queue *[]*waitingRequest, r *waitingRequest) {
	w.byProposal[r.Proposal] = r
	*queue = append(*queue, r)
}

func (w *waitingRequests) has(r *waitingRequest) bool { return w.byProposal[r.Proposal] == r }

// isUnproposed reports whether a request is in one of the queues.
func (w *waitingRequests) isUnproposed(id epaxos.ProposalID) bool {
	r := w.byProposal[id]
	return r != nil && !r.proposed
}

// remove drops a request that was executed, cancelled or aborted. It ignores unknown proposals.
func (w *waitingRequests) remove(id epaxos.ProposalID) {
	r := w.byProposal[id]
	if r == nil {
		return
	}
	delete(w.byProposal, id)
	w.deferred.release(r)
}

// dropInternal drops the requests that have no client here, at the end of an epoch. Those that other replicas have
// forwarded are proposed again by their senders (rule N5).
func (w *waitingRequests) dropInternal() {
	//lint:ordered each entry is handled independently
	for id := range w.byProposal {
		if id&internalProposal != 0 {
			w.remove(id)
		}
	}
}

// admitToQueue keeps a new command in a queue, unless its user has no room for it even now.
func (n *Node) admitToQueue(queue *[]*waitingRequest, r waitingRequest) error {
	err := cmp.Or(n.admit(&r.Request), n.sessions.AdmitRecord(r.replicatedPart()))
	if err == nil {
		n.waiting.add(queue, new(r))
	}
	return err
}

// proposeWaiting ends a turn. It proposes the requests whose keys have expired, and the deletes that others wait for.
// If this replica cannot propose, it aborts all waiting requests of its clients instead.
func (n *Node) proposeWaiting(answers []Answer) []Answer {
	unavailable, budget := n.checkMayPropose(), n.newBudget()
	if unavailable != nil {
		abort := func(r *waitingRequest) bool {
			if n.waiting.has(r) && r.Proposal&internalProposal == 0 {
				answers = n.refuse(&r.Request, unavailable, answers)
			}
			return !n.waiting.has(r)
		}
		n.waiting.forBudget = slices.DeleteFunc(n.waiting.forBudget, abort)
		n.waiting.forExpiry = slices.DeleteFunc(n.waiting.forExpiry, abort)
		n.waiting.forCalls = slices.DeleteFunc(n.waiting.forCalls, abort)
	} else {
		answers = n.proposeAfterExpiry(budget, answers)
	}
	n.timers.ProposeBatches(n.proposeControl)
	return answers
}

// refuse removes a waiting request, and appends an answer with the reason. A request that another replica has forwarded
// gets no answer here. That replica then proposes it itself (rule N4), and answers the client if it must refuse it,
// too.
func (n *Node) refuse(r *Request, reason error, answers []Answer) []Answer {
	n.waiting.remove(r.Proposal)
	if r.Proposal&internalProposal == 0 {
		return append(answers, Answer{Proposal: r.Proposal, Aborted: true, Cause: reason})
	}
	if original, forwarded := n.epaxos.AbandonForwarded(&r.Request); forwarded {
		n.waiting.remove(original)
		return append(answers, Answer{Proposal: original, Unknown: true, Cause: reason})
	}
	return answers
}
