package diskstore

import (
	"time"

	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// This file frees the garbage in Badger's tables. While there are writes, compactions do this with the help of
// fillers. Without writes, Reclaim has all levels merged.

// Reclaim implements storage.Store.
func (s *Store) Reclaim(keepFrom uint64) (needsBatch bool) {
	if s.checkRunning() != nil {
		return false
	}
	// awaits reports whether a batch with KeepFrom set to keepFrom would release the kept states before a group. If it
	// would not, a batch does not help the work that waits for this group.
	awaits := func(group uint64) bool { return s.meta.keptGroup < group && group <= keepFrom }
	if _, stale := s.generationsToDelete.first(); stale || s.mayCollectValues(false) {
		return true
	}
	c := s.values.collectedPrefixes
	if len(c) > 0 && (s.retention.IsFloorAtLeast(c[0].sinceGroup) || awaits(c[0].sinceGroup)) {
		return true
	}
	f := &s.flattener
	quiet := f.endPeriodAndCheckQuiet(time.Now())
	if quiet && f.roundsLeft == 0 {
		s.noteGarbageAfterWrites()
	}
	if quiet && s.lacksRoomForKeptVersions() {
		f.dueGroup, f.bytesSinceDue = s.LastGroup(), 0
	}
	if quiet && s.shouldFlatten() && s.retention.IsFloorAtLeast(f.dueGroup) {
		if f.hasSpanningTable {
			f.start(s.db, s.flattenBytesMax()+s.keptVersionBytesMax())
		} else {
			f.needsSpanningTable = true
		}
	}
	return f.needsSpanningTable || f.roundsLeft > 0 && awaits(f.dueGroup)
}

// shouldFlatten reports whether Badger's levels are due to be merged, and the disk has room for its output.
func (s *Store) shouldFlatten() bool {
	return s.flattener.roundsLeft > 0 && s.bytesAboveReserve() > int64(s.flattenBytesMax())
}

// lacksRoomForKeptVersions reports whether flattening must also wait until the states that were kept after dueGroup are
// released. It would rewrite the old versions that these states need, which flattenBytesMax does not count.
func (s *Store) lacksRoomForKeptVersions() bool {
	f := &s.flattener
	hasManyNewWrites := f.roundsLeft > 0 && f.bytesSinceDue > f.memTableBytes
	return hasManyNewWrites && s.bytesAboveReserve() <= int64(s.flattenBytesMax()+s.keptVersionBytesMax())
}

// keptVersionBytesMax returns the space for the old versions that the states after dueGroup may need. Short entries
// take more in a table than in a batch. Most versions may be gone already, and a run only writes what Badger has.
func (s *Store) keptVersionBytesMax() uint64 {
	storedBytes := s.actualTableBytes() + (engine.MemTableCount+1)*s.opts.MemTableBytes
	return 2 * uint64(min(s.flattener.bytesSinceDue, storedBytes))
}

// flattenBytesMax returns the space above the reserve that flattening can need. A quarter of the reserve stays free for
// the keep-alives of leases (rule U10).
func (s *Store) flattenBytesMax() uint64 {
	// The index of a table repeats one key of each block. The output has no more of them than the input, or than there are
	// live keys.
	_, allIndexBytes := s.db.TableBytes()
	indexBytes := min(uint64(allIndexBytes), s.stateSummary.deletionBytes+s.stagedState.total.deletionBytes)
	return uint64(s.liveTableBytes()) + indexBytes + s.opts.FreeReserveBytes/4
}

// setCollectsEagerly applies Batch.CollectEagerly to the flattener, also for the garbage that it has tolerated so far.
func (s *Store) setCollectsEagerly(eager bool) {
	f := &s.flattener
	begins := eager && !f.collectsEagerly
	f.collectsEagerly = eager
	if begins && f.roundsLeft == 0 {
		s.noteTableGarbage()
	}
}

// ReclaimWaitsFor implements storage.Store.
func (s *Store) ReclaimWaitsFor() (group uint64) {
	if c := s.values.collectedPrefixes; len(c) > 0 && !s.retention.IsFloorAtLeast(c[0].sinceGroup) {
		return c[0].sinceGroup
	}
	if f := &s.flattener; s.shouldFlatten() && !s.retention.IsFloorAtLeast(f.dueGroup) {
		return f.dueGroup
	}
	return 0
}

// writeSpanningDeletionsIfDue commits the deletions that make the next Flatten rewrite all tables, if Reclaim has asked
// for them.
func (s *Store) writeSpanningDeletionsIfDue(number uint64) error {
	f := &s.flattener
	if !f.needsSpanningTable {
		return nil
	}
	f.needsSpanningTable = false
	if !s.shouldFlatten() {
		return nil // the space has gone since Reclaim
	}
	f.hasSpanningTable = true
	f.dueGroup = number
	f.bytesSinceDue = 0
	for entries := range s.db.SpanningDeletions(prefixState) {
		if err := s.commit(lastVersion(number), entries); err != nil {
			return err
		}
	}
	return nil
}

// commitFillersIfDue commits the next fillers, if more than half of the oldest tables is garbage. Readers see them as
// the deletions of keys that never existed.
func (s *Store) commitFillersIfDue(number uint64) error {
	fillers := s.db.Fillers(prefixState, lastVersion(s.retention.Floor()), s.tableBytesTolerated())
	if len(fillers) == 0 || s.checkSpace(s.opts.FreeReserveBytes, int(s.opts.MemTableBytes)) != nil {
		return nil
	}
	return s.commitAll(lastVersion(number), fillers)
}

// noteWrittenToTables must be called for the entries that can replace data, including staged and merged ones.
func (s *Store) noteWrittenToTables(bytes int) {
	s.db.NoteWritesForFillers(bytes)
	s.flattener.bytesSinceGarbageCheck += int64(bytes)
}

// liveTableBytes returns about how large Badger's tables would be without garbage.
func (s *Store) liveTableBytes() int64 {
	return int64(s.stateSummary.tableBytes + s.stagedState.total.tableBytes)
}

// actualTableBytes returns the size of Badger's tables with their garbage.
func (s *Store) actualTableBytes() int64 {
	entries, _ := s.db.TableBytes()
	return entries
}

// noteTableGarbage lets the flattener know about all garbage in the tables, whenever it was written.
func (s *Store) noteTableGarbage() {
	s.flattener.noteStateSizeChange(s.LastGroup(), 0, s.actualTableBytes(), s.liveTableBytes())
}

// tableBytesTolerated returns the size of Badger's tables above which we make it free their garbage.
func (s *Store) tableBytesTolerated() int64 {
	return 2*s.liveTableBytes() + usualGarbageMemTables*s.opts.MemTableBytes
}

// noteGarbageAfterWrites lets the flattener know about deleted data if the state has not shrunk, as in a queue. It only
// looks after many writes, so that an idle store does not keep flattening if our estimate is too low.
func (s *Store) noteGarbageAfterWrites() {
	f := &s.flattener
	if f.bytesSinceGarbageCheck < usualGarbageMemTables*s.opts.MemTableBytes {
		return
	}
	f.bytesSinceGarbageCheck = 0
	actual := s.actualTableBytes()
	if actual > f.toleratedTableBytes(s.liveTableBytes())+usualGarbageMemTables*f.memTableBytes {
		f.noteStateSizeChange(s.LastGroup(), 0, actual, s.liveTableBytes())
	}
}
