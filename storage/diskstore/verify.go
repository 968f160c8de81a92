package diskstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/table"

	"github.com/epaxos/epaxos/storage"
)

// checkAndRepairDir checks the directory before Badger opens it. It finds damage that Badger would ignore, and fixes
// harmless problems that would prevent it from starting.
func (s *Store) checkAndRepairDir(started hasStarted) error {
	if err := checkBadgerStopped(s.opts.Dir); err != nil {
		return err
	}
	if started && s.checkSpace(s.opts.FreeReserveBytes, 0) != nil {
		if err := removeUncommittedTables(s.opts, s.badgerLogger); err != nil {
			return err
		}
	}
	if err := s.checkSpace(s.opts.FreeReserveBytes, 0); err != nil {
		return err
	}
	if err := renameEmptyLogs(s.badgerLogger.log.Warn, s.opts.Dir); err != nil || !started {
		return err
	}
	if err := syncMemTableLogs(s.opts.Dir); err != nil {
		return err
	}
	if _, err := verifyMemTableLogs(s.opts.Dir); err != nil {
		return err
	}
	need, err := requiredMemTableBytes(s.opts)
	if err != nil {
		return err
	}
	if need > s.opts.MemTableBytes {
		s.badgerLogger.log.Warn("the memory tables are larger than configured until an old log is flushed",
			"configured_bytes", s.opts.MemTableBytes, "bytes", need)
		s.opts.MemTableBytes = need
	}
	if err := undoCompaction(s.opts, s.badgerLogger); err != nil {
		return err
	}
	flushed, err := verifyTables(s.opts, s.badgerLogger)
	if err != nil {
		return err
	}
	if err := removeFlushedLogs(s.opts.Dir, flushed); err != nil {
		return err
	}
	return touchLevelZero(s.opts, s.badgerLogger)
}

// removeUncommittedTables frees the output of an interrupted compaction or flush. Badger does this too, but needs space
// to get there. Tables that a record deletes must stay for undoCompaction.
func removeUncommittedTables(o Options, log badger.Logger) error {
	if _, err := readManifest(o, log); err != nil {
		return err
	}
	_, records, err := readManifestRecords(filepath.Join(o.Dir, badger.ManifestFilename))
	if err == nil {
		err = syncDir(o.Dir) // otherwise, a power failure could bring back an older manifest
	}
	if err != nil {
		return fmt.Errorf("storage: read the manifest: %w", err)
	}
	named := map[uint64]bool{}
	for _, change := range slices.Concat(records...) {
		named[change.Id] = true
	}
	return eachFile(o.Dir, func(info os.FileInfo) error {
		if id, isTable := table.ParseFileID(info.Name()); isTable && !named[id] {
			return os.Remove(filepath.Join(o.Dir, info.Name()))
		}
		return nil
	})
}

// renameEmptyLogs renames empty logs, because Badger refuses to open them. They are left behind if the process is
// killed right after creating them. If such a file has lost its content, we notice later that Badger's state is older
// than the log of groups says.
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
		need = max(need, min(size, memTableBytesMax))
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

// verifyTables verifies every table in Badger's manifest. Badger ignores tables with a damaged index, and treats a
// damaged block as the end of its table. Without this check, keys could disappear, or old values could return, without
// an error. It returns the highest version in the tables.
func verifyTables(o Options, log badger.Logger) (newest uint64, err error) {
	manifest, err := readManifest(o, log)
	if err != nil {
		return 0, err
	}
	for _, id := range slices.Sorted(maps.Keys(manifest.Tables)) {
		path := table.NewFilename(id, o.Dir)
		data, err := verifyTable(path)
		if err != nil {
			return 0, fmt.Errorf("table %s: %w", filepath.Base(path), err)
		}
		rest, _, _ := cutLastField(data)
		_, index, _ := cutLastField(rest)
		newest = max(newest, fb.GetRootAsTableIndex(index, 0).MaxVersion())
	}
	return newest, nil
}

