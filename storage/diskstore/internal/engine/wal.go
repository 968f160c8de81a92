package engine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/epaxos/epaxos/storage/segment"
)

// walSyncer makes the commits of Badger durable. Badger could do this itself, but it would also sync its value log,
// which we don't use, and it does not sync its directory after creating a log.
type walSyncer struct {
	// dir stays open, because compactions sync the directory too. Linux reports an error to each descriptor that was
	// open when it happened, but to a later one only if nobody has seen it.
	dir        *os.File
	fileNumber int      // number of the log that Badger writes to
	file       *os.File // the log with that number
}

// sync makes a commit durable and must be called after each of them. If a memory table is full, Badger creates the log
// with the next number before it writes the transaction. Thus, the whole commit is in the newest log.
func (w *walSyncer) sync() error {
	next := w.fileNumber + 1
	if w.file == nil {
		names, err := listMemTableLogs(w.dir.Name())
		if err != nil {
			return err
		}
		for _, name := range names {
			next, _ = strconv.Atoi(strings.TrimSuffix(name, memtableSuffix)) // the last one is the newest
		}
	}
	file, err := os.OpenFile(filepath.Join(w.dir.Name(), fmt.Sprintf("%05d%s", next, memtableSuffix)), os.O_RDWR, 0)
	switch {
	case err == nil:
		if err := w.close(); err != nil {
			return errors.Join(fmt.Errorf("storage: close a log of the database: %w", err), file.Close())
		}
		w.fileNumber, w.file = next, file
		go useSmallPages(file)
		if err := w.dir.Sync(); err != nil { // otherwise, a power failure could lose the new file
			return fmt.Errorf("storage: sync the directory %s: %w", w.dir.Name(), err)
		}
	case w.file == nil || !errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("storage: open the log of the database: %w", err)
	}
	if err := segment.SyncData(w.file); err != nil {
		return fmt.Errorf("storage: sync %s: %w", w.file.Name(), err)
	}
	return nil
}

// close closes the log, if one is open.
func (w *walSyncer) close() error {
	file := w.file
	w.file = nil
	if file == nil {
		return nil
	}
	return file.Close()
}
