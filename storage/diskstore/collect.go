package diskstore

import (
	"bytes"
	"errors"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/segment"
)

// collectedPrefix records that the part of the value log before firstKeptRecord is no longer needed for the states from
// sinceGroup on.
type collectedPrefix struct {
	firstKeptRecord uint64
	sinceGroup      uint64
	copiedBytes     int64 // valueLog.copiedBytes when the prefix was complete
}

// prefixDeletionsMax returns how many of valueLog.collectedPrefixes the save of a batch is allowed to delete. The
// number is small, so that a save rarely waits for the removal of files. It still keeps up, because a save adds at most
// one.
func prefixDeletionsMax(batch *storage.Batch) int {
	if batch.CollectEagerly {
		return 8
	}
	return 2
}

// firstValueRecordAfter returns the oldest record of the value log that any state needs after a batch.
func (s *Store) firstValueRecordAfter(batch *storage.Batch) uint64 {
	first := s.meta.values.firstRecord
	for i, p := range s.values.collectedPrefixes {
		if i == prefixDeletionsMax(batch) || !s.retention.IsFloorAtLeast(p.sinceGroup) {
			break
		}
		first = p.firstKeptRecord
	}
	return first
}

// collectValueLogGarbage deletes the oldest part of the value log if more than half of it is garbage. Values that are
// still needed are copied to the end. It must be called before other goroutines learn of the group that was just saved,
// because it writes the new pointers in the Badger version of this group. With CollectEagerly, it already starts when a
// ninth of the value log is garbage.
func (s *Store) collectValueLogGarbage(number uint64, batch *storage.Batch) error {
	v := &s.values
	for len(v.collectedPrefixes) > 0 && v.collectedPrefixes[0].firstKeptRecord <= s.meta.values.firstRecord {
		// No readable state needs the values before firstKeptRecord any more.
		if err := v.log.Drop(v.collectedPrefixes[0].firstKeptRecord); err != nil {
			return err
		}
		v.collectedPrefixes = v.collectedPrefixes[1:]
	}
	if !s.mayCollectValues(batch.CollectEagerly) {
		return nil
	}
	step := s.collectBudget(batch)
	step.work -= v.excessWork
	next, rewrites, err := s.findLiveValues(&step)
	v.excessWork = max(-step.work, 0)
	if err != nil {
		return translateLogError(err)
	}
	for _, generation := range []byte{s.meta.generation, s.stagedState.record.generation} { // may be the same
		err := s.commitWrites(lastVersion(number), generation, rewrites[generation])
		if errors.Is(err, storage.ErrNoSpace) {
			return nil // the next call tries again
		}
		if err != nil {
			return err
		}
		for _, w := range rewrites[generation] {
			v.copiedBytes += int64(w.Bytes())
		}
		delete(rewrites, generation)
	}
	if !next.SameSegment(v.collectFrom) { // only whole segments can be deleted
		v.collectedPrefixes = append(v.collectedPrefixes, collectedPrefix{next.NextRecord(), number, v.copiedBytes})
	}
	v.collectFrom = next
	return nil
}

// valueCollectionBudget is the budget for one step of collectValueLogGarbage, which ends when either part is used up.
type valueCollectionBudget struct {
	bytes int // in the value log; the live values of a step are in memory at the same time
	work  int // its time, as the number of bytes that could be copied instead
}

// collectBudget returns how much collectValueLogGarbage is allowed to do after the save of a batch. The budget grows
// with the large values of this batch, so a writer does not wait longer because of what others have stored. If the old
// values take much more work for each byte than the new ones, the step ends early, and garbage piles up for a while.
func (s *Store) collectBudget(batch *storage.Batch) valueCollectionBudget {
	// bytesFactor * workFactor must exceed the highest collectWork for one byte, which is 14.5 with execution.KeyBytesMax.
	// Otherwise, a writer who always chooses the other kind of values than those being collected could let the log grow
	// for ever.
	const bytesFactor, workFactor = 3, 5
	least := collectWorkMin
	switch {
	case batch.CollectEagerly:
		least = int(s.opts.MemTableBytes)
	case len(batch.Writes) == 0:
		least = int(s.opts.MemTableBytes / 2)
	}
	step := valueCollectionBudget{bytes: least, work: least}
	for i := range batch.Writes {
		if w := &batch.Writes[i]; isLargeValue(w) {
			step.bytes += bytesFactor * w.Bytes()
			step.work += workFactor * collectWork(w.Key, w.Value)
		}
	}
	return step
}

// collectWork returns the time for collecting a value, as the number of bytes that could be copied instead. Each value
// needs a lookup in Badger, and its key must then be written, flushed and compacted again.
func collectWork(key, value []byte) int {
	const lookupWork, keyFactor = 2 << 10, 16
	return lookupWork + keyFactor*len(key) + len(value)
}

// findLiveValues reads on in the value log until the step is used up or the log ends. It returns the record with which
// the next step begins, and the live values by generation.
func (s *Store) findLiveValues(
	step *valueCollectionBudget,
) (next segment.ScrubCursor, live map[byte][]storage.Write, err error) {
	next, live = s.values.collectFrom, map[byte][]storage.Write{}
	visit := func(storedKey []byte, at segment.Location, value []byte) error {
		step.bytes -= valueLogEntryBytes(storedKey, len(value))
		step.work -= collectWork(storedKey, value)
		generation, staged := storedKey[1], &s.stagedState.record
		if generation != s.meta.generation && (!staged.hasStagedState || generation != staged.generation) {
			return nil
		}
		p, found, err := s.pointerOf(storedKey)
		if found && p.location == at {
			moved := storage.Write{Key: bytes.Clone(storedKey[2:]), Value: bytes.Clone(value)}
			live[generation] = append(live[generation], moved)
		}
		return err
	}
	hasBudget := func() bool { return step.bytes > 0 && step.work > 0 }
	for atEnd := false; err == nil && !atEnd && hasBudget(); {
		next, atEnd, err = s.values.log.Scrub(next, collectWorkMin/4, func(at segment.Location, body []byte) error {
			return eachValue(at, body, visit)
		})
	}
	return next, live, err
}

// mayCollectValues reports whether the value log has enough garbage, and the space would be freed soon.
func (s *Store) mayCollectValues(eager bool) bool {
	live := s.stateSummary.valueLogBytes + s.stagedState.total.valueLogBytes
	tolerated := live
	if eager {
		tolerated = live / 8
	}
	v := &s.values
	copyBytesMax := min(v.waitingCopyBytesMax, s.bytesAboveReserve()/4)
	if c := v.collectedPrefixes; len(c) > 0 && v.copiedBytes-c[0].copiedBytes >= copyBytesMax {
		return false
	}
	return uint64(v.log.BytesFrom(v.collectFrom)) > live+tolerated+uint64(8*s.opts.MemTableBytes)
}
