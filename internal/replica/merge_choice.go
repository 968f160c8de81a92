package replica

import (
	"fmt"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The third stage of a merge. A learner has no log of commands, so its state cannot be combined with another. The merge
// takes the one that includes all others, or refuses (rule Z5).

// candidateState is the state of the merged voters, or of one disk that does not vote.
type candidateState struct {
	name        string
	store       storage.Store
	executed    epaxos.ExecutedSlots
	sources     []wire.Origin // it includes the states of these replicas, up to these groups
	isCopy      bool          // whether it is exactly the state of its only source
	nextMembers *wire.Members // set if it has executed the end of the epoch
}

// chooseState returns the state that includes those of all disks of an epoch. voters may be nil.
func chooseState(membership epaxos.Membership, voters *mergedVoters, disks []*mergedDisk) (*candidateState, error) {
	var all []*candidateState
	if voters != nil {
		all = append(all, voters.state())
	}
	for _, d := range disks {
		if !d.isVoter() {
			all = append(all, d.state())
		}
	}
	for _, s := range all {
		if !slices.ContainsFunc(all, func(other *candidateState) bool { return !s.includes(other) }) {
			return s, nil
		}
	}
	return nil, describeDifferences(membership, all)
}

func (m *mergedVoters) state() *candidateState {
	n := m.node
	s := &candidateState{
		store: n.config.Store, nextMembers: n.nextMembers,
		executed: epaxos.ExecutedSlots{Prefix: n.graph.Executed(), Highest: n.graph.HighestExecuted()},
	}
	var names []string
	for _, d := range m.disks {
		names = append(names, d.Name)
		own := wire.Origin{Replica: d.Config.ID, Incarnation: d.Config.Incarnation, Group: d.lastGroup}
		s.sources = append(s.sources, own)
	}
	s.name = strings.Join(names, " with ")
	return s
}

// state returns the state of a disk that does not vote.
func (d *mergedDisk) state() *candidateState {
	s := &candidateState{name: d.Name, store: d.Config.Store}
	if d.origin == nil { // it has executed the end of the previous epoch, and received nothing since
		s.executed = epaxos.NothingExecuted(len(d.members.Voters))
		return s
	}
	s.executed = d.origin.Executed
	s.sources, s.isCopy = []wire.Origin{*d.origin}, true
	return s
}

// includes reports whether a state is certain to include another of the same epoch.
func (s *candidateState) includes(other *candidateState) bool {
	isLaterStateOfSource := func(o wire.Origin) bool {
		source := &other.sources[0]
		return o.Replica == source.Replica && o.Incarnation == source.Incarnation && o.Group >= source.Group
	}
	switch {
	case s.nextMembers != nil || other.nextMembers != nil:
		return s.nextMembers != nil
	case s.store.Checksum() == other.store.Checksum():
		return true
	case other.isCopy && slices.ContainsFunc(s.sources, isLaterStateOfSource):
		return true
	case other.executed.IsKnown() && slices.Max(other.executed.Highest) == 0: // the state with which the epoch began
		return true
	default:
		return s.executed.Covers(other.executed)
	}
}

// describeDifferences returns the error that says what each state may lack.
func describeDifferences(membership epaxos.Membership, all []*candidateState) error {
	var text strings.Builder
	for _, s := range all {
		for _, other := range all {
			if !s.includes(other) {
				fmt.Fprintf(&text, "\n  %s may lack commands of %s: %s", s.name, other.name,
					describeLackingSlots(membership, s.executed, other.executed))
			}
		}
	}
	return fmt.Errorf("%w: the state of a learner can only be taken whole, and no state includes all others:%s",
		ErrCannotMerge, text.String())
}

// describeLackingSlots names the slots that another state may have executed, and a state may not.
func describeLackingSlots(membership epaxos.Membership, own, other epaxos.ExecutedSlots) string {
	if !own.IsKnown() || !other.IsKnown() {
		return "an earlier version has not recorded which ones the learner has"
	}
	var ranges []string
	for column, highest := range other.Highest {
		if first := own.Prefix[column] + 1; first <= highest {
			ranges = append(ranges, fmt.Sprintf("%d to %d of replica %d", first, highest, membership.Voters[column]))
		}
	}
	return "the slots " + strings.Join(ranges, ", ")
}
