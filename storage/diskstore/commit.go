package diskstore

import (
	"bytes"
	"slices"

	"github.com/epaxos/epaxos/storage"
)

// An entry is a storage.Write with the key and the value that Badger stores (format.go).

// commit makes entries durable in one transaction. The store must stop if it fails.
func (s *Store) commit(version uint64, entries []storage.Write) error {
	if err := s.runStepHook(); err != nil {
		return err
	}
	stopWatching := s.watchCompactions(compactionWatchInterval)
	err := s.db.Commit(version, entries)
	stopWatching()
	if err != nil {
		return err
	}
	s.noteProgress()
	for _, e := range entries {
		if e.Delete {
			e.Value = nil // the value of a deletion is only padding
		}
		if e.Key[0] == prefixState {
			s.cache.put(e.Key, e.Value)
		}
	}
	return nil
}

// commitAll commits entries in as many transactions as they need.
func (s *Store) commitAll(version uint64, entries []storage.Write) error {
	last, err := s.commitAllButLast(version, entries, s.BatchBytesMax()/2)
	if err != nil || len(last) == 0 {
		return err
	}
	return s.commit(version, last)
}

// commitAllButLast commits entries in transactions of up to bytesMax. It returns those for the last one instead.
func (s *Store) commitAllButLast(version uint64, entries []storage.Write, bytesMax int) ([]storage.Write, error) {
	first, size := 0, 0
	for i := range entries {
		size += entries[i].Bytes()
		if size > bytesMax && i > first {
			if err := s.commit(version, entries[first:i]); err != nil {
				return nil, err
			}
			first, size = i, entries[i].Bytes()
		}
	}
	return entries[first:], nil
}

// commitWrites encodes writes, and commits them in as many transactions as they need. It does not update any summary.
func (s *Store) commitWrites(version uint64, generation byte, writes []storage.Write) error {
	entries, err := s.encodeWrites(generation, writes, false)
	if err != nil {
		return err
	}
	return s.commitAll(version, entries)
}

// encodeWrites is encodeEntries for entries that will be committed, and may then replace others.
func (s *Store) encodeWrites(generation byte, writes []storage.Write, isStaged bool) ([]storage.Write, error) {
	entries, err := s.encodeEntries(generation, writes, isStaged)
	s.noteWrittenToTables(txnBytes(entries))
	return entries, err
}

// encodeEntries appends the large values of some writes to the value log, and returns their entries. These are valid
// until the next call. Staged deletions are stored as values, because a compaction could drop a deletion of Badger.
func (s *Store) encodeEntries(generation byte, writes []storage.Write, isStaged bool) ([]storage.Write, error) {
	entries := append(make([]storage.Write, 0, len(writes)+2), writes...) // room for two more of the store's own
	if err := s.moveLargeValuesToLog(generation, entries); err != nil {
		return nil, err
	}
	size := 0
	for i := range entries {
		if entries[i].Delete {
			entries[i].Value = nil
		}
		size += storedBytes(entries[i].Key, entries[i].Value)
	}
	b := slices.Grow(s.entryBuffer[:0], size)
	if size <= s.BatchBytesMax() {
		s.entryBuffer = b
	}
	for i := range entries {
		e := &entries[i]
		start := len(b)
		b = appendStateKey(b, generation, e.Key)
		e.Key = slices.Clip(b[start:])
		kind := byte(kindValue)
		switch {
		case e.Delete && !isStaged:
			*e = deletionOf(e.Key)
			continue
		case e.Delete:
			kind = kindDeletion
		case isLargeValue(&writes[i]):
			kind = kindPointer
		}
		start, b = len(b), appendStateValue(b, e.Key, kind, e.Value)
		e.Value, e.Delete = slices.Clip(b[start:]), false
	}
	return entries, nil
}

// txnBytes returns the space that entries take in a transaction.
func txnBytes(entries []storage.Write) (bytes int) {
	for i := range entries {
		bytes += entries[i].Bytes()
	}
	return bytes
}

// lastWritePerKey removes each write that a later one replaces. If a key were written twice in the same version, Badger
// could apply the writes in any order.
func lastWritePerKey(writes []storage.Write) []storage.Write {
	if hasAscendingKeys(writes) {
		return writes
	}
	last := make(map[string]int, len(writes))
	for i := range writes {
		last[string(writes[i].Key)] = i
	}
	if len(last) == len(writes) {
		return writes
	}
	kept := make([]storage.Write, 0, len(last))
	for i := range writes {
		if last[string(writes[i].Key)] == i {
			kept = append(kept, writes[i])
		}
	}
	return kept
}

// hasAscendingKeys reports whether each key is greater than the one before.
func hasAscendingKeys(writes []storage.Write) bool {
	for i := 1; i < len(writes); i++ {
		if bytes.Compare(writes[i-1].Key, writes[i].Key) >= 0 {
			return false
		}
	}
	return true
}

func (s *Store) runStepHook() error {
	if s.opts.stepHook == nil {
		return nil
	}
	return s.opts.stepHook()
}
