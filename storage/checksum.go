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

// EntryHashFromCRC is EntryHash for a value that is not in memory. before and after are the CRCs of any prefix,
// without and with the value. A CRC is linear, so the CRC of the prefix and as many zeros cancels the prefix.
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
