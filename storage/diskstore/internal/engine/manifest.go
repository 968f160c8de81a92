package engine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/badger/v4/table"
	"google.golang.org/protobuf/proto"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
)

// ManifestFileName is the file that lists the tables. Each database has one.
const ManifestFileName = badger.ManifestFilename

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

// A manifest consists of a header and records. A record begins with its length and its CRC-32C, 4 bytes each.
const (
	manifestHeaderBytes       = 8
	manifestRecordHeaderBytes = 8
)

// manifestRecord contains the changes of one flush or compaction.
type manifestRecord []*pb.ManifestChange

func isDeletion(c *pb.ManifestChange) bool { return c.Op == pb.ManifestChange_DELETE }

func (r manifestRecord) isCompaction() bool { return slices.ContainsFunc(r, isDeletion) }

// verifyInputs returns ErrDamaged unless all tables that the record deletes are intact.
func (r manifestRecord) verifyInputs(dir string) error {
	for _, c := range r {
		if isDeletion(c) {
			if _, err := verifyTable(table.NewFilename(c.Id, dir)); err != nil {
				return err
			}
		}
	}
	return nil
}

// namedTables returns the IDs of the tables that some records create or delete.
func namedTables(records []manifestRecord) map[uint64]bool {
	named := map[uint64]bool{}
	for _, change := range slices.Concat(records...) {
		named[change.Id] = true
	}
	return named
}

// tableSet maps the IDs of tables to the changes that created them.
type tableSet map[uint64]*pb.ManifestChange

// apply applies records, and returns how many of their tables are new.
func (s tableSet) apply(records ...manifestRecord) (created int) {
	for _, c := range slices.Concat(records...) {
		if isDeletion(c) {
			delete(s, c.Id)
		} else if s[c.Id] == nil {
			s[c.Id] = c
			created++
		}
	}
	return created
}

// readManifestRecords reads a manifest file. It returns ErrDamaged if the file has no valid record.
func readManifestRecords(path string) (header []byte, records []manifestRecord, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, nil, err
	}
	records, _ = parseManifestRecords(data[min(len(data), manifestHeaderBytes):])
	if len(records) == 0 {
		return nil, nil, fmt.Errorf("%w: the manifest is empty", storage.ErrDamaged)
	}
	return data[:manifestHeaderBytes], records, nil
}

// parseManifestRecords decodes records up to the first incomplete or damaged one, with which rest begins.
func parseManifestRecords(data []byte) (records []manifestRecord, rest []byte) {
	for len(data) >= manifestRecordHeaderBytes {
		end := manifestRecordHeaderBytes + uint64(binary.BigEndian.Uint32(data))
		if end > uint64(len(data)) {
			break
		}
		var set pb.ManifestChangeSet
		body := data[manifestRecordHeaderBytes:end]
		if crc32.Checksum(body, castagnoli) != binary.BigEndian.Uint32(data[4:]) || proto.Unmarshal(body, &set) != nil {
			break
		}
		records, data = append(records, set.Changes), data[end:]
	}
	return records, data
}

func (r manifestRecord) encode() ([]byte, error) {
	body, err := proto.Marshal(&pb.ManifestChangeSet{Changes: r})
	b := binary.BigEndian.AppendUint32(nil, uint32(len(body)))
	return append(binary.BigEndian.AppendUint32(b, crc32.Checksum(body, castagnoli)), body...), err
}

// writeManifest replaces the manifest with a single record that has the effect of all given records.
func writeManifest(dir string, header []byte, records []manifestRecord) error {
	tables := tableSet{}
	tables.apply(records...)
	record, err := manifestRecord(slices.Collect(maps.Values(tables))).encode()
	if err != nil {
		return err
	}
	return files.WriteDurably(dir, badger.ManifestFilename, slices.Concat(header, record))
}
