package diskstore

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/epaxos/epaxos/storage"
)

// Save implements storage.Store. Large values are appended to the value log and the group to the log, before the
// changes of the state are committed to Badger. If the process is killed before that, Open removes the group. This is
// safe because it hasn't been acknowledged to anyone yet. The values are then garbage.
func (s *Store) Save(batch storage.Batch) error {
	if err := s.checkRunning(); err != nil {
		return err
	}
	number := s.lastGroup.Load() + 1
	merged, err := s.checkBatch(number, &batch)
	if err != nil {
		return err
	}
	if err := cmp.Or(s.badgerLogger.err(), s.runStepHook()); err != nil {
		return s.fail(err)
	}
	changes, c := batch.ChangesState(), preparedBatch{checksums: s.checksums}
	err = s.log.Reserve(int64(len(batch.Group) + checksumsBytes))
	if err == nil && changes {
		c, err = s.prepareBatch(&batch, merged)
	}
	if err == nil {
		err = s.appendGroup(logTag{s.meta.appliedGroup, changes}, batch.Group, c.checksums)
	}
	if err = translateLogError(err); errors.Is(err, storage.ErrNoSpace) {
		return err
	}
	if err != nil {
		return s.fail(fmt.Errorf("storage: save group %d: %w", number, err))
	}
	s.deletedRuns.applyBatch(number, &batch)
	if changes {
		s.setEager(batch.CollectEagerly)
		before := s.tableBytes()
		err := s.applyBatch(number, &batch, c)
		if err == nil {
			err = s.collectValues(number, &batch)
		}
		if err == nil {
			err = s.collectLastLevel(number)
		}
		if err == nil {
			err = s.padIfNeeded(number)
		}
		if err != nil {
			return s.fail(fmt.Errorf("storage: save the changes of group %d: %w", number, err))
		}
		badgerBytes := storage.BatchBytesOverhead + txnBytes(c.writes)
		s.flattener.noteSaved(number, badgerBytes, before, s.tableBytes())
		s.flattener.noteLoad(batch.Bytes(), badgerBytes)
	}
	// The mark must be written after the group, so that it is never ahead of what is durable.
	if err := s.mark.set(number); err != nil {
		return s.fail(err)
	}
	s.lastGroup.Store(number)
	if batch.DropGroups > 0 {
		if err := s.log.Drop(s.meta.firstGroup); err != nil {
			return s.fail(fmt.Errorf("storage: delete old groups: %w", err))
		}
	}
	s.discardVersionsBefore(s.retention.Publish(number, batch, s.meta.generation, s.checksums.state))
	return nil
}

// checkBatch returns the errors of Save that leave the store as it is. For a batch that merges or has a checksum, it
// also returns the checksum and the size of the resulting state.
func (s *Store) checkBatch(number uint64, batch *storage.Batch) (result summary, err error) {
	if err := batch.Validate(s.opts.SaveBytesMax, number-s.meta.firstGroup); err != nil {
		return result, err
	}
	if (batch.Adopt || batch.Merge) && !s.stagedState.record.active {
		return result, storage.ErrNotStaged
	}
	if err := s.retention.CheckKeep(number, batch); err != nil {
		return result, err
	}
	reserve, bytes, collected := s.opts.FreeReserveBytes, batch.Bytes(), s.values.collectedPrefixes
	releases := batch.Hold == storage.HoldNone || batch.KeepFrom > s.meta.keptGroup && len(batch.Writes) == 0
	if releases || len(collected) > 0 && s.retention.FloorReached(collected[0].sinceGroup) {
		reserve /= 2 // this batch helps to free old states, so it may use half of the reserve
	}
	if batch.Merge {
		// Staged keys skip the log, so they are written twice. Short ones take more than that in a table.
		staged := s.stagedState.total
		bytes += int(max(2*staged.bytes, staged.tableBytes+staged.valueLogBytes)) / spaceFactor
		if s.flattener.isRunning() {
			s.flattener.noteWritten(bytes) // the run must end if it keeps the merge out
			reserve = s.reserveForTransfers()
		}
	}
	if err := s.requireSpaceAbove(reserve, bytes); err != nil || !batch.Merge && batch.Checksum == nil {
		return result, err
	}
	if result, err = s.summaryAfter(batch); err != nil {
		return result, s.fail(fmt.Errorf("storage: compute the checksum of group %d: %w", number, err))
	}
	if batch.Checksum != nil && *batch.Checksum != result.checksum {
		return result, storage.ErrChecksum
	}
	return result, nil
}

