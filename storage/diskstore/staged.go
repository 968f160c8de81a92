package diskstore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// stagedRecord describes the staged state. Each change writes a record with the next sequence number, and the one
// with the highest number is used. They have different keys, because a key must not be written twice in the same
// version.
type stagedRecord struct {
	seq            uint64
	hasStagedState bool // whether a state is staged; false after it has been adopted or dropped
	generation     byte // generation of the staged keys
	note           []byte
}

const (
	stagedKeyBytes    = 1 + 8
	stagedHeaderBytes = 4 + 1 + 1
)

// deactivated returns the record to be written after the staged state has been adopted or dropped.
func (r stagedRecord) deactivated() stagedRecord {
	return stagedRecord{seq: r.seq + 1, generation: r.generation}
}

// replaceWith returns the entries that replace this record with the next one.
func (r stagedRecord) replaceWith(next stagedRecord) []storage.Write {
	return []storage.Write{{Key: r.key(), Delete: true}, {Key: next.key(), Value: next.encode()}}
}

func (r stagedRecord) key() []byte {
	return binary.BigEndian.AppendUint64([]byte{prefixStaged}, r.seq)
}

func (r stagedRecord) encode() []byte {
	b := make([]byte, 4, stagedHeaderBytes+len(r.note))
	if r.hasStagedState {
		b = append(b, 1)
	} else {
		b = append(b, 0)
	}
	b = append(append(b, r.generation), r.note...)
	binary.BigEndian.PutUint32(b, stateEntryCRC(r.key(), b[4:]))
	return b
}

func parseStaged(key, value []byte) (r stagedRecord, err error) {
	isComplete := len(key) == stagedKeyBytes && key[0] == prefixStaged && len(value) >= stagedHeaderBytes
	keySum := crc32.Checksum(key, castagnoli)
	fitsChecksum := isComplete && binary.BigEndian.Uint32(value) == crc32.Update(keySum, castagnoli, value[4:])
	if !fitsChecksum || value[4] > 1 {
		return r, fmt.Errorf("%w: the record of the staged state does not fit its checksum", storage.ErrDamaged)
	}
	return stagedRecord{
		seq: binary.BigEndian.Uint64(key[1:]), hasStagedState: value[4] == 1, generation: value[5],
		note: bytes.Clone(value[stagedHeaderBytes:]),
	}, nil
}

// stagedState contains the newest stagedRecord, and a summary of the staged keys. Only the goroutine that saves changes
// it, which can thus read it without the lock.
type stagedState struct {
	mu     sync.Mutex
	record stagedRecord

	mergeMeter mergeMeter

	// Only the goroutine that saves uses these.
	total      summary // summary of the staged keys
	highestKey []byte  // the greatest stored key of the staged state

	// See commitTableEndIfDue.
	bytesSinceTableEnd int
	tableEndVersion    uint64
}

// add accounts for a new staged key.
func (s *stagedState) add(storedKey, stored []byte) error {
	entry, err := summarizeStored(storedKey, stored)
	s.total = s.total.plus(entry)
	if bytes.Compare(storedKey, s.highestKey) > 0 {
		s.highestKey = append(s.highestKey[:0], storedKey...)
	}
	return err
}

func (s *stagedState) set(r stagedRecord) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.record = r
	if !r.hasStagedState {
		s.total, s.highestKey = summary{}, nil
	}
}

func (s *stagedState) get() stagedRecord {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.record
}

// loadStaged restores s.stagedState from the newest stagedRecord and the staged keys.
func (s *Store) loadStaged() error {
	r := stagedRecord{generation: s.meta.generation}
	err := s.iterate([]byte{prefixStaged}, []byte{prefixStaged}, func(key, value []byte) (err error) {
		r, err = parseStaged(key, value)
		return err
	})
	if err != nil {
		return err
	}
	s.stagedState.set(r)
	if !r.hasStagedState {
		return nil
	}
	return s.visitStaged(s.stagedState.add)
}

// visitStaged visits the staged keys as they are stored.
func (s *Store) visitStaged(visit func(storedKey, stored []byte) error) error {
	prefix := appendStateKey(nil, s.stagedState.record.generation, nil)
	return s.iterate(prefix, prefix, visit)
}

// Stage implements storage.Staging. If several transactions are required, the last one writes the note.
func (s *Store) Stage(writes []storage.Write, note []byte) error {
	if err := s.checkRunning(); err != nil {
		return err
	}
	if err := storage.ValidateWrites(writes); err != nil {
		return err
	}
	if limit := s.BatchBytesMax() / 4; len(note) > limit {
		return fmt.Errorf("%w: a note has %d of %d bytes", storage.ErrBatchTooLarge, len(note), limit)
	}
	size := len(note) + storage.Batch{Writes: writes}.Bytes()
	s.flattener.noteWriteLoad(size)
	if err := s.requireSpace(s.reserveForTransfers(), size); err != nil {
		return err
	}
	err := s.stage(writes, note)
	if err == nil || errors.Is(err, storage.ErrNoSpace) {
		return err
	}
	return s.fail(fmt.Errorf("storage: stage: %w", err))
}

