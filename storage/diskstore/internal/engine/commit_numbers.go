package engine

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/storage"
)

// This file numbers the commits, so that a start notices if some are missing in the middle, without reading any keys.
// That happens if the log of a memory table is lost or cut while a later one remains, or if the manifest has lost the
// record of a flush. Badger would then return old values. The caller can only notice that the last commits are missing.
//
// Each commit writes a key with its number, and deletes the previous one. These keys come before all others, and the
// newest comes first. So the index of a table shows the newest commit in it.

const (
	commitKeyPrefix = 0 // the caller's keys must not begin with it
	commitKeyBytes  = 1 + 8
)

func commitKey(number uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{commitKeyPrefix}, ^number)
}

// commitNumberOf returns the number in a key of Badger, which ends with a version. It returns 0 for any other key.
func commitNumberOf(versionedKey []byte) uint64 {
	if len(versionedKey) != commitKeyBytes+keyVersionBytes || versionedKey[0] != commitKeyPrefix {
		return 0
	}
	return ^binary.BigEndian.Uint64(versionedKey[1:])
}

// numberingWrites returns what the commit with a number adds to its writes.
func numberingWrites(number uint64) [2]storage.Write {
	return [...]storage.Write{
		{Key: commitKey(number)},
		{Key: commitKey(number - 1), Delete: true},
	}
}

// lastCommitWithoutGap returns the number of the newest commit, given the newest one in the tables and those in the
// logs. It returns ErrDamaged if one before it is in neither.
func lastCommitWithoutGap(flushed uint64, logged []uint64) (last uint64, err error) {
	last = flushed
	for _, number := range slices.Sorted(slices.Values(logged)) {
		if number > last+1 {
			return 0, fmt.Errorf("%w: commits %d to %d of the database are neither in a table nor in a log",
				storage.ErrDamaged, last+1, number-1)
		}
		last = max(last, number)
	}
	return last, nil
}
