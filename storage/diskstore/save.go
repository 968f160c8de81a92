package diskstore

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/epaxos/epaxos/storage"
)

// Save implements Store. Large values are appended to the value log and the group to the log, before the changes of
// the state are committed to Badger. If the process is killed before that, Open will remove the group. This is safe
// because it hasn't been acknowledged to anyone yet. The values are then garbage.
func (b *Store) Save(batch storage.Batch) error {
	if err := b.alive(); err != nil {
		return err
	}
	number := b.last.Load() + 1
	if err := batch.Validate(b.opts.SaveBytesMax, number-b.meta.first); err != nil {
		return err
	}
	if batch.Adopt && !b.staged.record.active {
		return storage.ErrNotStaged
	}
	reserve := b.opts.FreeReserveBytes
	if passed := b.values.passed; batch.Hold == storage.HoldNone || len(passed) > 0 && b.holds.FloorReached(passed[0].group) {
		reserve /= 2 // otherwise a held state, or what remains of it, could keep the disk full forever
	}
	if err := b.spaceWithin(reserve, batch.Bytes()); err != nil {
		return err
	}
	if err := cmp.Or(b.messages.err(), b.step()); err != nil {
		return b.fail(err)
	}
	changes, c := batch.ChangesState(), change{checksums: b.checksums}
	err := b.log.Reserve(int64(len(batch.Group) + checksumsBytes))
	if err == nil && changes {
		c, err = b.prepare(&batch)
	}
	if err == nil {
		err = b.appendGroup(logTag{b.meta.applied, changes}, batch.Group, c.checksums)
	}
	if err = logError(err); errors.Is(err, storage.ErrNoSpace) {
		return err
	}
	if err != nil {
		return b.fail(fmt.Errorf("storage: save group %d: %w", number, err))
	}
	b.gaps.save(number, &batch)
	if changes {
		err := b.apply(number, &batch, c)
		if err == nil {
			err = b.collect(number, batch.Bytes(), batch.Collect)
		}
		if err != nil {
			return b.fail(fmt.Errorf("storage: save the changes of group %d: %w", number, err))
		}
	}
	// The mark has to be written after the group, to ensure that it is never ahead of what is durable.
	if err := b.mark.move(number); err != nil {
		return b.fail(err)
	}
	b.last.Store(number)
	if batch.DropGroups > 0 {
		if err := b.log.Drop(b.meta.first); err != nil {
			return b.fail(fmt.Errorf("storage: delete old groups: %w", err))
		}
	}
	b.discard(b.holds.Publish(number, batch, b.meta.generation, b.checksums.state))
	return nil
}

// copyBytesMax is the size up to which copying a group is cheaper than another system call.
const copyBytesMax = 64 << 10

// appendGroup makes a group and its checksums durable.
func (b *Store) appendGroup(tag logTag, group []byte, c checksums) (err error) {
	if len(group) > copyBytesMax {
		_, err = b.log.Append(tag.encode(), group, c.append(nil))
		return err
	}
	b.record = c.append(append(b.record[:0], group...))
	_, err = b.log.Append(tag.encode(), b.record)
	return err
}

// change contains the changes to be made in Badger for a batch.
type change struct {
	generation byte
	writes     []storedWrite
	values     valuesMeta
	checksums  checksums
}

// prepare saves the large values of a batch, and computes the checksums.
func (b *Store) prepare(batch *storage.Batch) (c change, err error) {
	c.generation, c.values, c.checksums = b.meta.generation, b.meta.values, b.checksums
	total := summary{c.checksums.state, c.values.live}
	if batch.Adopt {
		c.generation, total = b.staged.record.generation, b.staged.total
		clear(b.summaries.slots) // the numbers of generations are reused
	}
	if c.writes, err = b.saveValues(c.generation, lastWrites(batch.Writes)); err != nil {
		return c, err
	}
	total, err = b.account(total, c.generation, c.writes)
	c.checksums.state, c.values.live = total.checksum, total.largeBytes
	if batch.Hold == storage.HoldThis {
		c.checksums.held = total.checksum
	}
	c.values.last = b.values.log.Last()
	for _, p := range b.values.passed {
		if !b.holds.FloorReached(p.group) {
			break
		}
		c.values.first = p.first
	}
	return c, err
}

// logTag is stored with each group in the log. It contains the previous group that changed the state, and whether
// this one does.
type logTag struct {
	applied uint64
	changes bool
}

// tagChecksums is set in the tag of a record that ends with checksums.
const tagChecksums = 1 << 63

func (t logTag) encode() uint64 {
	if t.changes {
		return tagChecksums | t.applied<<1 | 1
	}
	return tagChecksums | t.applied<<1
}

func parseLogTag(tag uint64) logTag { return logTag{(tag &^ tagChecksums) >> 1, tag&1 == 1} }

// spaceFor returns ErrNoSpace if there isn't enough space to write this much. The store can still be used.
func (b *Store) spaceFor(bytes int) error { return b.spaceWithin(b.opts.FreeReserveBytes, bytes) }

func (b *Store) spaceWithin(reserve uint64, bytes int) error {
	err := b.checkSpace(reserve, bytes)
	if err != nil && !errors.Is(err, storage.ErrNoSpace) {
		return b.fail(err)
	}
	return err
}

// spaceFactor is the disk space that is required per byte, which is written to the log, and to a log and a table of
// Badger.
const spaceFactor = 3