// appendGroup makes a group and its checksums durable.
func (s *Store) appendGroup(tag logTag, group []byte, c checksums) error {
	_, err := s.log.Append(tag.encode(), group, c.append(make([]byte, 0, checksumsBytes)))
	return err
}

// preparedBatch contains the changes to be made in Badger for a batch.
type preparedBatch struct {
	generation    byte
	writes        []storedWrite
	values        valuesMeta
	checksums     checksums
	stateBytes    uint64
	tableBytes    uint64
	deletionBytes uint64
}

// prepareBatch saves the large values of a batch, and computes the checksums. merged is the result of checkBatch.
func (s *Store) prepareBatch(batch *storage.Batch, merged summary) (c preparedBatch, err error) {
	c.generation, c.values, c.checksums = s.meta.generation, s.meta.values, s.checksums
	total := s.summary()
	if batch.Merge {
		total = merged
	}
	if batch.Adopt {
		c.generation, total = s.stagedState.record.generation, s.stagedState.total
		s.cache.clear() // it may have entries of an earlier generation with the same number
	}
	if c.writes, err = s.saveValues(c.generation, lastWritePerKey(batch.Writes)); err != nil {
		return c, err
	}
	total, err = s.summaryAfterWrites(total, c.generation, c.writes)
	c.checksums.state, c.stateBytes, c.values.liveBytes = total.checksum, total.bytes, total.valueLogBytes
	c.tableBytes, c.deletionBytes = total.tableBytes, total.deletionBytes
	if batch.Hold == storage.HoldThis {
		c.checksums.held = total.checksum
	}
	c.values.lastRecord = s.values.log.Last()
	for i, p := range s.values.collectedPrefixes {
		if i == prefixesToDelete(batch) || !s.retention.FloorReached(p.sinceGroup) {
			break
		}
		c.values.firstRecord = p.firstKept
	}
	return c, err
}

// logTag is stored with each group in the log. It contains the previous group that changed the state, and whether
// this one does.
type logTag struct {
	appliedGroup uint64
	changesState bool
}

// tagHasChecksums is set in each tag, because each record ends with checksums.
const tagHasChecksums = 1 << 63

func (t logTag) encode() uint64 {
	if t.changesState {
		return tagHasChecksums | t.appliedGroup<<1 | 1
	}
	return tagHasChecksums | t.appliedGroup<<1
}

func parseLogTag(tag uint64) logTag { return logTag{(tag &^ tagHasChecksums) >> 1, tag&1 == 1} }

// requireSpace returns ErrNoSpace if there isn't enough space to write this much. The store can still be used.
func (s *Store) requireSpace(bytes int) error {
	return s.requireSpaceAbove(s.opts.FreeReserveBytes, bytes)
}

func (s *Store) requireSpaceAbove(reserve uint64, bytes int) error {
	err := s.checkSpace(reserve, bytes)
	if errors.Is(err, storage.ErrNoSpace) { // the caller would give up snapshots, although we may be freeing enough
		if err = errors.Join(s.log.AwaitRemovals(), s.values.log.AwaitRemovals()); err == nil {
			err = s.checkSpace(reserve, bytes)
		}
	}
	if err != nil && !errors.Is(err, storage.ErrNoSpace) {
		return s.fail(err)
	}
	return err
}

