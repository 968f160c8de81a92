package engine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
	"github.com/epaxos/epaxos/storage/segment"
)

// Badger assumes that the log of a memory table ends at the first record with a wrong checksum. In the newest log,
// only the caller can detect that records are missing. All older logs were synced before the newest one was
// created, so it must be possible to read every record in them.

// verifyMemTableLogs verifies the logs of the memory tables. Before a start, this must be done before Badger truncates
// them. It can also be used while Badger is writing to the newest log.
func verifyMemTableLogs(dir string) (v verifiedLogs, err error) {
	names, err := listMemTableLogs(dir)
	if err != nil {
		return v, err
	}
	for _, name := range names {
		data, err := readUnlessTruncated(filepath.Join(dir, name))
		if errors.Is(err, os.ErrNotExist) {
			continue // its memory table has been flushed
		}
		if err != nil {
			return v, fmt.Errorf("storage: verify the log of a memory table: %w", err)
		}
		log := scanMemTableLog(data)
		v.fileCount++
		v.bytes += log.bytes
		v.lastVersion = max(v.lastVersion, log.lastVersion)
		v.commits = append(v.commits, log.commits...)
		if v.tornLog != "" && (log.lastVersion > 0 || !log.endsCleanly) {
			return v, fmt.Errorf("%w: log %s ends at a record that does not fit its checksum, but %s follows",
				storage.ErrDamaged, v.tornLog, name)
		}
		if !log.endsCleanly {
			v.tornLog = name
		}
	}
	return v, nil
}

// removeFlushedLogs removes the logs that Badger must not replay. flushed is the highest version in the tables. An open
// iterator keeps the log of a memory table after its flush. After a crash, Badger would flush it again, above later
// tables, and a key would return once its deletion is compacted away.
func removeFlushedLogs(o Options, flushed uint64) error {
	dir := o.Dir
	names, err := listMemTableLogs(dir)
	if err != nil {
		return err
	}
	logs := make([][]uint64, len(names))
	for i, name := range names {
		data, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return fmt.Errorf("storage: read the log of a memory table: %w", err)
		}
		logs[i] = scanMemTableLog(data).versions
	}
	for _, i := range findFlushedLogs(logs, flushed, o.MayBeCommittedAfter) {
		// A killed process may not have synced the record of its last flush.
		if err = syncFile(dir, badger.ManifestFilename); err == nil {
			err = os.Remove(filepath.Join(dir, names[i]))
		}
		if err != nil {
			return fmt.Errorf("storage: remove a flushed log: %w", err)
		}
	}
	return nil
}

// findFlushedLogs returns the indexes of the logs with a transaction from before the version flushed. Badger flushes
// whole logs in their order, so these are in the tables. The others are replayed, even if they are flushed, which
// is harmless unless a key was both written and deleted in that last version.
//
// A lower version proves nothing if it may have followed the flushed one, or if it follows an unflushed one in a log.
func findFlushedLogs(logs [][]uint64, flushed uint64, mayFollow func(version, higher uint64) bool) (indexes []int) {
	for i, versions := range logs {
		for _, version := range versions {
			if version >= flushed {
				return slices.Compact(indexes)
			}
			if !mayFollow(version, flushed) {
				indexes = append(indexes, i)
			}
		}
	}
	return slices.Compact(indexes)
}

// readUnlessTruncated reads a file. Since Badger truncates a file before deleting it, a file that has become shorter is
// considered deleted.
func readUnlessTruncated(path string) ([]byte, error) {
	before, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	data, err := os.ReadFile(path)
	if err == nil && int64(len(data)) < before.Size() {
		err = fmt.Errorf("%s is being deleted: %w", path, os.ErrNotExist)
	}
	return data, err
}

type verifiedLogs struct {
	lastVersion uint64   // the highest version in the logs, 0 if they are empty
	commits     []uint64 // the numbers of the commits in the logs, see commit_numbers.go
	tornLog     string   // the newest log, if it ends at a record that cannot be read
	fileCount   int
	bytes       int
}

// verifyBadgerLogHeaders checks that no log is marked as encrypted, including the value log. Otherwise, Badger would
// refuse to open it.
func verifyBadgerLogHeaders(dir string) error {
	return eachFile(dir, func(info os.FileInfo) error {
		if name := info.Name(); !strings.HasSuffix(name, memtableSuffix) && !strings.HasSuffix(name, ".vlog") {
			return nil
		}
		file, err := os.Open(filepath.Join(dir, info.Name()))
		if errors.Is(err, os.ErrNotExist) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("storage: open a log: %w", err)
		}
		defer file.Close()
		var key [8]byte
		if n, err := file.Read(key[:]); err != nil && n > 0 || key != [8]byte{} {
			return fmt.Errorf("%w: log %s claims to be encrypted with key %x", storage.ErrDamaged, info.Name(), key)
		}
		return nil
	})
}

