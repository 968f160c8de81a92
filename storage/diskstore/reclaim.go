package diskstore

import (
	"cmp"
	"fmt"
	"runtime"
	"time"

	badger "github.com/dgraph-io/badger/v4"
)

// Garbage is normally collected along with new writes (collect.go, last_level.go). This file frees the space of
// deleted data while there are no writes.

// Reclaim implements storage.Store.
func (s *Store) Reclaim(keepFrom uint64) (needsBatch bool) {
	if s.checkRunning() != nil {
		return false
	}
	// awaits reports whether a batch with KeepFrom set to keepFrom would release the kept states before a group. If it
	// would not, a batch does not help the work that waits for this group.
	awaits := func(group uint64) bool { return s.meta.keptGroup < group && group <= keepFrom }
	if _, stale := s.staleGenerations.first(); stale || s.mayCollectValues(false) {
		return true
	}
	c := s.values.collectedPrefixes
	if len(c) > 0 && (s.retention.FloorReached(c[0].sinceGroup) || awaits(c[0].sinceGroup)) {
		return true
	}
	f := &s.flattener
	quiet := f.isQuiet(time.Now())
	if quiet && f.roundsLeft == 0 {
		s.findReplacedTables()
	}
	if quiet && s.lacksRoomForKeptVersions() {
		f.dueGroup, f.bytesSinceDue = s.LastGroup(), 0
	}
	if quiet && s.shouldFlatten() && s.retention.FloorReached(f.dueGroup) {
		if f.padded {
			f.start(s.db, s.flattenBytesMax()+s.keptBytesMax())
		} else {
			f.needsPadding = true
		}
	}
	return f.needsPadding || f.roundsLeft > 0 && awaits(f.dueGroup)
}

// shouldFlatten reports whether a run is due, and the disk has room for its output.
func (s *Store) shouldFlatten() bool {
	return s.flattener.roundsLeft > 0 && s.bytesAboveReserve() > int64(s.flattenBytesMax())
}

// lacksRoomForKeptVersions reports whether a run must also wait for the states that were kept after dueGroup. It would
// rewrite the versions that these need, which flattenBytesMax does not count.
func (s *Store) lacksRoomForKeptVersions() bool {
	f := &s.flattener
	return f.roundsLeft > 0 && f.bytesSinceDue > f.memTableBytes &&
		s.bytesAboveReserve() <= int64(s.flattenBytesMax()+s.keptBytesMax())
}

// keptBytesMax returns the space for the old versions that the states after dueGroup may need. Short entries take more
// in a table than in a batch. Most versions may be gone already, and a run only writes what Badger has.
func (s *Store) keptBytesMax() uint64 {
	return 2 * uint64(min(s.flattener.bytesSinceDue, s.actualTableBytes()+(memTableCount+1)*s.opts.MemTableBytes))
}

// flattenBytesMax returns the space above the reserve that a run may need. A quarter of the reserve stays free for the
// keep-alives of leases (rule U10).
func (s *Store) flattenBytesMax() uint64 {
	// The index of a table repeats one key of each block. The output has no more of them than the input, or than there are
	// live keys.
	var indexBytes uint64
	for _, table := range s.db.Tables() {
		indexBytes += uint64(table.IndexSz)
	}
	indexBytes = min(indexBytes, s.deletionBytes+s.stagedState.total.deletionBytes)
	return uint64(s.tableBytes()) + indexBytes + s.opts.FreeReserveBytes/4
}

// reserveForTransfers returns the space that staging and merging must leave free. It includes the output of a run, or
// each could wait for the space that the other has taken.
func (s *Store) reserveForTransfers() uint64 {
	if s.flattener.isRunning() {
		return s.opts.FreeReserveBytes + max(s.flattener.run.bytesMax, s.flattenBytesMax())
	}
	return s.opts.FreeReserveBytes
}

// setEager applies Batch.CollectEagerly to the flattener, also for the garbage that it has tolerated so far.
func (s *Store) setEager(eager bool) {
	f := &s.flattener
	begins := eager && !f.eager
	if f.eager = eager; begins && f.roundsLeft == 0 {
		s.findDeletedTables()
	}
}

// ReclaimWaitsFor implements storage.Store.
func (s *Store) ReclaimWaitsFor() (group uint64) {
	if c := s.values.collectedPrefixes; len(c) > 0 && !s.retention.FloorReached(c[0].sinceGroup) {
		return c[0].sinceGroup
	}
	if f := &s.flattener; s.shouldFlatten() && !s.retention.FloorReached(f.dueGroup) {
		return f.dueGroup
	}
	return 0
}

