package engine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/dgraph-io/badger/v4/table"

	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
)

// This file tells the caller when it must read all keys at a start. A compaction that has replaced the manifest cannot
// be undone, and may have lost keys. Its only trace is its inputs, which the next start deletes. That start may fail or
// be killed before it has read the keys. So it first creates a file, which stays until one start has read them all.

const unverifiedFileName = "unverified"

// findUnverifiedCompaction sets mayHaveLostKeys. It must precede the deletion of any table.
func (db *DB) findUnverifiedCompaction() error {
	dir := db.opts.Dir
	_, err := os.Stat(filepath.Join(dir, unverifiedFileName))
	if errors.Is(err, os.ErrNotExist) {
		if !hasInputsOfUnlistedCompaction(dir) {
			return nil
		}
		err = files.WriteDurably(dir, unverifiedFileName, nil)
	}
	if err != nil {
		return fmt.Errorf("storage: note that the keys must be verified: %w", err)
	}
	db.mayHaveLostKeys = true
	return nil
}

// MayHaveLostKeys reports whether a compaction may have lost keys. Only the caller can tell, by reading all of them.
func (db *DB) MayHaveLostKeys() bool { return db.mayHaveLostKeys }

// NoteKeysVerified must be called when the caller has read all keys, and none is missing.
func (db *DB) NoteKeysVerified() error {
	if !db.mayHaveLostKeys {
		return nil
	}
	db.mayHaveLostKeys = false
	return os.Remove(filepath.Join(db.opts.Dir, unverifiedFileName)) // if a crash undoes this, we only read them again
}

// hasInputsOfUnlistedCompaction reports whether the directory may contain the inputs of a compaction that has replaced
// the manifest. We cannot undo such a compaction, and do not know whether it has failed. Its inputs are older than a
// table in the first record, but no record names them.
func hasInputsOfUnlistedCompaction(dir string) (found bool) {
	_, records, err := readManifestRecords(filepath.Join(dir, ManifestFileName))
	if err != nil || len(records) == 0 {
		return true
	}
	var newestAtReplacement uint64
	for _, change := range records[0] {
		newestAtReplacement = max(newestAtReplacement, change.Id)
	}
	named := namedTables(records)
	err = eachFile(dir, func(info os.FileInfo) error {
		id, isTable := table.ParseFileID(info.Name())
		found = found || isTable && !named[id] && id < newestAtReplacement
		return nil
	})
	return found || err != nil
}
