package engine

import "github.com/epaxos/epaxos/storage"

// This file chooses the size of the blocks in new tables. A lookup reads and verifies a whole block, so blocks should
// be small. But the index repeats the first key of each block, so long keys need large blocks. Flushes write the keys
// of the recent commits, and compactions those of the tables. So the size follows whichever of the two are longer.

// keySizes computes the mean size of some keys. Each key counts with the bytes of its entry or its block.
type keySizes struct {
	weightedBytes int64
	weight        int64
}

func (k *keySizes) addKey(key []byte, weight int) {
	if len(key) < spanningKeyBytes { // or each Flatten would rewrite all tables with large blocks
		k.add(keySizes{weightedBytes: int64(len(key)) * int64(weight), weight: int64(weight)})
	}
}

func (k *keySizes) add(other keySizes) {
	k.weightedBytes += other.weightedBytes
	k.weight += other.weight
}

func (k *keySizes) subtract(other keySizes) {
	k.weightedBytes -= other.weightedBytes
	k.weight -= other.weight
}

// addRecent adds the keys of some writes. Earlier keys count half as much after each windowBytes/2.
func (k *keySizes) addRecent(writes []storage.Write, windowBytes int64) {
	for i := range writes {
		k.addKey(writes[i].Key, len(writes[i].Key)+len(writes[i].Value))
	}
	if k.weight > windowBytes {
		k.weightedBytes /= 2
		k.weight /= 2
	}
}

// blockBytes returns the size of the blocks for these keys.
func (k *keySizes) blockBytes() int {
	mean := int(k.weightedBytes / max(k.weight, 1))
	return min(max(mean*blockBytesPerKeyByte, blockBytesMin), blockBytesMax)
}

// chooseBlockBytes must be called before each commit, with its writes.
func (db *DB) chooseBlockBytes(writes []storage.Write) {
	db.recentKeys.addRecent(writes, db.opts.MemTableBytes)
	_, storedKeys := db.tables.sizes()
	db.private.setBlockBytes(max(db.recentKeys.blockBytes(), storedKeys.blockBytes()))
}
