package consul

import (
	"hash/maphash"
	"math/rand/v2"
	"sync"
)

// indexTable issues the indexes of prefixes and missing keys, for which the cluster has no version. A span gets a
// higher index whenever we see a different content.
//
// A query with the current index blocks, so that index must not mean other content at another agent, or before a
// restart. A clock cannot promise this, because it may repeat its times. So each table begins at a random index.
type indexTable struct {
	seed maphash.Seed

	mu        sync.Mutex
	lastIndex uint64
	spans     map[string]map[uint64]spanIndex // indexes by user, and by the hash of the query
}

type spanIndex struct{ contentHash, index uint64 }

func newIndexTable() *indexTable {
	const firstMin = 1 << 52 // the indexes stay below 2^53, for JSON clients
	return &indexTable{
		seed: maphash.MakeSeed(), lastIndex: firstMin + rand.Uint64N(firstMin/2), spans: map[string]map[uint64]spanIndex{},
	}
}

// newContentHash returns an empty hash, to which the caller adds the keys of a span with addToHash.
func (x *indexTable) newContentHash() *maphash.Hash {
	var content maphash.Hash
	content.SetSeed(x.seed)
	return &content
}

func addToHash(content *maphash.Hash, key string, version uint64) {
	maphash.WriteComparable(content, key)
	maphash.WriteComparable(content, version)
}

// indexOf returns the index for a query that has read this content.
func (x *indexTable) indexOf(q query, content *maphash.Hash) uint64 {
	user := q.user.Name
	name := maphash.Comparable(x.seed, query{kind: q.kind, span: q.span, separator: q.separator})

	x.mu.Lock()
	defer x.mu.Unlock()
	if known, ok := x.spans[user][name]; ok && known.contentHash == content.Sum64() {
		return known.index
	}
	if n := len(x.spans[user]); n == 0 || n >= indexesPerUserMax {
		// Forget all indexes of the user. Each blocking query then returns once without a change, which Consul allows.
		x.spans[user] = map[uint64]spanIndex{}
	}
	x.lastIndex++
	x.spans[user][name] = spanIndex{content.Sum64(), x.lastIndex}
	return x.lastIndex
}
