package diskstore

import (
	"fmt"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// This file fills a new store with sorted keys, for a restore. They become its state before the first group, all at
// once. The log has no checksum of that state, and there are no saved summaries yet, so a start after a crash computes
// them.

// Load implements storage.Store.
func (s *Store) Load() (storage.Loader, error) {
	isEmpty := s.LastGroup() == 0 && s.stateSummary == summary{} && s.stagedState.record.seq == 0
	hasUndoneBatch := s.nextCommitAttempt != commitAttempt{} // the undo's deletions would hide the loaded keys
	if err := s.checkRunning(); err != nil || !isEmpty || hasUndoneBatch {
		return nil, err
	}
	tables, err := s.db.NewLoader(lastVersion(0))
	if err != nil {
		return nil, err
	}
	s.loader = &loader{store: s, tables: tables}
	return s.loader, nil
}

type loader struct {
	store  *Store
	tables *engine.Loader
	total  summary
}

// Add implements storage.Loader.
func (l *loader) Add(writes []storage.Write) error {
	s := l.store
	if err := storage.ValidateWrites(writes); err != nil {
		return err
	}
	if err := s.requireSpace(s.opts.FreeReserveBytes, storage.Batch{Writes: writes}.Bytes()); err != nil {
		return err
	}
	entries, err := s.encodeEntries(s.meta.generation, writes, false)
	if err != nil {
		return err
	}
	for _, e := range entries {
		entry, err := summarizeStored(e.Key, e.Value)
		if err != nil {
			return err
		}
		l.total = l.total.plus(entry)
	}
	return l.tables.Add(entries)
}

// Finish implements storage.Loader.
func (l *loader) Finish() (err error) {
	s := l.store
	s.loader = nil
	if s.db, err = l.tables.Finish(); err != nil {
		return s.fail(fmt.Errorf("storage: load the state: %w", err))
	}
	s.stateSummary = l.total
	s.retention.RestoreChecksums(s.stateSummary.checksum, 0)
	s.cache.clear()
	s.deletedRuns.reset(0)
	s.publishNewestState()
	return nil
}

// abortLoad removes the files of a load that has not finished.
func (s *Store) abortLoad() error {
	if s.loader == nil {
		return nil
	}
	return s.loader.tables.Abort()
}
