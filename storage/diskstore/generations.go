package diskstore

import (
	"bytes"
	"slices"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// generationsToDelete contains the generations that are no longer used. A generation is a byte in each stored key,
// which keeps the current state apart from a staged or replaced one. An unused generation can belong to a state that
// was replaced or dropped, or to one that had only been staged in part before a crash. Each Save deletes some of their
// keys. Badger would be able to drop a whole prefix, but it would block all writes in the meantime.
type generationsToDelete struct {
	generations [256]bool
	nextKey     []byte // the stored key to continue from, or nil to begin with a generation
}

func (g *generationsToDelete) add(generation byte) { g.generations[generation] = true }

// first returns the generation to be deleted next.
func (g *generationsToDelete) first() (generation byte, found bool) {
	for i, has := range g.generations {
		if has {
			return byte(i), true
		}
	}
	return 0, false
}

// generationDeleteStep is one step of deleting a stale generation. Pass it to advancePast when its deletions are
// committed.
type generationDeleteStep struct {
	generation byte
	deletions  []storage.Write
	nextKey    []byte
	done       bool // whether no keys of the generation remain
}

func (g *generationsToDelete) advancePast(s generationDeleteStep) {
	g.nextKey = s.nextKey
	if s.done {
		g.generations[s.generation] = false
	}
}

// nextGenerationDeleteStep returns the deletions of up to generationDeleteKeysMax stale keys, which take at most spare
// bytes in a transaction.
func (s *Store) nextGenerationDeleteStep(spare int) (result generationDeleteStep, err error) {
	generation, found := s.generationsToDelete.first()
	result = generationDeleteStep{generation: generation, nextKey: s.generationsToDelete.nextKey}
	if !found {
		return generationDeleteStep{}, nil
	}
	prefix := appendStateKey(nil, generation, nil)
	from := result.nextKey
	if !bytes.HasPrefix(from, prefix) {
		from = prefix // nextKey is nil or belongs to another generation
	}
	it, err := s.db.NewIterator(engine.Selection{Prefix: prefix, Version: engine.NewestVersion, AllVersions: true})
	if err != nil {
		return result, err
	}
	defer it.Close()
	result.done = true
	var last []byte // the last key whose newest version we have handled
	entryCount := 0
	err = it.Walk(from, func(e *storage.Write) error {
		isLive := !bytes.Equal(e.Key, last) && !e.Delete
		if isLive {
			spare -= deletionOf(e.Key).Bytes()
		}
		entryCount++
		if spare < 0 || len(result.deletions) == generationDeleteKeysMax || entryCount > generationDeleteEntriesMax {
			result.done = false
			return engine.ErrStop
		}
		last = append(last[:0], e.Key...)
		if isLive {
			result.deletions = append(result.deletions, deletionOf(bytes.Clone(e.Key)))
		}
		return nil
	})
	switch {
	case result.done:
		result.nextKey = nil
	case last != nil:
		result.nextKey = slices.Concat(last, []byte{0})
	}
	return result, err
}

// findGenerationsToDelete adds to generationsToDelete those that have keys but are neither current nor staged.
func (s *Store) findGenerationsToDelete() error {
	staged := s.stagedState.record
	for from := []byte{prefixState}; from != nil; {
		start := from
		from = nil
		err := s.iterate([]byte{prefixState}, start, func(key, _ []byte) error {
			generation := key[1]
			if generation != s.meta.generation && (!staged.hasStagedState || generation != staged.generation) {
				s.generationsToDelete.add(generation)
			}
			if generation < 255 {
				from = appendStateKey(nil, generation+1, nil)
			}
			return engine.ErrStop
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
		next++
		if next != s.meta.generation && !s.generationsToDelete.generations[next] {
			return next, nil
		}
	}
	// All other generations contain keys, so we empty one now. That only happens after 255 state transfers without a Save
	// in between.
	next++
	if next == s.meta.generation {
		next++
	}
	for s.generationsToDelete.generations[next] {
		swept, err := s.nextGenerationDeleteStep(s.BatchBytesMax() / 2)
		if err == nil {
			err = s.commitAll(s.stagingVersion(), swept.deletions)
		}
		if err != nil {
			return 0, err
		}
		s.generationsToDelete.advancePast(swept)
	}
	return next, nil
}
