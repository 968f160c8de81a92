package state

import (
	"bytes"
	"errors"
	"slices"

	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// A backup can be far larger than a response, so it is read in parts, and nothing is kept between two of them. This
// file divides a state into parts, and backup_content.go decides what they contain (rules S13 and S15 of
// docs/internals/protocol).

const (
	// backupPartBytes is the size of the keys and values that are read at a time, unless a single one is larger. Each
	// entry of the store fits into a frame.
	backupPartBytes = 384 << 10
	// omittedRunBytesMax limits how much one part reads without finding an entry to keep. That takes about a second.
	omittedRunBytesMax = 32 << 20
)

// BackupSource is an immutable state from which a backup is read.
type BackupSource struct {
	Saved   storage.Reader
	Unsaved Unsaved
	Machine *Machine
	// Format is the level of the state. Below wire.FormatOfErasure, a backup has all entries, because a replica of an
	// older program may send some of its parts.
	Format uint32
}

// Part returns the part that follows a key, or the first part if the key is empty. It has no header. omitted is what
// the entries of the part lack to the checksum of the same range of the state.
//
// A part ends with one of its entries, so that the position of the next part does not name a deleted key. Only a part
// in the middle of a long run of omitted entries has a position of its own.
func (b BackupSource) Part(after []byte) (part wire.SnapshotPart, omitted uint64, err error) {
	content := backupContent{source: &b}
	var omittedSinceEntry uint64
	for read := 0; len(part.Entries) == 0 && !part.Last && read < omittedRunBytesMax; read += backupPartBytes {
		var stored []wire.SnapshotEntry
		if stored, part.Last, err = b.storedEntries(after); err != nil {
			return part, 0, err
		}
		for _, e := range stored {
			after = e.Key
			value, isKept, err := content.valueOf(e)
			if err != nil {
				return part, 0, err
			}
			if !isKept {
				omittedSinceEntry += storage.EntryHash(e.Key, e.Value)
				continue
			}
			if !bytes.Equal(value, e.Value) {
				omitted += storage.EntryHash(e.Key, e.Value) - storage.EntryHash(e.Key, value)
			}
			omitted += omittedSinceEntry
			omittedSinceEntry = 0
			part.Entries = append(part.Entries, wire.SnapshotEntry{Key: e.Key, Value: value})
		}
	}
	switch {
	case part.Last:
	case len(part.Entries) == 0:
		part.OmittedThrough = after
	default:
		return part, omitted, nil // the next part reads what follows the last entry again
	}
	return part, omitted + omittedSinceEntry, nil
}

var errPartFull = errors.New("the part is full")

// storedEntries returns the next entries of the state after a key.
func (b *BackupSource) storedEntries(after []byte) (entries []wire.SnapshotEntry, isLast bool, err error) {
	var from []byte
	if len(after) > 0 {
		from = append(slices.Clip(after), 0)
	}
	total := 0
	err = b.Unsaved.scanValues(b.Saved, from, func(key, value []byte) error {
		size := len(key) + len(value)
		if total > 0 && total+size > backupPartBytes {
			return errPartFull
		}
		total += size
		entries = append(entries, wire.SnapshotEntry{Key: slices.Clone(key), Value: slices.Clone(value)})
		return nil
	})
	if errors.Is(err, errPartFull) {
		return entries, false, nil
	}
	return entries, true, err
}
