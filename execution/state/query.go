package state

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
)

// Unsaved contains the writes that had not been saved at a certain time. It is immutable.
type Unsaved []cacheEntry

// Unsaved returns the writes that have not been saved yet. Together with the state that is currently saved, they let
// another goroutine read the current state, see Query.
func (s *State) Unsaved() Unsaved {
	if s.unsavedCopy == nil {
		entries := s.sortedUnsaved() // so that not every query has to sort them
		s.unsavedCopy = make(Unsaved, len(entries))
		for i, c := range entries {
			s.unsavedCopy[i] = cacheEntry{key: c.key, value: c.value, valueSize: c.valueSize, found: c.found}
		}
	}
	return s.unsavedCopy
}

// Same reports whether u and other share their memory.
func (u Unsaved) Same(other Unsaved) bool { return len(u) > 0 && len(other) > 0 && &u[0] == &other[0] }

// Bytes returns the approximate memory that u keeps alive.
func (u Unsaved) Bytes() (bytes int) {
	for i := range u {
		bytes += u[i].size()
	}
	return bytes
}

// Query executes a read request on an immutable saved state, such as a storage.Snapshot, together with later writes.
// The footprint must be the one that the state machine returned for this payload. Other goroutines may use the state
// machine at the same time, see StateMachine. The error is OverBudget if the request exceeds RequestBytesMax.
func Query(
	saved Reader, unsaved Unsaved, m execution.StateMachine, footprint epaxos.Footprint, payload []byte,
) (result []byte, err error) {
	s := New(saved)
	s.LimitCache(0) // several queries run at a time
	for i := range unsaved {
		c := unsaved[i]
		if inFootprint(footprint, epaxos.Space(c.key[0]), c.key[1:]) {
			c.dirty = true
			s.entries[c.key] = &c
			s.dirty = append(s.dirty, &c)
		}
	}
	return s.Run(m, footprint, payload)
}

// inFootprint reports whether a key is included in a footprint. A tombstone counts as its key, and the tombstone floor
// is in every footprint.
func inFootprint(footprint epaxos.Footprint, space epaxos.Space, key string) bool {
	if space == epaxos.SpaceTombstones {
		if space = epaxos.SpaceState; key == floorKey {
			return true
		}
	}
	for i := range footprint {
		if covers(&footprint[i], space, key) {
			return true
		}
	}
	return false
}
