package state

import (
	"iter"
	"slices"
	"sort"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/storage"
)

// A long read must not hold up the event loop, so it runs in another goroutine. That needs a state that does not
// change: a pinned state of the store, plus a copy of the writes that were not saved yet. This file makes that copy, as
// small as it can, and runs a read on the two.

// Unsaved contains the writes that had not been saved at a certain time, sorted by key. It is immutable.
type Unsaved []cacheEntry

// Unsaved returns the writes that have not been saved yet. Together with the state that is currently saved, they let
// another goroutine read the current state, see Query.
func (s *State) Unsaved() Unsaved {
	if s.unsavedCopy == nil {
		entries := s.sortedUnsaved() // visitCovered needs them sorted
		s.unsavedCopy = make(Unsaved, len(entries))
		for i, c := range entries {
			s.unsavedCopy[i] = cacheEntry{key: c.key, value: c.value, valueSize: c.valueSize, found: c.found}
		}
	}
	return s.unsavedCopy
}

// UnsavedOf is like Unsaved, but may leave out the writes that a footprint does not need. For a few single keys, its
// time does not depend on the other writes.
func (s *State) UnsavedOf(footprint epaxos.Footprint) Unsaved {
	const keysMax = 16
	isWide := func(a epaxos.Access) bool { return a.Range || a.Mode == epaxos.Everything }
	if s.unsavedCopy != nil || len(footprint) > keysMax || slices.ContainsFunc(footprint, isWide) {
		return s.Unsaved()
	}
	var u Unsaved
	add := func(space epaxos.Space, key string) {
		if c := s.entries[string(s.storageKey(space, key))]; c != nil && (c.dirty || c.isBeingSaved) {
			u = append(u, cacheEntry{key: c.key, value: c.value, valueSize: c.valueSize, found: c.found})
		}
	}
	add(epaxos.SpaceTombstones, tombstoneFloorKey)
	for _, a := range footprint {
		add(a.Space, a.Key)
		add(epaxos.SpaceTombstones, a.Key)
	}
	slices.SortFunc(u, func(a, b cacheEntry) int { return strings.Compare(a.key, b.key) })
	return slices.CompactFunc(u, func(a, b cacheEntry) bool { return a.key == b.key })
}

// SharesMemoryWith reports whether u and other share their memory.
func (u Unsaved) SharesMemoryWith(other Unsaved) bool {
	return len(u) > 0 && len(other) > 0 && &u[0] == &other[0]
}

// Bytes returns the approximate memory that u keeps alive.
func (u Unsaved) Bytes() (bytes int) {
	for i := range u {
		bytes += u[i].size()
	}
	return bytes
}

// Query executes a read request on an immutable saved state, such as a storage.Snapshot, together with later writes.
// The footprint must be the one that the state machine returned for this payload. Other goroutines may use the state
// machine at the same time, see StateMachine. The error is OverBudget if the request exceeds RequestBytesMax, and
// a *Failure if it fails. format is the level of the cluster.
func Query(
	saved storage.Reader, unsaved Unsaved, m *Machine, footprint epaxos.Footprint, format uint32, payload []byte,
) (result []byte, err error) {
	return stateOf(saved, unsaved, footprint, format).Run(m, footprint, payload)
}

// stateOf returns a state in which a footprint can be read.
func stateOf(saved storage.Reader, unsaved Unsaved, footprint epaxos.Footprint, format uint32) *State {
	s := New(saved)
	s.SetFormat(format)
	s.LimitCache(0) // several queries run at a time
	for i, used := range unsaved.usedBy(footprint) {
		if used {
			c := unsaved[i]
			c.dirty = true
			s.entries[c.key] = &c
			s.dirty = append(s.dirty, &c)
		}
	}
	return s
}

// Narrow returns a copy with only the writes that Query needs for a footprint. If these have more than about bytesMax,
// it gives up early and returns u.
func (u Unsaved) Narrow(footprint epaxos.Footprint, bytesMax int) Unsaved {
	var positions []int
	for i := range u.positionsOf(footprint) {
		bytesMax -= u[i].size()
		if bytesMax < 0 {
			return u
		}
		positions = append(positions, i)
	}
	slices.Sort(positions)
	positions = slices.Compact(positions)
	if len(positions) == len(u) {
		return u
	}
	narrowed := make(Unsaved, len(positions))
	for i, position := range positions {
		narrowed[i] = u[position]
	}
	return narrowed
}

// usedBy reports for each write whether it is among the positionsOf a footprint.
func (u Unsaved) usedBy(footprint epaxos.Footprint) []bool {
	used := make([]bool, len(u))
	for i := range u.positionsOf(footprint) {
		used[i] = true
	}
	return used
}

// positionsOf yields the positions of the writes whose keys are in a footprint, in any order and perhaps repeatedly. A
// tombstone counts as its key, and the tombstone floor is in every footprint. A range also has its part of the
// index.
func (u Unsaved) positionsOf(footprint epaxos.Footprint) iter.Seq[int] {
	return func(yield func(int) bool) {
		more := u.visitCovered(epaxos.Access{Space: epaxos.SpaceTombstones, Key: tombstoneFloorKey}, yield)
		for _, a := range footprint {
			more = more && u.visitCovered(a, yield)
			if more && a.Space == epaxos.SpaceState {
				a.Space = epaxos.SpaceTombstones
				more = u.visitCovered(a, yield)
				a.Space = epaxos.SpaceIndex
				more = more && (!a.Range || u.visitCovered(a, yield))
			}
		}
	}
}

// visitCovered visits the positions of the writes that an access covers. It returns false as soon as visit does.
func (u Unsaved) visitCovered(a epaxos.Access, visit func(int) bool) bool {
	first := sort.Search(len(u), func(i int) bool {
		space := epaxos.Space(u[i].key[0])
		isAtOrAfter := space > a.Space || space == a.Space && u[i].key[1:] >= a.Key
		return a.Mode == epaxos.Everything || isAtOrAfter
	})
	for i := first; i < len(u) && covers(&a, epaxos.Space(u[i].key[0]), u[i].key[1:]); i++ {
		if !visit(i) {
			return false
		}
	}
	return true
}

func covers(a *epaxos.Access, space epaxos.Space, key string) bool {
	switch {
	case a.Mode == epaxos.Everything:
		return true
	case a.Space != space:
		return false
	case !a.Range:
		return a.Key == key
	default:
		return a.Key <= key && (a.End == "" || key < a.End)
	}
}