// spaceFactor is the disk space that is required per byte, which is written to the log, and to a log and a table of
// Badger.
const spaceFactor = 3

// checkSpace returns ErrNoSpace if writing this many bytes could leave less than the reserve. It must precede the
// write: Badger maps sparse files into memory, so on a full disk it would be killed by SIGBUS instead of returning an
// error.
func (s *Store) checkSpace(reserve uint64, bytes int) error {
	free, err := s.freeBytes()
	if err != nil {
		return err
	}
	s.usage.freeBytes.Store(free)
	if need := reserve + spaceFactor*uint64(bytes); free < need {
		return fmt.Errorf("%w: %d MiB are free for %s, %d MiB must be; make room", storage.ErrNoSpace,
			free>>20, s.opts.Dir, need>>20)
	}
	return nil
}

// applyBatch commits the changes of a group to Badger. If they don't fit into one transaction, large.go describes how
// this is done.
func (s *Store) applyBatch(number uint64, batch *storage.Batch, c preparedBatch) error {
	if batch.Merge {
		if err := s.mergeStaged(number); err != nil {
			return err
		}
		c.values.lastRecord = s.values.log.Last()
	}
	writes, err := s.applyLarge(number, c.generation, c.writes)
	if err != nil {
		return err
	}
	after, staged := s.meta, s.stagedState.record
	after.firstGroup += uint64(batch.DropGroups)
	after.appliedGroup, after.values = number, c.values
	after.heldGroup = batch.Hold.HeldAfter(after.heldGroup, number, batch.Adopt)
	after.keptGroup, after.generation = batch.KeptAfter(after.keptGroup), c.generation
	usesStaged, obsolete := batch.Adopt || batch.Merge, staged.generation
	if batch.Adopt {
		obsolete = s.meta.generation
	}
	staged = staged.deactivated()
	var swept sweepResult
	err = s.transactAt(versionOf(number, s.attempt.step), writes, func(w *txnWriter) error {
		if err := w.writeAll(after.generation, writes); err != nil {
			return err
		}
		if usesStaged {
			if err := s.writeStagedRecord(w.txn, staged); err != nil {
				return err
			}
		}
		if err := w.txn.Set([]byte{prefixMeta}, after.encode()); err != nil {
			return err
		}
		swept, err = s.sweepStaleKeys(w.txn, s.BatchBytesMax()-storage.BatchBytesOverhead-txnBytes(writes))
		return err
	})
	if err != nil {
		return err
	}
	s.staleGenerations.applySweep(swept)
	if usesStaged {
		s.staleGenerations.add(obsolete)
		s.stagedState.set(staged)
	}
	s.meta, s.attempt = after, commitAttempt{}
	s.checksums, s.stateBytes, s.stateTableBytes = c.checksums, c.stateBytes, c.tableBytes
	s.deletionBytes = c.deletionBytes
	if batch.Hold == storage.HoldThis {
		s.heldBytes = c.stateBytes
	}
	s.updateHeadroom()
	if swept.done { // DropStaged shrinks the data outside of a save
		s.findDeletedTables()
	}
	s.firstGroup.Store(after.firstGroup)
	return nil
}

// transact makes the writes of fill durable without a group. They get the highest version of the newest group, so
// that they are part of its state if a later group adopts them. fill must not write more than the size of writes.
func (s *Store) transact(writes []storedWrite, fill func(w *txnWriter) error) error {
	return s.transactAt(lastVersion(s.lastGroup.Load()), writes, fill)
}

func (s *Store) transactAt(version uint64, writes []storedWrite, fill func(w *txnWriter) error) error {
	if err := s.runStepHook(); err != nil {
		return err
	}
	txn := s.db.NewTransactionAt(newestVersion, true)
	defer txn.Discard()
	w := s.newWriter(txn, writes)
	if err := fill(w); err != nil {
		return err
	}
	if err := s.commitSynced(txn, version); err != nil {
		return err // Badger may still use the entries
	}
	clear(w.entries) // or they would keep replaced buffers, and Badger's copies of the keys
	return nil
}

