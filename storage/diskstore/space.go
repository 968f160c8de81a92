package diskstore

import (
	"errors"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
)

// requireSpaceForBatch is requireSpace for all that the save of a batch writes.
func (s *Store) requireSpaceForBatch(batch *storage.Batch) error {
	reserve := s.opts.FreeReserveBytes
	collected := s.values.collectedPrefixes
	releases := batch.Hold == storage.HoldNone || batch.KeepFrom > s.meta.keptGroup && len(batch.Writes) == 0
	if releases || len(collected) > 0 && s.retention.IsFloorAtLeast(collected[0].sinceGroup) {
		reserve /= 2 // this batch helps to free old states, so it may use half of the reserve
	}
	bytes := batch.Bytes()
	if batch.Merge {
		// Staged keys skip the log, so they are written twice. Short ones take more than that in a table.
		staged := s.stagedState.total
		bytes += int(max(2*staged.bytes, staged.tableBytes+staged.valueLogBytes)) / diskBytesPerSavedByte
		if s.flattener.isRunning() {
			s.flattener.noteWriteLoad(bytes) // cancel Flatten if the space that it needs prevents the merge
			reserve = s.reserveForTransfers()
		}
	}
	return s.requireSpace(reserve, bytes)
}

// reserveForTransfers returns the space that staging and merging must leave free. It includes the output of a running
// Flatten. Otherwise, the transfer and Flatten could each wait for the space that the other has taken.
func (s *Store) reserveForTransfers() uint64 {
	if s.flattener.isRunning() {
		return s.opts.FreeReserveBytes + max(s.flattener.run.bytesMax, s.flattenBytesMax())
	}
	return s.opts.FreeReserveBytes
}

// requireSpace returns ErrNoSpace if there is no room for this much above a reserve. Any other error stops the store.
func (s *Store) requireSpace(reserve uint64, bytes int) error {
	err := s.checkSpace(reserve, bytes)
	if errors.Is(err, storage.ErrNoSpace) { // wait for pending deletions first: on this error, the caller drops snapshots
		if err = errors.Join(s.log.AwaitRemovals(), s.values.log.AwaitRemovals()); err == nil {
			err = s.checkSpace(reserve, bytes)
		}
	}
	if err != nil && !errors.Is(err, storage.ErrNoSpace) {
		return s.fail(err)
	}
	return err
}

// checkSpace returns ErrNoSpace if writing this many bytes could leave less than the reserve. It must precede the
// write: Badger maps sparse files into memory, so on a full disk it would be killed by SIGBUS instead of returning an
// error.
func (s *Store) checkSpace(reserve uint64, bytes int) error {
	if err := s.measureFreeBytes(); err != nil {
		return err
	}
	return files.RequireSpace(s.opts.Dir, s.usage.freeBytes.Load(), reserve+diskBytesPerSavedByte*uint64(bytes))
}

func (s *Store) measureFreeBytes() error {
	free, err := s.freeBytes()
	if err == nil {
		s.usage.freeBytes.Store(free)
	}
	return err
}

// bytesAboveReserve returns the space that was left for saves at the last one. It may be negative.
func (s *Store) bytesAboveReserve() int64 {
	return int64(s.usage.freeBytes.Load() - s.opts.FreeReserveBytes)
}

// updateHeadroom computes storage.Usage.HeadroomBytes (decision "Headroom").
func (s *Store) updateHeadroom() {
	// One table can overlap all others, and a compaction keeps its inputs until it has written all outputs.
	compaction, fullCopy := s.db.TableFileBytes(), s.stateSummary.tableBytes+s.stateSummary.valueLogBytes
	s.usage.compactionBytes.Store(compaction)
	deleteAll := 2 * s.stateSummary.deletionBytes // the caller adds a tombstone for each key
	s.usage.headroomBytes.Store(compaction + fullCopy + deleteAll)
}
