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
	name  string
	store storage.Store
	// It has executed all slots up to prefix, and none above highest. Both are nil if that is unknown.
	prefix, highest epaxos.Dependencies
	sources         []wire.Origin // it includes the states of these replicas, up to these groups
	isCopy          bool          // whether it is exactly the state of its only source
	nextMembers     *wire.Members // set if it has executed the end of the epoch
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
		store: n.config.Store, prefix: n.graph.Executed(), highest: n.graph.HighestExecuted(), nextMembers: n.nextMembers,
	}
	var names []string
	for _, d := range m.disks {
		names = append(names, d.Name)
		s.sources = append(s.sources, wire.Origin{Replica: d.Config.ID, Incarnation: d.Config.Incarnation, Group: d.lastGroup})
	}
	s.name = strings.Join(names, " with ")
	return s
}

// state returns the state of a disk that does not vote.
func (d *mergedDisk) state() *candidateState {
	s := &candidateState{name: d.Name, store: d.Config.Store}
	if d.origin == nil { // it has executed the end of the previous epoch, and received nothing since
		s.prefix = make(epaxos.Dependencies, len(d.members.Voters))
		s.highest = s.prefix
		return s
	}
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
	default:
		return other.highest != nil && len(s.slotsThatItMayLack(other)) == 0
	}
}

// slotRange is a range of slots in a column, including both ends.
type slotRange struct {
	column   int
	from, to epaxos.Slot
}

// slotsThatItMayLack returns the slots that another state may have executed, and this one may not.
func (s *candidateState) slotsThatItMayLack(other *candidateState) (lacking []slotRange) {
	for column, highest := range other.highest {
		var executed epaxos.Slot
		if s.prefix != nil {
			executed = s.prefix[column]
		}
		if executed < highest {
			lacking = append(lacking, slotRange{column, executed + 1, highest})
		}
	}
	return lacking
}

// describeDifferences returns the error that says what each state may lack.
func describeDifferences(membership epaxos.Membership, all []*candidateState) error {
	var text strings.Builder
	for _, s := range all {
		for _, other := range all {
			if s.includes(other) {
				continue
			}
			if other.highest == nil {
				fmt.Fprintf(&text, "\n  %s may lack commands of %s, which has not recorded how far its state reaches", s.name, other.name)
				continue
			}
			var slots []string
			for _, r := range s.slotsThatItMayLack(other) {
				slots = append(slots, fmt.Sprintf("%d to %d of replica %d", r.from, r.to, membership.Voters[r.column]))
			}
			fmt.Fprintf(&text, "\n  %s may lack these commands of %s: %s", s.name, other.name, strings.Join(slots, ", "))
		}
	}
	return fmt.Errorf("%w: the state of a learner can only be taken whole, and no state includes all others:%s",
		ErrCannotMerge, text.String())
}