// readManifest reads the manifest, and returns an error if its end is damaged. Badger would just ignore an incomplete
// record, and delete the tables that are only contained in this record.
func readManifest(o Options, log badger.Logger) (manifest badger.Manifest, err error) {
	file, err := os.Open(filepath.Join(o.Dir, badger.ManifestFilename))
	if errors.Is(err, os.ErrNotExist) {
		return manifest, fmt.Errorf("%w: file %s is missing", storage.ErrDamaged, badger.ManifestFilename)
	}
	if err != nil {
		return manifest, fmt.Errorf("storage: open the manifest: %w", err)
	}
	defer file.Close()
	replay := func() error {
		if _, err := file.Seek(0, io.SeekStart); err != nil {
			return err
		}
		var end int64
		manifest, end, err = badger.ReplayManifestFile(file, 0, badgerOptions(o, log))
		if err != nil {
			return err
		}
		st, err := file.Stat()
		if err == nil && st.Size() != end {
			err = fmt.Errorf("only the first %d of %d bytes are readable", end, st.Size())
		}
		return err
	}
	if catchPanic("read the manifest", replay) == nil {
		return manifest, nil
	}
	// Badger reports a failed read as a wrong header. It is only damage if the file can be read, and is still wrong.
	if _, err = os.ReadFile(file.Name()); err != nil {
		return manifest, fmt.Errorf("storage: read the manifest: %w", err)
	}
	switch err := catchPanic("read the manifest", replay); {
	case err != nil && isSystemError(err):
		return manifest, fmt.Errorf("storage: read the manifest: %w", err)
	case err != nil:
		return manifest, fmt.Errorf("%w: the manifest cannot be read: %w", storage.ErrDamaged, err)
	}
	return manifest, nil
}

// verifyTable verifies a table and returns its content.
func verifyTable(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%w: the file is missing: %w", storage.ErrDamaged, err)
	}
	if err != nil {
		return nil, fmt.Errorf("storage: verify: %w", err)
	}
	return data, verifyTableData(data)
}

// verifyTableData verifies the index of a table, and each block in the index. A table consists of the blocks, the
// index, the length of the index (4 bytes), the checksum of the index, and the length of this checksum (4 bytes).
func verifyTableData(data []byte) error {
	rest, sum, ok := cutLastField(data)
	if !ok {
		return fmt.Errorf("%w: it is cut short", storage.ErrDamaged)
	}
	blocks, index, ok := cutLastField(rest)
	if !ok || !checksumMatches(index, sum) {
		return fmt.Errorf("%w: the index does not fit its checksum", storage.ErrDamaged)
	}
	return catchPanic("read the index", func() error { return verifyBlocks(blocks, fb.GetRootAsTableIndex(index, 0)) })
}

// verifyBlocks verifies each block. It consists of entries, their checksum, and the length of the checksum (4 bytes).
func verifyBlocks(blocks []byte, index *fb.TableIndex) error {
	var at fb.BlockOffset
	for i := range index.OffsetsLength() {
		if !index.Offsets(&at, i) {
			return fmt.Errorf("%w: the index has no block %d", storage.ErrDamaged, i)
		}
		from, size := uint64(at.Offset()), uint64(at.Len())
		if from+size > uint64(len(blocks)) {
			return fmt.Errorf("%w: block %d is outside of the file", storage.ErrDamaged, i)
		}
		entries, sum, ok := cutLastField(blocks[from : from+size])
		if !ok || !checksumMatches(entries, sum) {
			return fmt.Errorf("%w: block %d does not fit its checksum", storage.ErrDamaged, i)
		}
	}
	return nil
}

// cutLastField splits off the last field of b. The last four bytes contain its length.
func cutLastField(b []byte) (rest, field []byte, ok bool) {
	if len(b) < 4 {
		return nil, nil, false
	}
	end := len(b) - 4
	size := uint64(binary.BigEndian.Uint32(b[end:]))
	if size > uint64(end) {
		return nil, nil, false
	}
	start := end - int(size)
	return b[:start], b[start:end], true
}

// checksumMatches compares the CRC-32C of data with Badger's encoding: field 2 of a protocol buffer, or nothing if it
// is 0.
func checksumMatches(data, encoded []byte) bool {
	sum := crc32.Checksum(data, castagnoli)
	if sum == 0 {
		return len(encoded) == 0
	}
	return bytes.Equal(encoded, binary.AppendUvarint([]byte{2 << 3}, uint64(sum)))
}