func (s *Store) stage(writes []storage.Write, note []byte) error {
	r := s.stagedState.record
	r.seq++
	if !r.hasStagedState {
		generation, err := s.emptyGeneration()
		if err != nil {
			return err
		}
		r.hasStagedState, r.generation = true, generation
	}
	r.note = append([]byte{}, note...)
	entries, err := s.encodeStaged(r.generation, writes)
	if err == nil {
		err = s.commitTableEndIfDue(txnBytes(entries))
	}
	if err == nil {
		entries, err = s.commitAllButLast(s.stagingVersion(), entries, s.BatchBytesMax()/2)
	}
	if err == nil {
		err = s.commit(s.stagingVersion(), append(entries, s.stagedState.record.replaceWith(r)...))
	}
	if err == nil {
		s.stagedState.set(r)
	}
	return err
}

// commitTableEndIfDue keeps the staged keys, which ascend, out of the tables with our own records (engine.DB.TableEnd).
func (s *Store) commitTableEndIfDue(newBytes int) error {
	staged := &s.stagedState
	staged.bytesSinceTableEnd += newBytes
	// A table has all versions of a key that a reader may still need, so it would grow with each further one.
	isLastOneKept := staged.tableEndVersion > lastVersion(s.retention.Floor())
	wouldPileUp := isLastOneKept && staged.tableEndVersion != s.stagingVersion()
	if staged.bytesSinceTableEnd < engine.TableEndIntervalBytes || wouldPileUp {
		return nil
	}
	staged.bytesSinceTableEnd, staged.tableEndVersion = 0, s.stagingVersion()
	return s.commitAll(staged.tableEndVersion, s.db.TableEnd(prefixState))
}

// stagingVersion returns the version for commits that belong to no group. It is the highest one of the newest group, so
// that they are part of the state if a later group adopts them.
func (s *Store) stagingVersion() uint64 { return lastVersion(s.lastGroup.Load()) }

// encodeStaged is encodeWrites for the writes whose keys are not staged yet, and adds them to the summary. A key must
// neither count twice in the checksum, nor be written twice in the same version with different pointers.
func (s *Store) encodeStaged(generation byte, writes []storage.Write) ([]storage.Write, error) {
	var key []byte
	fresh := make([]storage.Write, 0, len(writes))
	for _, w := range lastWritePerKey(writes) {
		key = appendStateKey(key[:0], generation, w.Key)
		if bytes.Compare(key, s.stagedState.highestKey) <= 0 {
			_, found, err := s.db.Get(engine.NewestVersion, key)
			if err != nil {
				return nil, err
			}
			if found {
				continue
			}
		}
		fresh = append(fresh, w)
	}
	entries, err := s.encodeWrites(generation, fresh, true)
	for i := 0; i < len(entries) && err == nil; i++ {
		err = s.stagedState.add(entries[i].Key, entries[i].Value)
	}
	return entries, err
}

// Staged implements storage.Staging.
func (s *Store) Staged() (note []byte, err error) {
	if err := s.readers.err(); err != nil {
		return nil, err
	}
	if r := s.stagedState.get(); r.hasStagedState {
		return append([]byte{}, r.note...), nil
	}
	return nil, nil
}

// ScanStaged implements storage.Staging.
func (s *Store) ScanStaged(after []byte, visit func(key, value []byte) error) error {
	if err := s.readers.enter(); err != nil {
		return err
	}
	defer s.readers.leave()
	r := s.stagedState.get()
	if !r.hasStagedState {
		return nil
	}
	pinned := s.Pin() // otherwise collectValueLogGarbage could delete values
	defer s.Unpin(pinned)
	reader := valueReader{log: s.values.log}
	prefix := appendStateKey(nil, r.generation, nil)
	first := bytes.Clone(prefix)
	if after != nil {
		first = append(append(first, after...), 0) // the next possible key
	}
	err := s.iterate(prefix, first, func(key, stored []byte) error {
		if err := s.readers.err(); err != nil {
			return err
		}
		value, err := reader.value(key, stored)
		if err != nil {
			return err
		}
		return visit(key[len(prefix):], value)
	})
	if errors.Is(err, storage.ErrDamaged) { // no real damage if an adoption has ended the pin and freed the values
		return cmp.Or(s.retention.CheckAvailable(pinned), err)
	}
	return err
}

// DropStaged implements storage.Staging. The keys are deleted in small steps by later calls to Save.
func (s *Store) DropStaged() error {
	if err := s.checkRunning(); err != nil {
		return err
	}
	old := s.stagedState.record
	if !old.hasStagedState {
		return nil
	}
	if err := s.requireSpace(s.opts.FreeReserveBytes, storage.Batch{}.Bytes()); err != nil {
		return err
	}
	if err := s.commit(s.stagingVersion(), old.replaceWith(old.deactivated())); err != nil {
		return s.fail(fmt.Errorf("storage: drop the staged state: %w", err))
	}
	s.stagedState.set(old.deactivated())
	s.generationsToDelete.add(old.generation)
	return nil
}
