package epaxos

// These messages are exchanged between replicas, but don't belong to the protocol of an epoch (docs/protocol.md, M).
// They must not be passed to Replica.Step.

// Ended is the response to any message about an epoch that has already ended on the sender. The sender can only
// report what was committed in it.
type Ended struct {
	Epoch       Epoch // the current epoch of the sender
	ServesFetch bool  // the sender still responds to Fetch for the previous epoch
}

// StateRequest requests the next part of the receiver's applied state.
type StateRequest struct {
	Epoch      Epoch  // the current epoch of the sender; 0 if it has no state yet
	SinceGroup uint64 // the sender has the state as of this group of the receiver's log; 0 if it has none
	AtGroup    uint64 // requests the state as of this group; 0 leaves the choice to the receiver
	AfterKey   []byte // requests the part after this key
	Checksum   uint64 // checksum of all previous parts
}

// StateChunk is a part of the applied state: the changes between two groups of the sender's log.
type StateChunk struct {
	SinceGroup  uint64
	AtGroup     uint64
	Epoch       Epoch  // the epoch of the state
	EpochStart  bool   // the state with which this epoch began on the sender
	AfterKey    []byte // a copy of StateRequest.AfterKey
	Writes      []StateWrite
	Checksum    uint64       // checksum of all parts including this one; the last one also covers the metadata
	Last        bool         // no parts follow
	Unavailable bool         // the requested state is no longer available: start again; all other fields are unset
	Executed    Dependencies // the executed prefix of this state
}

// StateWrite sets or deletes a key of the applied state.
type StateWrite struct {
	Key    []byte
	Value  []byte
	Delete bool
}

// Checksum reports the checksum of the sender's applied state at a snapshot (rule Q9).
type Checksum struct {
	Snapshot InstanceID
	Sum      uint64
}

func (Checksum) message()     {}
func (Ended) message()        {}
func (StateRequest) message() {}
func (StateChunk) message()   {}

// EpochOf returns the epoch that a message belongs to, or zero.
func EpochOf(message Message) Epoch {
	switch m := message.(type) {
	case Fetch:
		return epochOf(m.IDs)
	case Pending:
		return epochOf(m.IDs)
	case TryRecover:
		return epochOf(m.IDs)
	case Gossip:
		return m.Epoch
	case Truncated:
		return m.ID.Epoch
	case Probe:
		return m.Epoch
	case Forward:
		return m.Epoch
	case ReadQuery:
		return m.Epoch
	case ReadReply:
		return m.Epoch
	default:
		return InstanceOf(message).Epoch
	}
}

func epochOf(ids []InstanceID) Epoch {
	if len(ids) == 0 {
		return 0
	}
	return ids[0].Epoch
}