// checkSpace returns an error before anything is written. Badger maps sparse files into memory, so on a full disk it
// would be killed by SIGBUS instead of returning an error.
func (b *Store) checkSpace(reserve uint64, bytes int) error {
	free, err := b.free()
	if err != nil {
		return err
	}
	b.usage.free.Store(free)
	if need := reserve + spaceFactor*uint64(bytes); free < need {
		return fmt.Errorf("%w: %d MiB are free for %s, %d MiB must be; make room", storage.ErrNoSpace,
			free>>20, b.opts.Dir, need>>20)
	}
	return nil
}

// apply commits the changes of a group to Badger. If they don't fit into one transaction, large.go describes how this
// is done.
func (b *Store) apply(number uint64, batch *storage.Batch, c change) error {
	writes, err := b.applyLarge(number, c.generation, c.writes)
	if err != nil {
		return err
	}
	after, staged := b.meta, b.staged.record
	after.first += uint64(batch.DropGroups)
	after.applied, after.values = number, c.values
	after.held = batch.Hold.HeldAfter(after.held, number, batch.Adopt)
	if batch.Adopt {
		after.generation, staged = c.generation, staged.ended()
	}
	var swept sweep
	err = b.transactAt(versionOf(number, b.attempt.step), writes, func(w *writer) error {
		if err := w.states(after.generation, writes); err != nil {
			return err
		}
		if batch.Adopt {
			if err := b.noteStaged(w.txn, staged); err != nil {
				return err
			}
		}
		if err := w.txn.Set([]byte{prefixMeta}, after.encode()); err != nil {
			return err
		}
		swept, err = b.sweep(w.txn, b.BatchBytesMax()-storage.BatchBytesOverhead-sizeOf(writes))
		return err
	})
	if err != nil {
		return err
	}
	b.garbage.swept(swept)
	if batch.Adopt {
		b.garbage.add(b.meta.generation)
		b.staged.set(staged)
	}
	b.meta, b.attempt = after, attempt{}
	b.checksums = c.checksums
	b.first.Store(after.first)
	return nil
}

// transact makes the writes of fill durable without a group. They get the highest version of the newest group, so
// that they are part of its state if a later group adopts them. fill must not write more than the size of writes.
func (b *Store) transact(writes []storedWrite, fill func(w *writer) error) error {
	return b.transactAt(lastVersion(b.last.Load()), writes, fill)
}

func (b *Store) transactAt(version uint64, writes []storedWrite, fill func(w *writer) error) error {
	if err := b.step(); err != nil {
		return err
	}
	txn := b.db.NewTransactionAt(newestVersion, true)
	defer txn.Discard()
	if err := fill(b.newWriter(txn, writes)); err != nil {
		return err
	}
	return b.commitSynced(txn, version)
}

func (b *Store) step() error {
	if b.opts.step == nil {
		return nil
	}
	return b.opts.step()
}

// commitSynced returns when the transaction is durable, or as soon as Badger reports a failure in the background. If
// its flushes fail, a commit would wait forever.
func (b *Store) commitSynced(txn *badger.Txn, version uint64) error {
	committed := make(chan error, 1)
	err := guard("commit", func() error {
		return txn.CommitAt(version, func(err error) { committed <- err })
	})
	if err != nil {
		return err
	}
	select {
	case err = <-committed:
	case <-b.messages.failed:
	}
	if err := errors.Join(err, b.messages.err()); err != nil {
		return err
	}
	if err := b.wal.sync(); err != nil {
		return err
	}
	b.committed.Store(version)
	return nil
}

// writer is used to fill a transaction. Keys, values and entries are stored in buffers that the next Save will reuse.
// This is safe because Badger doesn't need them after the commit.
type writer struct {
	txn     *badger.Txn
	buffer  []byte
	entries []badger.Entry
}

// newWriter allocates buffers that are large enough from the beginning, because entries must not move.
func (b *Store) newWriter(txn *badger.Txn, writes []storedWrite) *writer {
	if need := sizeOf(writes); cap(b.buffer) < need {
		b.buffer = make([]byte, 0, need)
	}
	if cap(b.entries) < len(writes) {
		b.entries = make([]badger.Entry, 0, len(writes))
	}
	return &writer{txn: txn, buffer: b.buffer[:0], entries: b.entries[:0]}
}

func (w *writer) states(generation byte, writes []storedWrite) error {
	for i := range writes {
		if err := w.state(generation, &writes[i]); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) state(generation byte, write *storedWrite) error {
	start := len(w.buffer)
	w.buffer = appendStateKey(w.buffer, generation, write.Key)
	keyEnd := len(w.buffer)
	if write.Delete {
		return w.txn.Delete(w.buffer[start:keyEnd:keyEnd])
	}
	kind := byte(kindValue)
	if write.pointer {
		kind = kindPointer
	}
	w.buffer = append(append(w.buffer, 0, 0, 0, 0, kind), write.Value...)
	end := len(w.buffer)
	binary.BigEndian.PutUint32(w.buffer[keyEnd:], stateChecksum(w.buffer[start:keyEnd], w.buffer[keyEnd+4:]))
	w.entries = append(w.entries, badger.Entry{Key: w.buffer[start:keyEnd:keyEnd], Value: w.buffer[keyEnd:end:end]})
	return w.txn.SetEntry(&w.entries[len(w.entries)-1])
}
