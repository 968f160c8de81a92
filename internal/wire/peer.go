package wire

import "github.com/epaxos/epaxos/epaxos"

// Format is the highest format level that this version supports, and FormatMin is the lowest. Members.Format is the
// current level of the cluster, which limits what can be sent and proposed by replicas. If a feature cannot be read
// or executed by older versions, it needs a new level (docs/decisions/0017-format-levels.md).
const (
	FormatMin uint32 = 1
	Format    uint32 = 1
)

// Hello is the first message of each replica on a connection between two replicas.
type Hello struct {
	Cluster         [16]byte
	History         epaxos.History // of the cluster
	Replica         epaxos.ReplicaID
	Incarnation     uint64
	FormatMin       uint32
	FormatMax       uint32
	Position                 // of the sender's log
	PeerIncarnation uint64   // incarnation of the receiver, according to the sender's members
	PeerPosition    Position // the newest position of the receiver's log that the sender knows
	Members         *Members // current members of the sender; nil if it has no state yet
}

// Epoch returns the current epoch of the sender, or 0 if it has no state yet.
func (h *Hello) Epoch() epaxos.Epoch {
	if h.Members == nil {
		return 0
	}
	return h.Members.Epoch
}

// Position is the newest durable group of a replica's log. The replica signs it, which allows it to verify the
// positions that its peers return (rule S8).
type Position struct {
	Group uint64
	Seal  uint64
}

// FrameHeader is the first part of each frame between replicas. It contains the position of the sender's log.
type FrameHeader Position

// Group is the log group that a replica saves in one turn.
type Group struct {
	Records       []epaxos.Record
	Executed      []epaxos.InstanceID // executed since the last group; their writes are in the same transaction
	ComponentRest []epaxos.InstanceID // not executed yet, but in one component with an instance that is (rule X10)
	PeerPositions []PeerPosition      // the newest log positions of peers, if they have changed

	// These are set if older groups were deleted with this one. In this case, the group has to contain all executed
	// marks above Prefix and the positions of all peers. Records up to Truncated are no longer needed, and all instances
	// up to Prefix have been executed.
	Truncated, Prefix epaxos.Dependencies
	Epoch             epaxos.Epoch // of Truncated and Prefix

	Origin *Origin // where the state was copied from; nil if it is the previous state
}

// Origin identifies a state that was copied from another replica.
type Origin struct {
	Replica     epaxos.ReplicaID
	Incarnation uint64
	Group       uint64 // of that replica's log
	Probation   bool   // the receiver was on probation
}

// PeerPosition is the newest known log position of a peer.
type PeerPosition struct {
	Replica     epaxos.ReplicaID
	Incarnation uint64
	Position
}
