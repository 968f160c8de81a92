package storage

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/cespare/xxhash/v2"
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	zeroBytes  [256 << 10]byte
)

// The checksum of a state is the sum of the hashes of its entries, modulo 2^64 (rule S10). Replicas compare it, so a
// change of the hash requires a new format level of the cluster.

// EntryHash returns what a key and its value add to the checksum.
func EntryHash(key, value []byte) uint64 {
	return EntryHashFromCRC(key, len(value), 0, crc32.Checksum(value, castagnoli))
}

// EntryHashFromCRC returns the same as EntryHash without reading the value, which has length bytes. The caller must
// know a CRC-32C that covers the value: after is the CRC of some prefix followed by the value, and before is the CRC of
// that prefix alone. A CRC is linear, so if we XOR after with the CRC of the prefix followed by length zeros, the
// result no longer depends on the prefix.
func EntryHashFromCRC(key []byte, length int, before, after uint32) uint64 {
	for rest := length; rest > 0; rest -= len(zeroBytes) {
		before = crc32.Update(before, castagnoli, zeroBytes[:min(rest, len(zeroBytes))])
	}
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], xxhash.Sum64(key))
	binary.BigEndian.PutUint32(b[8:], uint32(length))
	binary.BigEndian.PutUint32(b[12:], before^after)
	return xxhash.Sum64(b[:])
}