// paddingKeyBytes is close to the size of the longest key that Badger accepts.
const paddingKeyBytes = 60_000

// padIfNeeded writes the padding that makes Flatten rewrite all tables. The padding consists of deletions of keys that
// never exist, before and after all keys of the state, and is large enough to make Badger flush its memory table. The
// resulting table overlaps all others, so Flatten also rewrites the tables of the last level. This is needed because a
// compaction moves deleted data to the last level, instead of dropping it, if an earlier state still needs it. Like
// collectValues, padIfNeeded writes in the version of the group that was just saved.
func (s *Store) padIfNeeded(number uint64) error {
	f := &s.flattener
	if !f.needsPadding {
		return nil
	}
	if f.needsPadding = false; !s.shouldFlatten() {
		return nil // the space has gone since Reclaim
	}
	f.padded, f.dueGroup, f.bytesSinceDue = true, number, 0
	keysPerTxn := max(1, s.BatchBytesMax()/2/paddingKeyBytes)
	for i := 0; int64(i-keysPerTxn)*paddingKeyBytes <= s.opts.MemTableBytes; i += keysPerTxn {
		err := s.transactAt(lastVersion(number), nil, func(w *txnWriter) error {
			err := w.txn.Delete([]byte{prefixState - 1})
			for k := range keysPerTxn {
				err = cmp.Or(err, w.txn.Delete(fmt.Appendf(nil, "%c%0*d", prefixState+1, paddingKeyBytes, i+k)))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// tableBytes returns about how large Badger's tables would be without garbage.
func (s *Store) tableBytes() int64 { return int64(s.stateTableBytes + s.stagedState.total.tableBytes) }

// actualTableBytes returns the size of Badger's tables with their garbage.
func (s *Store) actualTableBytes() (bytes int64) {
	for _, table := range s.db.Tables() {
		bytes += int64(table.UncompressedSize)
	}
	return bytes
}

// findDeletedTables lets the flattener know about all garbage in the tables, whenever it was written.
func (s *Store) findDeletedTables() {
	s.flattener.noteSaved(s.LastGroup(), 0, s.actualTableBytes(), s.tableBytes())
}

// usualGarbageMemTables is the garbage that level 0 and the base level can have at any time, in memory tables.
const usualGarbageMemTables = 16

// tableBytesTolerated returns the size of Badger's tables above which we make it free their garbage.
func (s *Store) tableBytesTolerated() int64 {
	return 2*s.tableBytes() + usualGarbageMemTables*s.opts.MemTableBytes
}

// findReplacedTables lets the flattener know about deleted data if the state has not shrunk, as in a queue. It only
// looks after many writes, so that an idle store does not keep flattening if our estimate is too low.
func (s *Store) findReplacedTables() {
	f := &s.flattener
	if f.unmeasuredBytes < usualGarbageMemTables*s.opts.MemTableBytes {
		return
	}
	f.unmeasuredBytes = 0
	if actual := s.actualTableBytes(); actual > f.withGarbage(s.tableBytes())+usualGarbageMemTables*f.memTableBytes {
		f.noteSaved(s.LastGroup(), 0, actual, s.tableBytes())
	}
}

// quietPeriodDefault is how long a store must have few writes before it flattens.
const quietPeriodDefault = 10 * time.Second

// flattener merges all levels of Badger after most of their data was deleted. Badger itself only compacts a level when
// it is full, so the deletions would never meet the keys that they delete.
type flattener struct {
	log           *badgerLogger
	memTableBytes int64
	quietPeriod   time.Duration
	eager         bool // Batch.CollectEagerly of the last change

	peakBytes     int64  // the largest size of the state in Badger since a run has last become due or ended
	roundsLeft    int    // each round writes padding (see padIfNeeded), and then runs Flatten
	dueGroup      uint64 // the next padding or run waits until no state before this group is readable
	bytesSinceDue int64  // written to Badger or deleted there after dueGroup
	needsPadding  bool
	padded        bool

	periodStart     time.Time
	writtenBytes    int64 // bytes saved or staged since periodStart
	unmeasuredBytes int64 // bytes written to Badger since findReplacedTables has last looked

	run *flattenRun // nil if none is under way
}

// flattenRounds is the number of times that we pad and flatten. One round is not enough: on its way to the last level,
// the table with the padding may be split, and then no longer overlaps all tables there.
const flattenRounds = 2

// flattenRun is a call of Badger's Flatten.
type flattenRun struct {
	bytesMax uint64 // the space that it may need; later deletes do not reduce its output
	dueGroup uint64
	finished bool // whether Flatten has completed; valid after done is closed
	done     chan struct{}
}

// withGarbage returns the size that tables with this much live data may have before a run is due.
func (f *flattener) withGarbage(liveBytes int64) int64 {
	if f.eager { // new data is refused, so no later writes free the garbage
		return liveBytes + liveBytes/8
	}
	return 2 * liveBytes
}

// noteSaved records a change of the state that has written badgerBytes to Badger. before and after are the sizes of the
// keys and values there.
func (f *flattener) noteSaved(group uint64, badgerBytes int, before, after int64) {
	f.peakBytes = max(f.peakBytes, before, after)
	if badgerBytes > 0 { // otherwise, before includes garbage
		f.bytesSinceDue += int64(badgerBytes) + max(before-after, 0)
	}
	if after < before && f.peakBytes > f.withGarbage(after)+f.memTableBytes {
		f.roundsLeft, f.dueGroup, f.bytesSinceDue, f.padded = flattenRounds, group, 0, false
		f.peakBytes = after // otherwise, each further delete would postpone the run
	}
}

// noteLoad records a saved batch, of which badgerBytes went to Badger. While new data is refused, nothing else counts:
// the log and large values make no collection in Badger advance, so they would keep the disk full.
func (f *flattener) noteLoad(batchBytes, badgerBytes int) {
	if f.eager {
		f.noteWritten(badgerBytes)
	} else {
		f.noteWritten(batchBytes)
	}
}

// noteWritten cancels the run if there are many new writes, because it would keep rewriting the last level.
func (f *flattener) noteWritten(bytes int) {
	if f.writtenBytes += int64(bytes); f.writtenBytes > f.memTableBytes && f.run != nil {
		f.log.flattenCancelled.Store(true)
	}
}

// isRunning reports whether a run has begun and not ended. A cancelled one first finishes its compaction.
func (f *flattener) isRunning() bool {
	if f.run == nil {
		return false
	}
	select {
	case <-f.run.done:
		return false
	default:
		return true
	}
}

// isQuiet reports whether a period with few writes has just ended, and no run is under way.
func (f *flattener) isQuiet(now time.Time) bool {
	if now.Sub(f.periodStart) < f.quietPeriod {
		return false
	}
	// While new data is refused, keep-alives and claims must not prevent a run. More writes advance collectLastLevel.
	quiet := f.writtenBytes < f.memTableBytes/8 || f.eager && f.writtenBytes < f.memTableBytes
	f.periodStart, f.writtenBytes = now, 0
	if f.isRunning() {
		if !quiet { // Flatten begins again with each new table, so it might never end
			f.log.flattenCancelled.Store(true)
		}
		return false
	}
	if f.run != nil {
		if f.run.finished && f.run.dueGroup == f.dueGroup {
			f.peakBytes, f.roundsLeft, f.padded = 0, f.roundsLeft-1, false
		}
		f.run = nil
	}
	return quiet
}

func (f *flattener) start(db *badger.DB, bytesMax uint64) {
	f.run = &flattenRun{dueGroup: f.dueGroup, bytesMax: bytesMax, done: make(chan struct{})}
	f.log.flattenCancelled.Store(false)
	go f.flatten(db, f.run)
}

func (f *flattener) flatten(db *badger.DB, run *flattenRun) {
	defer close(run.done)
	err := catchPanic("compact", func() error { return db.Flatten(1) })
	if isFailure(err) {
		f.log.Errorf("free the space of deleted keys: %v", err)
	}
	run.finished = err == nil
}

// stop cancels the current run, and waits until it has ended or Badger has failed.
func (f *flattener) stop() {
	if f.run == nil {
		return
	}
	f.log.flattenCancelled.Store(true)
	select {
	case <-f.run.done:
	case <-f.log.failed:
	}
}

// flattenStepFormat is logged by the goroutine of Flatten before each compaction, and by no other.
const flattenStepFormat = "Attempting to compact with %+v\n"

// exitIfFlattenCancelled ends a cancelled run between two compactions. Flatten offers no other way to stop it. Its
// deferred call restarts the usual compactions.
func (l *badgerLogger) exitIfFlattenCancelled(format string) {
	if format == flattenStepFormat && l.flattenCancelled.Load() {
		runtime.Goexit()
	}
}
