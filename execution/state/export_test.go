package state

import (
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
)

// CheckWindows compares the cached windows of sessions with the state.
func (s *State) CheckWindows(ids []epaxos.SessionID) error {
	for _, id := range ids {
		known := s.windows[id]
		delete(s.windows, id)
		loaded, err := s.window(id)
		switch {
		case err != nil:
			return err
		case known != nil && loaded == nil:
			return fmt.Errorf("violation of once: session %v does not exist, but has a cached window", id)
		case known != nil && !known.equal(loaded):
			return fmt.Errorf("violation of once: the cached window of session %v is %+v, but the state contains %+v", id, *known, *loaded)
		}
	}
	return nil
}

func (w *recordWindow) equal(other *recordWindow) bool {
	for number := w.session.Floor; number < max(w.end(), other.end()); number++ {
		for set := range recordSetCount {
			if w.has(set, number) != other.has(set, number) {
				return false
			}
		}
	}
	return w.session == other.session
}

// CachedSectors returns the number of sectors that the cached windows hold.
func (s *State) CachedSectors() (count int) {
	for _, w := range s.windows {
		count += cap(w.sectors)
	}
	return count
}

const SectorsMax = sectorsMax

var KeysFootprint = attachedKeysFootprint

const PackedResultBytesMax = packedResultBytesMax