// syncMemTableLogs syncs the logs of the memory tables, and the directory. If the process was killed, they may contain
// records that have not been synced, and we are going to rely on what we read.
func syncMemTableLogs(dir string) error {
	names, err := listMemTableLogs(dir)
	for i := 0; i < len(names) && err == nil; i++ {
		err = syncFile(dir, names[i])
	}
	if err != nil {
		return fmt.Errorf("storage: sync the logs: %w", err)
	}
	return files.SyncDir(dir)
}

func syncFile(dir, name string) error {
	file, err := os.OpenFile(filepath.Join(dir, name), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return errors.Join(segment.SyncData(file), file.Close())
}

// memtableSuffix is the suffix of the logs of memory tables. Their names are increasing numbers.
const memtableSuffix = ".mem"

// listMemTableLogs returns the names of the logs of the memory tables, ascending.
func listMemTableLogs(dir string) (names []string, err error) {
	err = eachFile(dir, func(info os.FileInfo) error {
		if strings.HasSuffix(info.Name(), memtableSuffix) {
			names = append(names, info.Name())
		}
		return nil
	})
	slices.SortFunc(names, func(a, b string) int {
		if len(a) != len(b) {
			return len(a) - len(b) // Badger pads numbers with zeros, up to five digits
		}
		return strings.Compare(a, b)
	})
	return names, err
}

// scannedLog describes the part of a log that Badger would read.
type scannedLog struct {
	lastVersion uint64   // the highest version of a complete transaction
	versions    []uint64 // of the complete transactions, in their order
	commits     []uint64 // the numbers of those that have one, see commit_numbers.go
	endsCleanly bool     // whether only zeros follow the last complete transaction
	bytes       int      // size of this part
}

const (
	badgerLogHeaderBytes = 20     // the ID of the encryption key, and a salt
	endOfTxnFlag         = 1 << 7 // flag of the entry that completes a transaction
	keyVersionBytes      = 8
)

// scanMemTableLog reads a log in the same way as Badger. It consists of transactions. All entries of a transaction have
// the same version, which is contained in its last record.
func scanMemTableLog(data []byte) (s scannedLog) {
	if len(data) < badgerLogHeaderBytes {
		s.endsCleanly = true
		return s
	}
	var open uint64                     // version of the current transaction, or 0
	var commit uint64                   // its number, or 0
	rest := data[badgerLogHeaderBytes:] // after the last complete transaction
	for at := rest; ; {
		e, n := parseBadgerLogEntry(at)
		at = at[n:]
		switch version := e.version(); {
		case n == 0 || open != 0 && open != version:
			s.endsCleanly = onlyZeros(rest)
			s.bytes = len(data) - len(rest)
			return s
		case e.meta&endOfTxnFlag > 0:
			s.lastVersion, s.versions = max(s.lastVersion, version), append(s.versions, version)
			if commit > 0 {
				s.commits = append(s.commits, commit)
			}
			open, commit = 0, 0
			rest = at
		default:
			open = version
			commit = max(commit, commitNumberOf(e.key))
		}
	}
}

type badgerLogEntry struct {
	meta       byte
	key, value []byte
}

// version returns the version of an entry, or 0 if it has none. It is in the last bytes of the key. In the last record
// of a transaction, it is the value.
func (e badgerLogEntry) version() uint64 {
	switch {
	case len(e.key) < keyVersionBytes:
		return 0
	case e.meta&endOfTxnFlag > 0:
		version, _ := strconv.ParseUint(string(e.value), 10, 64)
		return version
	}
	return ^binary.BigEndian.Uint64(e.key[len(e.key)-keyVersionBytes:])
}

// parseBadgerLogEntry reads an entry and returns its size n, or 0 if it isn't valid. An entry consists of two bytes of
// flags, the lengths of key and value, the time of its expiry, the key, the value and a checksum.
func parseBadgerLogEntry(b []byte) (e badgerLogEntry, n int) {
	if len(b) < 2 {
		return e, 0
	}
	e.meta = b[0]
	at := 2
	var fields [3]uint64
	for i := range fields {
		v, size := binary.Uvarint(b[at:])
		if size <= 0 {
			return e, 0
		}
		fields[i] = v
		at += size
	}
	key, value := fields[0], fields[1]
	hasPossibleLengths := key >= keyVersionBytes && key <= 1<<16 && value <= uint64(len(b))
	if !hasPossibleLengths || uint64(at)+key+value+4 > uint64(len(b)) {
		return e, 0
	}
	end := at + int(key+value)
	if binary.BigEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return e, 0
	}
	e.key, e.value = b[at:at+int(key)], b[at+int(key):end]
	return e, end + 4
}

var zeros [256 << 10]byte

func onlyZeros(b []byte) bool {
	for len(b) > 0 {
		n := min(len(b), len(zeros))
		if !bytes.Equal(b[:n], zeros[:n]) {
			return false
		}
		b = b[n:]
	}
	return true
}
