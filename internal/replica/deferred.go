package replica

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
)

// A request begins with a small budget of bytes that it may read and write. If it needs more, for example because it
// reads a large value, all replicas undo it: it is deferred. Its leader then proposes it again with a larger budget,
// but only a few such requests at a time. Otherwise, a burst of short requests could commit minutes of work, and all
// others would wait for it (rule X12 of docs/internals/protocol).

// accessOverheadBytes is the approximate memory for a deferred request per access, besides its payload and keys.
const accessOverheadBytes = 128

// deferredTotals is what the deferred requests have together. Limiting the sum of their budgets in flight bounds the
// work that is committed and not executed, and thus how long other commands wait.
type deferredTotals struct {
	budgetBytesInFlight int  // the sum of the budgets of proposed requests, in bytes
	forwardedCopyBytes  int  // the size of the copies of forwarded requests
	needsCheck          bool // whether something has changed since proposeDeferred last ran
}

func (d *deferredTotals) release(r *waitingRequest) {
	d.forwardedCopyBytes -= r.forwardedCopyBytes
	d.needsCheck = d.needsCheck || r.BudgetBytes > 0
	if r.proposed {
		d.budgetBytesInFlight -= int(r.BudgetBytes)
	}
}

// deferRequest queues the i-th request of an executed command for another attempt, with a larger budget unless that is
// 0. It refuses the copy of a forwarded request if too many of them wait (rule N7).
func (n *Node) deferRequest(id epaxos.ProposalID, c *epaxos.Command, i, budget int, answers []Answer) []Answer {
	r := n.nextAttempt(id, c.WithoutChoices(), i)
	d, budgetMax := &n.waiting.deferred, n.config.Budgets.Max
	if id&internalProposal != 0 && r.Number != 0 {
		if d.forwardedCopyBytes >= budgetMax {
			return n.refuse(&r.Request, epaxos.ErrOverloaded, answers)
		}
		r.forwardedCopyBytes = len(r.Payload) + r.Footprint.Size() + len(r.Footprint)*accessOverheadBytes
		d.forwardedCopyBytes += r.forwardedCopyBytes
	}
	if budget == 0 {
		n.retryCall(r, c.Requests[i].Effects)
		return answers
	}
	// A scan gets the largest budget at once, because another attempt would repeat it.
	scans := func(a epaxos.Access) bool { return a.Range && a.Space == epaxos.SpaceState }
	if slices.ContainsFunc(r.Footprint, scans) {
		budget = budgetMax
	}
	r.BudgetBytes, d.needsCheck = uint64(budget), true
	n.waiting.add(&n.waiting.forBudget, r)
	return answers
}

// nextAttempt returns a new entry for the i-th request of an executed command, and removes its last one.
func (n *Node) nextAttempt(id epaxos.ProposalID, c *epaxos.Command, i int) *waitingRequest {
	r := &waitingRequest{Request: Request{Proposal: id, Request: c.Requests[i]}}
	last := n.waiting.byProposal[id]
	n.waiting.remove(id)
	r.Effects = nil
	if last != nil {
		r.Description = last.Description
		r.callProgress = last.callProgress
		return r
	}
	if !isSessionOp(r.replicatedPart()) {
		r.Description, _ = n.config.Machine.Describe(r.Payload) // it is pure, and has accepted this payload before
	}
	switch { // the retry only gets its own keys, and not those of the requests with which it has shared a command
	case len(c.Requests) == 1:
		r.Footprint = c.Footprint
	case !r.Session.IsZero():
		r.Footprint = state.SessionFootprint(r.replicatedPart(), r.Footprint)
	}
	return r
}

// proposeDeferred proposes the deferred requests, oldest first, while there is room for their budgets. It refuses
// those for whose results or writes there is no space.
func (n *Node) proposeDeferred(answers []Answer) []Answer {
	w, d := &n.waiting, &n.waiting.deferred
	if !d.needsCheck || n.checkMayPropose() != nil {
		return answers
	}
	d.needsCheck = false
	isFull := false // later, smaller requests must not overtake one that does not fit
	w.forBudget = slices.DeleteFunc(w.forBudget, func(r *waitingRequest) bool {
		if !w.has(r) {
			return true
		}
		isFull = isFull || d.budgetBytesInFlight+int(r.BudgetBytes) > DeferredBudgetFactor*n.config.Budgets.Max
		if isFull {
			return false
		}
		if err := n.admitDeferred(&r.Request); err != nil {
			answers = n.refuse(&r.Request, err, answers)
			return true
		}
		r.proposed = n.core.Propose(n.now, r.Proposal, *r.replicatedPart(), r.Footprint) == nil
		if r.proposed {
			d.budgetBytesInFlight += int(r.BudgetBytes)
		}
		return r.proposed
	})
	return answers
}
