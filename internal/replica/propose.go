package replica

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// The last steps of a request on its way to the core: it is admitted, gets the keys that depend on the current state,
// and is dated. The node also has requests of its own, for example to end a silent session. They take the same way, but
// their IDs are marked, because no client waits for their results.

// proposeNow passes a request to the core, if its user has room for it.
func (n *Node) proposeNow(r *waitingRequest) error {
	if err := n.admit(&r.Request); err != nil {
		return err
	}
	f, err := n.currentFootprint(r.replicatedPart(), r.Footprint)
	if err != nil {
		n.fatalErr = err
		return err
	}
	if err := n.sessions.AdmitRecord(r.replicatedPart()); err != nil {
		return err
	}
	request := n.timestampedRequest(r)
	if err := n.checkKeyedIsDated(&request); err != nil {
		return err
	}
	return n.core.Propose(n.now, r.Proposal, request, f)
}

// currentFootprint returns f, unless the footprint of the request depends on the state.
func (n *Node) currentFootprint(request *epaxos.Request, f epaxos.Footprint) (epaxos.Footprint, error) {
	switch {
	case isSessionOp(request):
		return n.state.SessionOpFootprint(request)
	case createsSnapshot(request, f):
		u, err := n.state.User(request.User)
		if err != nil || u.MayBackUp() {
			return f, err
		}
		return snapshotFootprint(u), nil
	default:
		return f, nil
	}
}

// internalProposal marks proposals that are made by the node itself. There is no client that is waiting for their
// results.
const internalProposal = epaxos.InternalProposal

// nextInternalID returns an ID for a proposal of the node itself.
func (n *Node) nextInternalID() epaxos.ProposalID {
	n.internalProposalCount++
	return internalProposal | n.internalProposalCount
}

// proposeSessionOp proposes an operation on a session, without waiting for its result.
func (n *Node) proposeSessionOp(id epaxos.SessionID, op wire.SessionOp) bool {
	r := Request{Proposal: n.nextInternalID(), Session: id, Payload: wire.AppendSessionOp(nil, &op)}
	return n.Propose(n.now, r) == nil
}

// proposeControl proposes a control request without waiting for its result.
func (n *Node) proposeControl(c *wire.Control) (id epaxos.ProposalID, ok bool) {
	r := Request{Proposal: n.nextInternalID(), Payload: wire.AppendControl(nil, c), Footprint: c.Footprint()}
	return r.Proposal, n.Propose(n.now, r) == nil
}
