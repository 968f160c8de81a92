package diskstore

import (
	"bytes"
	"slices"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/epaxos/epaxos/storage"
)

// sweepKeysMax is the maximum number of old keys that each Save deletes. This doesn't take long, and a million keys are
// gone after four thousand groups.
const sweepKeysMax = 256

// sweepEntriesMax limits the entries that it reads for this, including deleted keys and old versions.
const sweepEntriesMax = 16 * sweepKeysMax

// staleGenerations contains the generations that are no longer used. A generation is a byte in each stored key, which
// keeps the current state apart from a staged or replaced one. A stale one can belong to a state that was replaced or
// dropped, or to one that had only been staged in part before a crash. Each Save deletes some of their keys. Badger
// would be able to drop a whole prefix, but it would block all writes in the meantime.
type staleGenerations struct {
	generations [256]bool
	nextKey     []byte // the stored key to continue from, or nil to begin with a generation
}

func (g *staleGenerations) add(generation byte) { g.generations[generation] = true }

// first returns the generation to be deleted next.
func (g *staleGenerations) first() (generation byte, found bool) {
	for i, has := range g.generations {
		if has {
			return byte(i), true
		}
	}
	return 0, false
}

// sweepResult describes the stale keys that a transaction deletes. Pass it to applySweep when the transaction commits.
type sweepResult struct {
	generation byte
	keyCount   int
	nextKey    []byte
	done       bool // whether no keys of the generation remain
}

func (g *staleGenerations) applySweep(s sweepResult) {
	if g.nextKey = s.nextKey; s.done {
		g.generations[s.generation] = false
	}
}

// sweepStaleKeys deletes up to sweepKeysMax keys of a stale generation in txn, and adds at most spare bytes to txn.
func (s *Store) sweepStaleKeys(txn *badger.Txn, spare int) (result sweepResult, err error) {
	generation, found := s.staleGenerations.first()
	result = sweepResult{generation: generation, nextKey: s.staleGenerations.nextKey}
	if !found {
		return sweepResult{}, nil
	}
	prefix := appendStateKey(nil, generation, nil)
	from := result.nextKey
	if !bytes.HasPrefix(from, prefix) {
		from = prefix // nextKey is nil or belongs to another generation
	}
	it, err := s.newIterator(newestVersion, badger.IteratorOptions{Prefix: prefix, AllVersions: true})
	if err != nil {
		return result, err
	}
	defer it.Close()
	result.done = true
	var last []byte // the last key whose newest version we have handled
	entryCount := 0
	err = walkItems(it, from, func(item *badger.Item, _ []byte) error {
		key := item.Key()
		isLive := !bytes.Equal(key, last) && !item.IsDeletedOrExpired()
		if isLive {
			spare -= storage.WriteBytesOverhead + len(key) + paddingBytes(key[2:], nil)
		}
		if entryCount++; spare < 0 || result.keyCount == sweepKeysMax || entryCount > sweepEntriesMax {
			result.done = false
			return errStop
		}
		if last = append(last[:0], key...); !isLive {
			return nil
		}
		result.keyCount++
		return deleteStateKey(txn, bytes.Clone(key))
	})
	switch {
	case result.done:
		result.nextKey = nil
	case last != nil:
		result.nextKey = slices.Concat(last, []byte{0})
	}
	return result, err
}

// findStaleGenerations adds to staleGenerations those that have keys but are neither current nor staged.
func (s *Store) findStaleGenerations() error {
	staged := s.stagedState.record
	for from := []byte{prefixState}; from != nil; {
		start := from
		from = nil
		err := s.iterate([]byte{prefixState}, start, func(key, _ []byte) error {
			generation := key[1]
			if generation != s.meta.generation && (!staged.active || generation != staged.generation) {
				s.staleGenerations.add(generation)
			}
			if generation < 255 {
				from = appendStateKey(nil, generation+1, nil)
			}
			return errStop
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// emptyGeneration returns a generation that doesn't contain any keys.
func (s *Store) emptyGeneration() (byte, error) {
	next := s.stagedState.record.generation
	for range 256 {
		if next++; next != s.meta.generation && !s.staleGenerations.generations[next] {
			return next, nil
		}
	}
	// All other generations contain keys, so we empty one now. This requires 255 transfers without a Save in between.
	if next++; next == s.meta.generation {
		next++
	}
	for s.staleGenerations.generations[next] {
		err := s.transact(nil, func(w *txnWriter) error {
			swept, err := s.sweepStaleKeys(w.txn, s.BatchBytesMax()/2)
			s.staleGenerations.applySweep(swept)
			return err
		})
		if err != nil {
			return 0, err
		}
	}
	return next, nil
}
