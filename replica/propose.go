package replica

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// How a request gets from Node.Propose to the core.

// checkAvailable returns nil if requests are being accepted, or the reason why they are not.
func (n *Node) checkAvailable() error {
	switch {
	case n.core == nil:
		return ErrNotVoter
	case n.Refusal() != nil && n.diskFullErr == nil:
		// A full disk also isolates a replica. In that case, we return the cause, ErrDiskFull, instead.
		return n.Refusal()
	case !n.probationOver:
		return ErrProbation
	case n.diskFullErr != nil:
		return ErrDiskFull
	case n.peers.EpochSuperseded():
		return ErrBehind
	default:
		return nil
	}
}

// proposeNow passes a request to the core, if its user has room for it.
func (n *Node) proposeNow(r *heldRequest) error {
	if err := n.admitRequest(&r.request, r.footprint); err != nil {
		return err
	}
	f, err := n.currentFootprint(&r.request, r.footprint)
	if err != nil {
		n.fatalErr = err
		return err
	}
	if err := n.sessions.AdmitRecord(&r.request); err != nil {
		return err
	}
	return n.core.Propose(n.now, r.proposal, n.dated(r), f)
}

// currentFootprint returns f, unless the footprint of the request depends on the state.
func (n *Node) currentFootprint(request *epaxos.Request, f epaxos.Footprint) (epaxos.Footprint, error) {
	switch {
	case request.Number == 0 && !request.Session.IsZero():
		return n.state.OperationFootprint(request)
	case createsSnapshot(request, f):
		u, err := n.state.User(request.User)
		if err != nil || u.Admin {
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
	request := epaxos.Request{Session: id, Payload: wire.AppendSessionOp(nil, &op)}
	return n.Propose(n.now, n.nextInternalID(), request, nil) == nil
}

// proposeControl proposes a control request without waiting for its result.
func (n *Node) proposeControl(c *wire.Control) (id epaxos.ProposalID, ok bool) {
	id, request := n.nextInternalID(), epaxos.Request{Payload: wire.AppendControl(nil, c)}
	return id, n.Propose(n.now, id, request, c.Footprint()) == nil
}
