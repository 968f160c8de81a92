package replica

import (
	"cmp"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/internal/replica/epochs"
	"github.com/epaxos/epaxos/internal/wire"
)

// The first stage of a merge reads how far each disk has come. It executes nothing, and keeps no commands in memory.

// mergedDisk is a disk with what it had saved before the merge.
type mergedDisk struct {
	Disk
	members         wire.Members
	hasState        bool         // false while the replica is joining
	marks           *graph.Graph // has the executed instances; nil unless the replica votes in the epoch of members
	origin          *wire.Origin // nil unless the state is a copy that the replica has received
	lastGroup       uint64
	stagedEpoch     epaxos.Epoch // of a state that it was receiving, or 0
	newestRequestAt time.Duration
}

func (d *mergedDisk) isVoter() bool { return d.marks != nil }

func readDisks(disks []Disk) ([]*mergedDisk, error) {
	all := make([]*mergedDisk, len(disks))
	for i, disk := range disks {
		all[i] = &mergedDisk{Disk: disk, lastGroup: disk.Config.Store.LastGroup()}
		if err := all[i].read(); err != nil {
			return nil, fmt.Errorf("read %s: %w", disk.Name, err)
		}
	}
	return all, nil
}

func (d *mergedDisk) read() (err error) {
	store := d.Config.Store
	if err := checkNotHalfForced(store); err != nil {
		return err
	}
	if d.members, err = epochs.MembersAt(store, d.Config.Members); err != nil {
		return err
	}
	_, hasSavedMembers, err := store.Get(epochs.StoredMembersKey())
	if err != nil {
		return err
	}
	_, votes, _ := d.members.Find(d.Config.ID)
	d.hasState = hasSavedMembers || votes && d.members.Epoch == 1
	if d.hasState && votes {
		membership := d.members.Membership()
		d.marks = graph.New(membership)
		if _, _, err := restoreMarks(store, membership, d.marks); err != nil {
			return err
		}
	}
	if err := scanGroups(store, d.noteGroup); err != nil {
		return err
	}
	note, err := store.Staged()
	if err != nil || note == nil {
		return err
	}
	staged, err := wire.DecodeStagingProgress(note)
	d.stagedEpoch = staged.Epoch
	return err
}

func (d *mergedDisk) noteGroup(_ uint64, _ int, g *wire.Group) error {
	if g.Origin != nil || len(g.Executed) > 0 {
		d.origin = g.Origin
	}
	d.newestRequestAt = max(d.newestRequestAt, time.Duration(g.NewestRequestMillis)*time.Millisecond)
	for _, record := range g.Records {
		if record.Command == nil {
			continue
		}
		for _, r := range record.Command.Requests {
			acceptedAt := cmp.Or(time.Duration(r.UnixMicros)*time.Microsecond, time.Duration(r.UnixMillis)*time.Millisecond)
			d.newestRequestAt = max(d.newestRequestAt, acceptedAt)
		}
	}
	return nil
}

// scanRecords visits the records of the disk's epoch, oldest first.
func (d *mergedDisk) scanRecords(visit func(*epaxos.Record) error) error {
	err := scanGroups(d.Config.Store, func(_ uint64, _ int, g *wire.Group) error {
		for i := range g.Records {
			if g.Records[i].ID.Epoch != d.members.Epoch {
				continue
			}
			if err := visit(&g.Records[i]); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read %s: %w", d.Name, err)
	}
	return nil
}

// executedCount returns the number of instances that a voter has executed without a gap.
func (d *mergedDisk) executedCount() (count epaxos.Slot) {
	for _, slot := range d.marks.Executed() {
		count += slot
	}
	return count
}
