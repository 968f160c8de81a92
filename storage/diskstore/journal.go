package diskstore

import (
	"bytes"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/journal"
)

// journalDirName is the directory of the journal.
const journalDirName = "journal"

// JournalOptions limits the journal. With a BytesMax of 0, there is none, and Open deletes its files.
type JournalOptions struct {
	BytesMax int64
	AgeMax   time.Duration
}

// JournalUsage describes what the journal contains.
type JournalUsage = journal.Usage

func (s *Store) openJournal() {
	o, path := s.opts.Journal, filepath.Join(s.opts.Dir, journalDirName)
	switch {
	case o == nil:
	case o.BytesMax == 0:
		if err := os.RemoveAll(path); err != nil {
			s.opts.Logger.Warn("the journal is off, but its files cannot be deleted", "error", err)
		}
	default:
		s.journal = journal.Open(journal.Options{
			Path: path, BytesMax: o.BytesMax, AgeMax: o.AgeMax, FreeBytes: s.freeBytes, Logger: s.opts.Logger,
		})
	}
}

// Journal returns the journal, or nil if there is none.
func (s *Store) Journal() storage.Journal {
	if s.journal == nil {
		return nil
	}
	return storeJournal{s.journal, s}
}

// JournalUsage returns what the journal contains. It can be called from any goroutine.
func (s *Store) JournalUsage() JournalUsage {
	if s.journal == nil {
		return JournalUsage{}
	}
	return s.journal.Usage()
}

// appendToJournal begins to append batch.Journal. The caller must call wait before it commits the entries of writes.
func (s *Store) appendToJournal(batch *storage.Batch, writes, entries []storage.Write) (wait func()) {
	var appending sync.WaitGroup
	if s.journal != nil && batch.Journal != nil {
		r := &referrer{store: s, generation: s.meta.generation, writes: writes, entries: entries}
		appending.Go(func() { s.journal.Append(batch.Journal(r)) })
	}
	return appending.Wait
}

// referrer implements storage.Referrer. A reference is the generation of a key and the pointer to its value. The
// checksum in the pointer shows whether the value is still there.
type referrer struct {
	store             *Store
	generation        byte
	writes, entries   []storage.Write
	largeWriteIndexes map[string]int // indexes of the writes; nil until it is needed
}

func (r *referrer) Before(key []byte) []byte {
	storedKey := appendStateKey(nil, r.generation, key)
	stored, _, _ := r.store.getStoredCached(nil, storedKey) // the save itself reports an error
	return r.referTo(storedKey, stored)
}

func (r *referrer) After(key, value []byte) []byte {
	if r.largeWriteIndexes == nil {
		r.largeWriteIndexes = map[string]int{}
		for i := range r.writes {
			if isLargeValue(&r.writes[i]) {
				r.largeWriteIndexes[string(r.writes[i].Key)] = i
			}
		}
	}
	if i, found := r.largeWriteIndexes[string(key)]; found && bytes.Equal(r.writes[i].Value, value) {
		return r.referTo(r.entries[i].Key, r.entries[i].Value)
	}
	return nil
}

func (r *referrer) referTo(storedKey, stored []byte) []byte {
	if pointer, isPointer, err := parseStateValue(storedKey, stored); err == nil && isPointer {
		return append([]byte{r.generation}, pointer[:pointerBytes]...)
	}
	return nil
}

// storeJournal implements storage.Journal.
type storeJournal struct {
	*journal.Dir
	store *Store
}

func (j storeJournal) Value(key, reference []byte) ([]byte, error) {
	if len(reference) != 1+pointerBytes {
		return nil, storage.ErrGone
	}
	if err := j.store.readers.enter(); err != nil {
		return nil, err
	}
	defer j.store.readers.leave()
	storedKey, pointer := appendStateKey(nil, reference[0], key), parsePointer(reference[1:])
	r := valueReader{log: j.store.values.log}
	if value, err := r.dereference(storedKey, pointer); err == nil {
		return value, nil
	}
	r.log = j.Dir // the value log may have passed the segment on to the journal; it never moves back
	return r.dereference(storedKey, pointer)
}
