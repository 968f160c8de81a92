package diskstore

import (
	"bytes"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/epaxos/epaxos/storage"
)

// sweepKeysMax is the maximum number of old keys that each Save deletes. This doesn't take long, and a million keys
// will be gone after four thousand groups.
const sweepKeysMax = 256

// garbage contains the generations of state keys that are no longer used. This can be a state that was replaced or
// dropped, or one that had only been staged in part before a crash. Each Save deletes some of their keys. Badger
// would be able to drop a whole prefix, but it would block all writes in the meantime.
type garbage struct {
	generations [256]bool
	next        []byte // the stored key to continue from, or nil to begin with a generation
}

func (g *garbage) add(generation byte) { g.generations[generation] = true }

// first returns the generation to be deleted next.
func (g *garbage) first() (generation byte, found bool) {
	for i, has := range g.generations {
		if has {
			return byte(i), true
		}
	}
	return 0, false
}

// sweep describes what a transaction will delete. It takes effect when the transaction is committed.
type sweep struct {
	generation byte
	keys       int
	next       []byte
	done       bool // no keys of the generation remain
}

func (g *garbage) swept(s sweep) {
	if g.next = s.next; s.done {
		g.generations[s.generation] = false
	}
}

// sweep deletes old keys in a transaction, which is allowed to grow by this many bytes.
func (b *Store) sweep(txn *badger.Txn, spare int) (s sweep, err error) {
	generation, found := b.garbage.first()
	s = sweep{generation: generation, next: b.garbage.next}
	if !found {
		return sweep{}, nil
	}
	prefix := appendStateKey(nil, generation, nil)
	from := s.next
	if !bytes.HasPrefix(from, prefix) {
		from = prefix // it belongs to a later generation
	}
	s.done = true
	var keys [][]byte
	err = b.iterate(prefix, from, func(key, _ []byte) error {
		if spare -= storage.WriteBytesOverhead + len(key); spare < 0 || len(keys) == sweepKeysMax {
			s.done = false
			return errStop
		}
		keys = append(keys, bytes.Clone(key))
		return nil
	})
	for i := 0; i < len(keys) && err == nil; i++ {
		err = txn.Delete(keys[i])
	}
	switch {
	case s.done:
		s.next = nil
	case len(keys) > 0:
		s.next = append(keys[len(keys)-1], 0)
	}
	s.keys = len(keys)
	return s, err
}

// findGarbage finds the generations that have keys but are not used.
func (b *Store) findGarbage() error {
	staged := b.staged.record
	for from := []byte{prefixState}; from != nil; {
		start := from
		from = nil
		err := b.iterate([]byte{prefixState}, start, func(key, _ []byte) error {
			generation := key[1]
			if generation != b.meta.generation && (!staged.active || generation != staged.generation) {
				b.garbage.add(generation)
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

// freshGeneration returns a generation that doesn't contain any keys.
func (b *Store) freshGeneration() (byte, error) {
	next := b.staged.record.generation
	for range 256 {
		if next++; next != b.meta.generation && !b.garbage.generations[next] {
			return next, nil
		}
	}
	// All other generations contain keys. This requires 255 transfers without a Save in between.
	if next++; next == b.meta.generation {
		next++
	}
	for b.garbage.generations[next] {
		err := b.transact(nil, func(w *writer) error {
			swept, err := b.sweep(w.txn, b.BatchBytesMax()/2)
			b.garbage.swept(swept)
			return err
		})
		if err != nil {
			return 0, err
		}
	}
	return next, nil
}
