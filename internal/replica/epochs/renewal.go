package epochs

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/peers"
)

// No replica can delete a command before all voters have executed it, so one voter that is down would fill the memory
// of the others. A renewal ends this: it begins a new epoch with the same members, and the commands of the old one can
// go. The absent voter later catches up by a state transfer (rule M16 in docs/internals/protocol).

// Renewal decides when to propose a renewal. Besides commands, that frees the earlier states that are kept for other
// voters. It also leaves a format level that is no longer served.
type Renewal struct {
	peers       *peers.Set
	retainBytes int
	proposedIn  epaxos.Epoch // the last epoch in which this replica has proposed a renewal
}

// Retained describes what a voter keeps for the other voters.
type Retained struct {
	CommandBytes       int                 // memory of the commands of this epoch
	Executed           epaxos.Dependencies // the highest executed slots
	IsMemoryShort      bool
	HasCostlyOldStates bool // whether the earlier states exceed their limits
	BlocksReclaim      bool // whether they keep a store with a nearly full disk from freeing space
	HasOldFormat       bool // whether the epoch has a format level at which no clients are served
}

// NewRenewal returns a Renewal that allows retainBytes of commands.
func NewRenewal(ps *peers.Set, retainBytes int) Renewal {
	return Renewal{peers: ps, retainBytes: retainBytes}
}

// IsDue reports whether this voter should propose a renewal now.
func (r *Renewal) IsDue(kept Retained) bool {
	// Each live voter before this one raises its limit a little, by less than a quarter in all. So as a rule, only the
	// first of them reaches its limit and proposes.
	limit := r.commandBytesMax(kept.IsMemoryShort)
	limit += limit / (4 * len(r.peers.Voters)) * r.peers.LiveVotersBeforeSelf()
	exceeded := kept.CommandBytes > limit || kept.HasCostlyOldStates
	// A renewal aborts the open commands, which are proposed again. So require that the epoch has executed something.
	// Otherwise, if the open commands alone exceeded the limit, renewals could abort them forever.
	due := exceeded && slices.ContainsFunc(kept.Executed, func(slot epaxos.Slot) bool { return slot > 0 })
	isNeeded := due || kept.BlocksReclaim || kept.HasOldFormat
	return isNeeded && r.proposedIn != r.peers.Epoch
}

// NoteProposed records that this voter has proposed a renewal. No other one is due in the same epoch.
func (r *Renewal) NoteProposed() { r.proposedIn = r.peers.Epoch }

// TotalBytesMax returns the limit for the commands of this epoch and the previous one together. It is above the limit
// of each voter in IsDue.
func (r *Renewal) TotalBytesMax(isMemoryShort bool) int {
	return r.commandBytesMax(isMemoryShort) / 4 * 5
}

// commandBytesMax returns the limit for the commands of this epoch. During an outage, commands are the largest share of
// the memory, so it must shrink like the others. Without an outage, renewals would only cause needless transfers.
func (r *Renewal) commandBytesMax(isMemoryShort bool) int {
	isAbsent := func(p *peers.Peer) bool { return p.IsVoter && p.Suspected && p.IsLateForOurEpoch }
	if isMemoryShort && slices.ContainsFunc(r.peers.All, isAbsent) {
		return r.retainBytes / 2
	}
	return r.retainBytes
}
