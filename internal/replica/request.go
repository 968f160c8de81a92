package replica

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// A request as the server passes it to the node: the part that goes to the other replicas, and a description of the
// keys that it uses. The server describes it beforehand, so that the event loop need not decode the payload.

// Request is a write or a read, as Node.Propose and Node.Read take it.
type Request struct {
	Proposal epaxos.ProposalID
	// Request is what other replicas get. Its UnixMillis is when the client has sent it by its own clock, or 0.
	epaxos.Request
	// Description is that of state.Machine, with the keys of the session in its footprint. For an operation on a session,
	// the node itself determines the footprint.
	execution.Description

	// These are only for reads.
	Consistency    wire.Consistency
	Token          wire.ReadToken    // the writes that a session read must include
	Snapshot       epaxos.InstanceID // the snapshot to read with SnapshotConsistency
	CheckAdminOnly bool              // whether to only check that the user is an administrator
	// StaleBackup is the number of the stale backup whose part this reads, or 0. Such a read has SnapshotConsistency, and
	// its Snapshot is snapshots.StaleID.
	StaleBackup uint64
}

// isForMachine reports whether the request is neither a control request, nor an operation on a session.
func (r *Request) isForMachine() bool { return !r.Footprint.IsControl() && !isSessionOp(&r.Request) }

func isSessionOp(r *epaxos.Request) bool { return r.Number == 0 && !r.Session.IsZero() }

// replicatedPart returns the part of the request that goes into a command.
func (r *Request) replicatedPart() *epaxos.Request { return &r.Request }
