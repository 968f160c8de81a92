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
		case known != nil && *known != *loaded:
			return fmt.Errorf("violation of once: the cached window of session %v is %+v, but the state contains %+v", id, *known, *loaded)
		}
	}
	return nil
}

var KeysFootprint = keysFootprint

const PackedResultBytesMax = packedResultBytesMax
