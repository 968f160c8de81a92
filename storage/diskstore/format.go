package diskstore

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/epaxos/epaxos/storage"
)

const (
	// formatVersion is the format of the files that this package writes. It must be increased with each change that an
	// older program would misread. Format 4 has added the padding of long keys, and format 5 the secret in the headers of
	// both logs.
	formatVersion    = 5
	formatVersionMin = 3 // the oldest format that this package reads
	metaVersion      = 3 // the format in which the meta record last changed
)

const (
	prefixMeta          = 'm'
	prefixState         = 's'
	prefixStaged        = 'n'
	prefixCommitAttempt = 'l'
	prefixSummaries     = 'k'

	stateHeaderBytes = 4 + 1
	metaBytes        = 1 + 1 + 6*8 + 16 + 4 + 8 + 8 + 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// The version of a commit to Badger contains the group in the upper bits. The lower ones contain a step, which is
// incremented if several attempts are required for the changes of one group (see large.go). To see the state at a
// group, a reader uses its highest version.
const stepBits = 16

func versionOf(group, step uint64) uint64 { return group<<stepBits | step }

// lastVersion is the highest version of a group.
func lastVersion(group uint64) uint64 { return versionOf(group, 1<<stepBits-1) }

func appendStateKey(b []byte, generation byte, key []byte) []byte {
	return append(append(b, prefixState, generation), key...)
}

func stateEntryCRC(storedKey, value []byte) uint32 {
	return crc32.Update(crc32.Checksum(storedKey, castagnoli), castagnoli, value)
}

// storedBytes returns the size of a key and its value or pointer as they are stored.
func storedBytes(key, value []byte) int {
	return 2 + len(key) + stateHeaderBytes + len(value) + paddingBytes(key, value)
}

// appendStateValue appends what is stored for a key: a checksum, a kind, the value or pointer, and any padding.
func appendStateValue(b, storedKey []byte, kind byte, value []byte) []byte {
	start, padding := len(b), paddingBytes(storedKey[2:], value)
	if padding > 0 {
		kind |= flagPadded
	}
	b = append(append(append(b, 0, 0, 0, 0, kind), value...), paddingZeros[:padding]...)
	binary.BigEndian.PutUint32(b[start:], stateEntryCRC(storedKey, b[start+4:]))
	return b
}

// deletionOf returns the entry that deletes a key of the state.
func deletionOf(storedKey []byte) storage.Write {
	return storage.Write{Key: storedKey, Value: slices.Clip(paddingZeros[:paddingBytes(storedKey[2:], nil)]), Delete: true}
}

// parseStateValue verifies the checksum of what is stored in Badger for a key: the value, or a pointer to it. The
// checksum includes the key, so that we notice if the value belongs to a different one.
func parseStateValue(storedKey, stored []byte) (value []byte, isPointer bool, err error) {
	if len(stored) < stateHeaderBytes {
		return nil, false, fmt.Errorf("%w: the value of key %q is cut short", storage.ErrDamaged, storedKey[2:])
	}
	if binary.BigEndian.Uint32(stored) != stateEntryCRC(storedKey, stored[4:]) {
		return nil, false, fmt.Errorf("%w: the value of key %q does not fit its checksum", storage.ErrDamaged, storedKey[2:])
	}
	value = stored[stateHeaderBytes:]
	size, kind := len(value), kindOf(stored)
	if stored[4]&flagPadded != 0 {
		size -= len(storedKey[2:]) / paddingDivisor
	}
	isPointer = kind == kindPointer
	isTooShort := size < 0 || isPointer && size < pointerBytes
	if isTooShort || kind > kindDeletion {
		return nil, false, fmt.Errorf("%w: the value of key %q is malformed", storage.ErrDamaged, storedKey[2:])
	}
	return value[:size], isPointer, nil
}

// The kinds of a stored value.
const (
	kindValue    = 0
	kindPointer  = 1
	kindDeletion = 2 // only among staged keys; the value is empty
)

// flagPadded is added to the kind of a value that is followed by padding.
const flagPadded = 0x80

// kindOf returns the kind of a stored value that has a complete header.
func kindOf(stored []byte) byte { return stored[4] &^ flagPadded }

const (
	paddedKeyBytesMin = 256
	paddingDivisor    = 8
)

// paddingZeros is the longest padding. Nobody may write to it.
var paddingZeros [storage.KeyBytesMax / paddingDivisor]byte

// paddingBytes returns how many zeros follow a value in Badger. Badger stores a common prefix once in each block, and
// limits its tables and levels by their size on disk. But a compaction compares, hashes and copies each whole key.
// Without padding, a level of 64 MiB could have 5 GB of keys, and a table would take seconds to build.
func paddingBytes(key, value []byte) int {
	if padding := len(key) / paddingDivisor; len(key) >= paddedKeyBytesMin && len(value) < padding {
		return padding
	}
	return 0
}

// meta is the record that is required to read all other keys. It is written with each change of the state.
type meta struct {
	generation           byte   // generation of the current state keys
	firstGroup           uint64 // the oldest group that the log needs
	lastStateChangeGroup uint64 // the newest group that has changed the state
	heldGroup            uint64 // the group whose state is held, or 0
	keptGroup            uint64 // the oldest group whose state is kept, or 0
	values               valuesMeta
	identity             Identity
}

// valuesMeta describes the value log.
type valuesMeta struct {
	firstRecord uint64 // the oldest record that is needed
	lastRecord  uint64 // the newest record
	liveBytes   uint64 // bytes of the values in the current state, with their keys
}

func newMeta(id Identity) meta {
	return meta{generation: 1, firstGroup: 1, values: valuesMeta{firstRecord: 1}, identity: id}
}

func (m meta) entry() storage.Write { return storage.Write{Key: []byte{prefixMeta}, Value: m.encode()} }

func (m meta) encode() []byte {
	b := make([]byte, 0, metaBytes)
	b = append(b, metaVersion, m.generation)
	for _, n := range [...]uint64{
		m.firstGroup, m.lastStateChangeGroup, m.heldGroup, m.values.firstRecord, m.values.lastRecord, m.values.liveBytes,
	} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	b = append(b, m.identity.Cluster[:]...)
	b = binary.BigEndian.AppendUint32(b, m.identity.Replica)
	b = binary.BigEndian.AppendUint64(b, m.identity.Incarnation)
	b = binary.BigEndian.AppendUint64(b, m.keptGroup)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

func parseMeta(b []byte) (m meta, err error) {
	if len(b) > 0 && b[0] != metaVersion {
		return m, fmt.Errorf("%w: the database has format %d, this program reads %d", storage.ErrFormat, b[0], metaVersion)
	}
	const end = metaBytes - 4
	if len(b) != metaBytes || binary.BigEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return m, fmt.Errorf("%w: the meta record does not fit its checksum", storage.ErrDamaged)
	}
	m.generation = b[1]
	b = b[2:]
	for _, n := range [...]*uint64{
		&m.firstGroup, &m.lastStateChangeGroup, &m.heldGroup,
		&m.values.firstRecord, &m.values.lastRecord, &m.values.liveBytes,
	} {
		*n, b = binary.BigEndian.Uint64(b), b[8:]
	}
	copy(m.identity.Cluster[:], b)
	m.identity.Replica = binary.BigEndian.Uint32(b[16:])
	m.identity.Incarnation = binary.BigEndian.Uint64(b[20:])
	m.keptGroup = binary.BigEndian.Uint64(b[28:])
	return m, nil
}
