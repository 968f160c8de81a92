package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// When the quorum is lost for good, each remaining disk can have writes that the others lack. Merge combines them into
// one state, for a backup. Section Z of docs/internals/protocol has the invariants. The stages are:
//
//  1. Read the members and the executed marks of each disk, and keep those of the newest epoch (merge_disk.go).
//  2. Execute the decisions of all voters on the state of one of them (merge_voters.go).
//  3. Take this state or that of a learner, whichever includes all others (merge_choice.go).
//  4. List the known writes that it lacks (merge_left_out.go).

// ErrCannotMerge means that no state is certain to include all that some disks have executed.
var ErrCannotMerge = errors.New("the directories cannot be merged")

// Disk is the store of a stopped replica, with the configuration that would start it.
type Disk struct {
	Name   string // for errors
	Config Config
}

// Merged is the result of Merge.
type Merged struct {
	Store   storage.Store // that of one of the disks; its newest state is the result
	Members wire.Members  // in this state
	LeftOut []LeftOutWrite
	// HasLaterEpoch is set if the disks show that the epoch of Members has ended (rule Z6).
	HasLaterEpoch bool
	// NewestRequestAt is when the newest request that a disk knows was accepted, as a time since 1970, or 0.
	NewestRequestAt time.Duration
}

// Merge combines the disks of one lineage. It saves its result in one of the stores, and may write to the others. No
// replica can start on them afterwards, so they must be copies.
func Merge(disks []Disk) (*Merged, error) {
	all, err := readDisks(disks)
	if err != nil {
		return nil, err
	}
	members, newest, err := disksOfNewestEpoch(all)
	if err != nil {
		return nil, err
	}
	voters, err := mergeVoters(slices.DeleteFunc(slices.Clone(newest), func(d *mergedDisk) bool { return !d.isVoter() }))
	if err != nil {
		return nil, err
	}
	chosen, err := chooseState(members.Membership(), voters, newest)
	if err != nil {
		return nil, err
	}
	m := &Merged{Store: chosen.store, Members: members}
	if voters != nil {
		m.LeftOut = voters.leftOutOf(chosen)
		m.HasLaterEpoch = voters.hasBlockedEpochEnd()
	}
	if chosen.nextMembers != nil {
		m.Members = *chosen.nextMembers
	}
	for _, d := range all {
		isLaterMember := d.Config.ID >= m.Members.NextReplica
		m.HasLaterEpoch = m.HasLaterEpoch || isLaterMember || d.stagedEpoch > m.Members.Epoch
		m.NewestRequestAt = max(m.NewestRequestAt, d.newestRequestAt)
	}
	return m, nil
}

// disksOfNewestEpoch returns the newest members of which a disk has a state, and all such disks (rule Z1).
func disksOfNewestEpoch(all []*mergedDisk) (members wire.Members, newest []*mergedDisk, err error) {
	var epoch epaxos.Epoch
	for _, d := range all {
		if first := all[0]; d.members.LineageID != first.members.LineageID {
			return members, nil, fmt.Errorf("%w: %s is of lineage %v, and %s of lineage %v: only name those of the "+
				"lineage that you want to keep", ErrCannotMerge, first.Name, first.members.LineageID, d.Name, d.members.LineageID)
		}
		if d.hasState {
			epoch = max(epoch, d.members.Epoch)
		}
	}
	for _, d := range all {
		if d.hasState && d.members.Epoch == epoch {
			newest = append(newest, d)
		}
	}
	if len(newest) == 0 {
		return members, nil, fmt.Errorf("%w: none of them has received a state from its cluster", ErrCannotMerge)
	}
	return newest[0].members, newest, nil
}
