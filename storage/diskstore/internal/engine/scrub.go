package engine

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"

	"github.com/epaxos/epaxos/storage"
)

// These checks run while the database is in use. A file can look damaged while it is being written, replaced or
// deleted, so the caller must repeat a check that returns storage.ErrDamaged.

// VerifyFiles verifies all files except for the tables.
func (db *DB) VerifyFiles() (readBytes int, err error) {
	if err := errors.Join(db.checkKeyRegistry(), db.checkManifest()); err != nil {
		return 0, err
	}
	return db.checkMemTableLogs()
}

// TableIDs returns the IDs of the tables in use, ascending. Later tables get higher ones.
func (db *DB) TableIDs() (ids []uint64) {
	for _, t := range db.badger.Tables() {
		ids = append(ids, t.ID)
	}
	slices.Sort(ids)
	return ids
}

// VerifyTable verifies each block of a table, unless a compaction has replaced it.
func (db *DB) VerifyTable(id uint64) (readBytes int, err error) {
	if !slices.Contains(db.TableIDs(), id) {
		return 0, nil
	}
	size, err := verifyTable(table.NewFilename(id, db.opts.Dir))
	if err != nil {
		err = tableError(id, err)
	}
	return int(size), err
}

// VerifyTables verifies all tables in use. Unlike the other checks, it need not be repeated.
func (db *DB) VerifyTables() error {
	ids := db.TableIDs()
	// An open iterator keeps the tables from being deleted. Otherwise, one could look cut short.
	it, err := db.NewIterator(Selection{Version: NewestVersion})
	if err != nil {
		return err
	}
	defer it.Close()
	for _, id := range ids {
		if _, err := db.VerifyTable(id); err != nil {
			return err
		}
	}
	return nil
}

func (db *DB) checkKeyRegistry() error {
	now, err := os.ReadFile(filepath.Join(db.opts.Dir, badger.KeyRegistryFileName))
	if errors.Is(err, os.ErrNotExist) || err == nil && !bytes.Equal(now, db.keyRegistry) {
		err = fmt.Errorf("%w: file %s has changed", storage.ErrDamaged, badger.KeyRegistryFileName)
	}
	return err
}

// checkManifest checks that all tables in use are contained in the manifest on disk. A table is always added to the
// manifest before it is used. To ignore tables that are being added or deleted, we only look at those that are in use
// both before and after the manifest is read.
func (db *DB) checkManifest() error {
	before := db.TableIDs()
	m, err := readManifest(db.opts, db.log)
	if err != nil {
		return err
	}
	after := db.TableIDs()
	for _, id := range before {
		if _, named := m.Tables[id]; !named && slices.Contains(after, id) {
			return fmt.Errorf("%w: the manifest has lost table %d", storage.ErrDamaged, id)
		}
	}
	return nil
}

// checkMemTableLogs checks the logs of the memory tables. Their content is still in memory, but it is needed after a
// restart.
func (db *DB) checkMemTableLogs() (readBytes int, err error) {
	last := db.committedVersion.Load()
	if err := verifyBadgerLogHeaders(db.opts.Dir); err != nil {
		return 0, err
	}
	v, err := verifyMemTableLogs(db.opts.Dir)
	switch {
	case err != nil:
	case v.fileCount == 0:
		err = fmt.Errorf("%w: the log of the memory table is missing", storage.ErrDamaged)
	case v.tornLog != "":
		err = fmt.Errorf("%w: log %s ends at a record that does not fit its checksum", storage.ErrDamaged, v.tornLog)
	case v.lastVersion > 0 && v.lastVersion < last:
		err = fmt.Errorf("%w: the newest log has lost its end", storage.ErrDamaged)
	}
	return v.bytes, err
}
