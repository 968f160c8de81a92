package engine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
	"github.com/dgraph-io/ristretto/v2/z"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
	"github.com/epaxos/epaxos/storage/segment"
)

// This file writes sorted entries as finished tables of the last level. With commits, each entry would pass a log, a
// skip list, a flush and a compaction for each level, which takes many times as long. Badger has no call that adds a
// table (docs/internals/upstream.md), so we close it, add the tables to its manifest, and open it again.

// loadDirName is where the tables are built. Badger would delete them in its own directory, or reuse their IDs.
const loadDirName = "load"

// Loader builds tables for a database, which does not see them before Finish. Only one goroutine may use it.
type Loader struct {
	db      *DB
	dir     string
	version uint64
	options table.Options

	builder         *table.Builder // nil between two tables
	key             []byte         // the last key, with its version
	recentKeys      keySizes
	tableCount      int
	lastTableResult chan error // holds the result of the last table, once that is durable
}

// NewLoader returns a loader whose entries have a version. The caller must call Finish or Abort.
func (db *DB) NewLoader(version uint64) (*Loader, error) {
	dir := filepath.Join(db.opts.Dir, loadDirName)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, fmt.Errorf("storage: begin to load: %w", err)
	}
	o := db.badger.Opts()
	l := &Loader{db: db, dir: dir, version: version, lastTableResult: make(chan error, 1)}
	l.options = table.Options{
		TableSize:          uint64(o.BaseTableSize) * uint64(o.TableSizeMultiplier*o.TableSizeMultiplier),
		BloomFalsePositive: o.BloomFalsePositive,
		AllocPool:          z.NewAllocatorPool(2), // one table is built while the previous one is written
	}
	l.lastTableResult <- nil
	return l, nil
}

// Add adds entries, which are no deletions. Their keys must ascend, also from one call to the next.
func (l *Loader) Add(entries []storage.Write) error {
	l.recentKeys.addRecent(entries, l.db.opts.MemTableBytes)
	for _, e := range entries {
		key := y.KeyWithTs(e.Key, l.version)
		if l.key != nil && y.CompareKeys(l.key, key) >= 0 {
			return fmt.Errorf("storage: load key %q: the keys do not ascend", e.Key)
		}
		l.key = key
		if l.builder == nil {
			l.options.BlockSize = l.recentKeys.blockBytes()
			l.builder = table.NewTableBuilder(l.options)
		}
		l.builder.Add(key, y.ValueStruct{Value: e.Value}, 0)
		if l.builder.ReachedCapacity() {
			if err := l.endTable(); err != nil {
				return err
			}
		}
	}
	return nil
}

// endTable begins to write the current table, as soon as the previous one is durable.
func (l *Loader) endTable() error {
	if err := <-l.lastTableResult; err != nil || l.builder == nil {
		l.lastTableResult <- err // it stays the last result
		return err
	}
	builder, path := l.builder, l.path(l.tableCount)
	l.builder = nil
	l.tableCount++
	go func() {
		data := builder.Finish()
		builder.Close()
		l.lastTableResult <- writeTable(path, data)
	}()
	return nil
}

func (l *Loader) awaitTable() error {
	err := <-l.lastTableResult
	l.lastTableResult <- err
	return err
}

func (l *Loader) path(index int) string { return table.NewFilename(uint64(index), l.dir) }

func writeTable(path string, data []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err == nil {
		_, err = file.Write(data)
		err = errors.Join(err, segment.SyncData(file), file.Close())
	}
	if err != nil {
		return fmt.Errorf("storage: write a table: %w", err)
	}
	return nil
}

// Abort removes the tables that Finish has not added.
func (l *Loader) Abort() error {
	_ = l.awaitTable() // Add or Finish has returned this error, or nobody needs the table
	l.options.AllocPool.Release()
	return os.RemoveAll(l.dir)
}

// Finish adds all entries at once, and returns the database that replaces the loader's. The old database is closed,
// even after an error. No table of its last level may overlap the entries, and nobody else may be using it.
func (l *Loader) Finish() (*DB, error) {
	err := errors.Join(l.endTable(), l.awaitTable(), l.db.Close())
	if err == nil {
		err = l.addToManifest()
	}
	if err := errors.Join(err, l.Abort()); err != nil {
		return nil, err
	}
	o := l.db.opts
	o.IsNew = false
	return Open(o)
}

// addToManifest moves the tables to the database. After a crash before its last step, Badger deletes them.
func (l *Loader) addToManifest() error {
	dir := l.db.opts.Dir
	header, records, err := readManifestRecords(filepath.Join(dir, ManifestFileName))
	if err != nil {
		return fmt.Errorf("storage: read the manifest: %w", err)
	}
	var lastID uint64
	for id := range namedTables(records) {
		lastID = max(lastID, id)
	}
	lastLevel := uint32(badgerOptions(l.db.opts, nil).MaxLevels - 1)
	var record manifestRecord
	for index := range l.tableCount {
		lastID++
		if err := os.Rename(l.path(index), table.NewFilename(lastID, dir)); err != nil {
			return fmt.Errorf("storage: add a table: %w", err)
		}
		record = append(record, &pb.ManifestChange{Id: lastID, Op: pb.ManifestChange_CREATE, Level: lastLevel})
	}
	if err := files.SyncDir(dir); err != nil {
		return err
	}
	if err := writeManifest(dir, header, append(records, record)); err != nil {
		return fmt.Errorf("storage: write the manifest: %w", err)
	}
	return nil
}