func (s *Store) runStepHook() error {
	if s.opts.stepHook == nil {
		return nil
	}
	return s.opts.stepHook()
}

// commitSynced commits a transaction in a version. It returns when the transaction is durable, or as soon as Badger
// reports a failure in the background. If its flushes fail, a commit would wait forever.
func (s *Store) commitSynced(txn *badger.Txn, version uint64) error {
	committed := make(chan error, 1)
	err := catchPanic("commit", func() error {
		return txn.CommitAt(version, func(err error) { committed <- err })
	})
	if err != nil {
		return err
	}
	select {
	case err = <-committed:
	case <-s.badgerLogger.failed:
	}
	if err := errors.Join(err, s.badgerLogger.err()); err != nil {
		return err
	}
	if err := s.wal.sync(); err != nil {
		return err
	}
	s.committedVersion.Store(version)
	return nil
}

// txnWriter fills a transaction. Keys, values and entries are stored in buffers that the next Save reuses. This is safe
// because Badger doesn't need them after the commit. It also updates the cache, so the store must either commit the
// transaction or fail.
type txnWriter struct {
	txn     *badger.Txn
	cache   *keyCache
	buffer  []byte
	entries []badger.Entry
}

// newWriter returns a writer for txn. Its buffers have room for all writes from the beginning, because entries must not
// move.
func (s *Store) newWriter(txn *badger.Txn, writes []storedWrite) *txnWriter {
	need := txnBytes(writes)
	s.lastLevel.noteWritten(need)
	s.flattener.unmeasuredBytes += int64(need)
	if cap(s.buffer) < need {
		s.buffer = make([]byte, 0, need)
	}
	if cap(s.entries) < len(writes) {
		s.entries = make([]badger.Entry, 0, len(writes))
	}
	//lint:retained transactAt clears the entries
	return &txnWriter{txn: txn, cache: &s.cache, buffer: s.buffer[:0], entries: s.entries[:0]}
}

func (w *txnWriter) writeAll(generation byte, writes []storedWrite) error {
	for i := range writes {
		if err := w.write(generation, &writes[i]); err != nil {
			return err
		}
	}
	return nil
}

func (w *txnWriter) write(generation byte, write *storedWrite) error {
	start := len(w.buffer)
	w.buffer = appendStateKey(w.buffer, generation, write.Key)
	key := slices.Clip(w.buffer[start:])
	if write.Delete {
		w.cache.put(key, nil)
		return deleteStateKey(w.txn, key)
	}
	start, kind, padding := len(w.buffer), write.kind, paddingBytes(write.Key, write.Value)
	if padding > 0 {
		kind |= flagPadded
	}
	w.buffer = append(append(w.buffer, 0, 0, 0, 0, kind), write.Value...)
	w.buffer = append(w.buffer, paddingZeros[:padding]...)
	stored := slices.Clip(w.buffer[start:])
	binary.BigEndian.PutUint32(stored, stateEntryCRC(key, stored[4:]))
	w.cache.put(key, stored)
	w.entries = append(w.entries, badger.Entry{Key: key, Value: stored})
	return w.txn.SetEntry(&w.entries[len(w.entries)-1])
}

// paddingZeros is the longest padding. Nobody may write to it.
var paddingZeros [storage.KeyBytesMax / paddingDivisor]byte

// deleteStateKey adds a deletion with its padding to a transaction. A deletion of Badger cannot have a value, but an
// expired entry has the same effect.
func deleteStateKey(txn *badger.Txn, storedKey []byte) error {
	if padding := paddingBytes(storedKey[2:], nil); padding > 0 {
		return txn.SetEntry(&badger.Entry{Key: storedKey, Value: paddingZeros[:padding:padding], ExpiresAt: 1})
	}
	return txn.Delete(storedKey)
}
