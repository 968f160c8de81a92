package replica

import (
	"cmp"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/calls"
	"github.com/epaxos/epaxos/storage"
)

// What connects the node to package calls. That package decides when a call of an application's command runs, and which
// writes must wait for it. The node keeps these requests meanwhile, and proposes them again.

func (n *Node) initCalls() {
	n.calls = calls.NewTracker(calls.Config{
		Self:      n.config.ID,
		Machine:   n.config.Machine,
		Budgets:   n.config.Budgets,
		Build:     n.config.Build,
		Runner:    n.config.Runner,
		PinSaved:  func() (storage.Snapshot, error) { return n.config.Store.At(n.savedGroup()) },
		Stopwatch: n.readStopwatch,
		Charge:    n.charge,
	})
}

// asCall returns a request as package calls sees it.
func (r *waitingRequest) asCall() calls.Request {
	return calls.Request{
		Proposal:   r.Proposal,
		Command:    r.Command,
		Footprint:  r.Footprint,
		IsInternal: r.Proposal&internalProposal != 0,
		Progress:   &r.callProgress,
	}
}

// addEffects returns the command of a new instance, with the effects of its calls. Each call stays among the waiting
// requests until its attempt is executed.
func (n *Node) addEffects(d epaxos.Draft) *epaxos.Command {
	command, err := n.calls.AddEffects(n.now, d, func(i int, command string) calls.Request {
		r := n.waiting.byProposal[d.Proposals[i]]
		if r == nil {
			request := Request{Proposal: d.Proposals[i], Footprint: d.Footprints[i], Command: command, Grows: true}
			r = &waitingRequest{Request: request, proposed: true, callProgress: n.calls.NewProgress()}
			n.waiting.byProposal[r.Proposal] = r
		}
		return r.asCall()
	})
	n.fatalErr = cmp.Or(n.fatalErr, err)
	return command
}

// waitsForPlace reports whether a new request must wait for an earlier call. Reads never do, because only writes can
// change what the function of that call has seen.
func (n *Node) waitsForPlace(r *waitingRequest) bool {
	if !n.calls.HasPlaces() || !r.isForMachine() || r.Footprint.ReadsOnly() {
		return false
	}
	// A pointer into r would move all of r to the heap, for each request.
	return n.calls.MustWait(calls.Request{Footprint: r.Footprint, Progress: new(r.callProgress)})
}

// retryCall lets a call wait for its next attempt, after one with these effects has not decided it.
func (n *Node) retryCall(r *waitingRequest, effects []byte) {
	if n.calls.PrepareRetry(r.asCall(), effects) {
		n.waiting.add(&n.waiting.forCalls, r)
	} else {
		n.waiting.deferred.release(r)
	}
}

// proposeAfterCalls proposes the requests that need not wait for other calls any more.
func (n *Node) proposeAfterCalls() {
	if !n.calls.TakeWaitersNeedCheck() {
		return
	}
	w := &n.waiting
	w.forCalls = slices.DeleteFunc(w.forCalls, func(r *waitingRequest) bool {
		switch {
		case !w.has(r):
		case n.calls.MustWait(r.asCall()):
			return false
		case !r.callProgress.IsRetry():
			w.add(&w.forExpiry, r)
		case r.BudgetBytes > 0:
			w.add(&w.forBudget, r)
			w.deferred.needsCheck = true
		default:
			n.proposeRetry(r)
		}
		return true
	})
}

// proposeRetry passes a call to the core again. After a first conflict, the core usually forwards it to the voter that
// leads all writes of busy keys. But this replica leads it itself if it already holds back other writes for the call,
// has the result of its slow function, or has got it from another replica (rule N2).
func (n *Node) proposeRetry(r *waitingRequest) {
	r.proposed = true
	call := r.asCall()
	stays := call.IsInternal || n.calls.MustLeadHere(call)
	if stays || n.core.Propose(n.now, r.Proposal, *r.replicatedPart(), r.Footprint) != nil {
		command := &epaxos.Command{Requests: []epaxos.Request{*r.replicatedPart()}, Footprint: r.Footprint}
		n.epaxos.ProposeUnfinished(n.now, epaxos.Unfinished{Command: command, Proposals: []epaxos.ProposalID{r.Proposal}})
	}
}

// expirePlaces lets writes continue that wait for a call whose leader has failed.
func (n *Node) expirePlaces() {
	n.calls.ExpirePlaces(n.now, func(leader epaxos.ReplicaID) bool {
		peer := n.peers.Find(leader)
		return peer == nil || peer.Suspected
	})
}
