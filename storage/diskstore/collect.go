package diskstore

import (
	"bytes"
	"errors"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/segment"
)

// collectedPrefix records that the part of the value log before firstKept is no longer needed for the states from
// sinceGroup on.
type collectedPrefix struct {
	firstKept  uint64
	sinceGroup uint64
}

// collectWorkMin is the least collectWork for each change of the state if there is too much garbage.
const collectWorkMin = 256 << 10

// collectedPrefixesMax limits how many collected prefixes may wait for their deletion because an old state still needs
// them. At the limit, collectValues pauses. Copying more values would free nothing, and the copies would take space and
// count as changes since that old state.
const collectedPrefixesMax = 8

// collectValues deletes the oldest part of the value log if more than half of it is garbage. Values that are still
// needed are copied to the end. It must be called before other goroutines learn of the group that was just saved,
// because it writes the new pointers in the Badger version of this group. With CollectEagerly, it already starts when a
// ninth of the value log is garbage.
func (s *Store) collectValues(number uint64, batch *storage.Batch) error {
	v := &s.values
	for len(v.collectedPrefixes) > 0 && v.collectedPrefixes[0].firstKept <= s.meta.values.firstRecord {
		// No readable state needs the values before firstKept any more.
		if err := v.log.Drop(v.collectedPrefixes[0].firstKept); err != nil {
			return err
		}
		v.collectedPrefixes = v.collectedPrefixes[1:]
	}
	if !s.mayCollectValues(batch.CollectEagerly) {
		return nil
	}
	if v.workLeft = min(v.workLeft, 0) + s.collectBudget(batch); v.workLeft <= 0 {
		return nil
	}
	next, rewrites, err := s.findLiveValues()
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
		delete(rewrites, generation)
	}
	if !next.SameSegment(v.collectFrom) { // only whole segments can be deleted
		v.collectedPrefixes = append(v.collectedPrefixes, collectedPrefix{next.Number(), number})
	}
	v.collectFrom = next
	return nil
}

// collectBudget returns the collectWork that may follow the save of a batch. It is a multiple of the work for the new
// values, so the time depends on the batch, and not on what others have stored. Twice this work keeps up if the live
// values are as cheap to move as the new ones. If they have much longer keys, garbage piles up, and we do more.
func (s *Store) collectBudget(batch *storage.Batch) int {
	work, factor := collectWorkMin, 2
	if s.hasGarbageAbove(s.liveValueBytes() * 3 / 2) {
		factor = 5
	}
	for i := range batch.Writes {
		if w := &batch.Writes[i]; isLargeValue(w) {
			work += factor * collectWork(w.Key, w.Value)
		}
	}
	switch {
	case batch.CollectEagerly:
		return max(work, int(s.opts.MemTableBytes))
	case len(batch.Writes) == 0 && (s.opts.Busy == nil || !s.opts.Busy()):
		return int(s.opts.MemTableBytes / 2)
	}
	return work
}

// collectWork returns the time for collecting a value, as the number of bytes that could be copied instead. Each value
// needs a lookup in Badger, and its key must then be written, flushed and compacted again.
func collectWork(key, value []byte) int {
	const lookupWork, keyFactor = 2 << 10, 16
	return lookupWork + keyFactor*len(key) + len(value)
}

// findLiveValues reads on in the value log until workLeft is used up or the log ends. It returns the record with which
// the next step begins, and the live values by generation.
func (s *Store) findLiveValues() (next segment.ScrubCursor, live map[byte][]storage.Write, err error) {
	next, live = s.values.collectFrom, map[byte][]storage.Write{}
	visit := func(storedKey []byte, at segment.Location, value []byte) error {
		s.values.workLeft -= collectWork(storedKey, value)
		generation, staged := storedKey[1], &s.stagedState.record
		if generation != s.meta.generation && (!staged.active || generation != staged.generation) {
			return nil
		}
		p, found, err := s.pointerOf(storedKey)
		if found && p.location == at {
			moved := storage.Write{Key: bytes.Clone(storedKey[2:]), Value: bytes.Clone(value)}
			live[generation] = append(live[generation], moved)
		}
		return err
	}
	for atEnd := false; err == nil && !atEnd && s.values.workLeft > 0; {
		next, atEnd, err = s.values.log.Scrub(next, collectWorkMin/4, func(at segment.Location, body []byte) error {
			return eachValue(at, body, visit)
		})
	}
	return next, live, err
}

// mayCollectValues reports whether the value log has enough garbage, and the space would be freed soon.
func (s *Store) mayCollectValues(eager bool) bool {
	tolerated := s.liveValueBytes()
	if eager {
		tolerated /= 8
	}
	return len(s.values.collectedPrefixes) < collectedPrefixesMax && s.hasGarbageAbove(tolerated)
}

func (s *Store) liveValueBytes() uint64 {
	return s.meta.values.liveBytes + s.stagedState.total.valueLogBytes
}

// hasGarbageAbove reports whether the part of the value log that is not collected yet has more garbage than this, and
// a constant.
func (s *Store) hasGarbageAbove(bytes uint64) bool {
	v := &s.values
	return uint64(v.log.BytesFrom(v.collectFrom)) > s.liveValueBytes()+bytes+uint64(8*s.opts.MemTableBytes)
}

// commitWrites appends large values to the value log, and commits the writes in as many transactions as they need. It
// does not update any summary.
func (s *Store) commitWrites(version uint64, generation byte, writes []storage.Write) error {
	rest, err := s.saveValues(generation, writes)
	for len(rest) > 0 && err == nil {
		part := rest[:countFitting(rest, s.BatchBytesMax()/2)]
		rest = rest[len(part):]
		err = s.transactAt(version, part, func(w *txnWriter) error { return w.writeAll(generation, part) })
	}
	return err
}
