package engine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"
	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
)

// checkAndRepair checks the directory before Badger opens it. It finds damage that Badger would ignore, and fixes
// harmless problems that would prevent it from starting.
func (db *DB) checkAndRepair() error {
	o := &db.opts
	if err := checkBadgerStopped(db.dir); err != nil {
		return err
	}
	if !o.IsNew {
		if err := db.findUnverifiedCompaction(); err != nil {
			return err
		}
	}
	if err := os.RemoveAll(filepath.Join(o.Dir, loadDirName)); err != nil {
		return fmt.Errorf("storage: remove the tables of an interrupted load: %w", err)
	}
	if !o.IsNew && db.checkReserve() != nil {
		if err := removeUncommittedTables(*o, db.log); err != nil {
			return err
		}
	}
	if err := db.checkReserve(); err != nil {
		return err
	}
	if err := renameEmptyLogs(db.log.log.Warn, o.Dir); err != nil || o.IsNew {
		return err
	}
	if err := syncMemTableLogs(o.Dir); err != nil {
		return err
	}
	logs, err := verifyMemTableLogs(o.Dir)
	if err != nil {
		return err
	}
	db.logCountAtOpen = logs.fileCount
	need, err := requiredMemTableBytes(*o)
	if err != nil {
		return err
	}
	if need > o.MemTableBytes {
		db.log.log.Warn("the memory tables are larger than configured until an old log is flushed",
			"configured_bytes", o.MemTableBytes, "bytes", need)
		o.MemTableBytes = need
	}
	if err := undoCompaction(*o, db.log); err != nil {
		return err
	}
	flushed, err := db.loadListedTables()
	if err != nil {
		return err
	}
	if db.lastCommit, err = lastCommitWithoutGap(flushed.commit, logs.commits); err != nil {
		return err
	}
	return removeFlushedLogs(*o, flushed.version)
}

func (db *DB) checkReserve() error {
	free, err := files.FreeBytes(db.dir)
	if err != nil {
		return err
	}
	return files.RequireSpace(db.opts.Dir, free, db.opts.FreeReserveBytes)
}

// checkBadgerStopped returns an error if Badger holds its own lock, which is on the directory itself. After
// ReleaseAfterFailure, Badger may still flush and compact, so we must not change its files.
func checkBadgerStopped(dir *os.File) error {
	err := files.Lock(dir)
	if err == nil {
		err = unix.Flock(int(dir.Fd()), unix.LOCK_UN)
	}
	switch {
	case errors.Is(err, unix.EWOULDBLOCK):
		return errors.New("storage: the database is still in use; restart the process in which it has failed")
	case err != nil:
		return fmt.Errorf("storage: lock %s: %w", dir.Name(), err)
	}
	return nil
}

// removeUncommittedTables frees the output of an interrupted compaction or flush. Badger does this too, but needs space
// to get there. Tables that a record deletes must stay for undoCompaction.
func removeUncommittedTables(o Options, log badger.Logger) error {
	if _, err := readManifest(o, log); err != nil {
		return err
	}
	_, records, err := readManifestRecords(filepath.Join(o.Dir, badger.ManifestFilename))
	if err == nil {
		err = files.SyncDir(o.Dir) // otherwise, a power failure could bring back an older manifest
	}
	if err != nil {
		return fmt.Errorf("storage: read the manifest: %w", err)
	}
	named := namedTables(records)
	return eachFile(o.Dir, func(info os.FileInfo) error {
		if id, isTable := table.ParseFileID(info.Name()); isTable && !named[id] {
			return os.Remove(filepath.Join(o.Dir, info.Name()))
		}
		return nil
	})
}

// renameEmptyLogs renames empty logs, because Badger refuses to open them. They are left behind if the process is
// killed right after creating them. If such a file has lost its content, the caller must notice that its last
// commits are missing.
func renameEmptyLogs(warn func(string, ...any), dir string) error {
	return eachFile(dir, func(info os.FileInfo) error {
		name := info.Name()
		if info.Size() > 0 || !(strings.HasSuffix(name, ".mem") || strings.HasSuffix(name, ".vlog")) {
			return nil
		}
		warn("renaming an empty log of an interrupted start", "file", name)
		path := filepath.Join(dir, name)
		if err := os.Rename(path, path+".empty"); err != nil {
			return fmt.Errorf("storage: rename the empty log %s: %w", name, err)
		}
		return nil
	})
}

// requiredMemTableBytes returns the size of memory tables that the logs of the previous run require. Badger crashes if
// a log doesn't fit. If the configured size was reduced, the old one must thus be used until the logs have been
// flushed.
func requiredMemTableBytes(o Options) (need int64, err error) {
	err = eachFile(o.Dir, func(info os.FileInfo) error {
		if !strings.HasSuffix(info.Name(), ".mem") || info.Size() <= o.MemTableBytes {
			return nil
		}
		size := info.Size()
		// If a log was not closed, it has twice the size of a memory table, with zeros at the end.
		uncut, err := endsInZeros(filepath.Join(o.Dir, info.Name()), size)
		if uncut {
			size /= 2
		}
		need = max(need, min(size, MemTableBytesMax))
		return err
	})
	return need, err
}

func endsInZeros(path string, size int64) (bool, error) {
	file, err := os.Open(path)
	if err != nil {
		return false, fmt.Errorf("storage: open the log: %w", err)
	}
	defer file.Close()
	var end [64]byte
	if _, err := file.ReadAt(end[:], size-int64(len(end))); err != nil {
		return false, fmt.Errorf("storage: read the log: %w", err)
	}
	return end == [64]byte{}, nil
}

func eachFile(dir string, visit func(os.FileInfo) error) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("storage: list the data directory: %w", err)
	}
	for _, e := range entries {
		info, err := e.Info()
		if errors.Is(err, os.ErrNotExist) {
			continue // a running store may have deleted it
		}
		if err != nil {
			return fmt.Errorf("storage: stat %s: %w", e.Name(), err)
		}
		if err := visit(info); err != nil {
			return err
		}
	}
	return nil
}
