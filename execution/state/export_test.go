package state

import (
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
)

// WindowsAgree compares the cached windows of sessions with the state.
func (s *State) WindowsAgree(ids []epaxos.SessionID) error {
	for _, id := range ids {
		known := s.windows[id]
		delete(s.windows, id)
		told, err := s.window(id)
		switch {
		case err != nil:
			return err
		case known != nil && told == nil:
			return fmt.Errorf("violation of once: session %v does not exist, but has a cached window", id)
		case known != nil && *known != *told:
			return fmt.Errorf("violation of once: the cached window of session %v is %+v, but the state contains %+v", id, *known, *told)
		}
	}
	return nil
}

var KeysFootprint = keysFootprint

const PackedResultMax = packedResultMax
