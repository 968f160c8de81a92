package server

import (
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// formatLeveler is a state machine with requests that the programs of a lower format level cannot execute.
type formatLeveler interface{ FormatLevel(payload []byte) uint32 }

// footprint returns the footprint of a request. It returns an error if the cluster must not execute the request.
func (s *Server) footprint(payload []byte) (epaxos.Footprint, error) {
	if len(payload) > PayloadBytesMax {
		return nil, fmt.Errorf("the request has %d bytes, and the limit is %d", len(payload), PayloadBytesMax)
	}
	footprint, err := state.Footprint(s.machine, payload)
	if err != nil {
		return nil, err
	}
	if m, ok := s.machine.(formatLeveler); ok {
		if needed := m.FormatLevel(payload); needed > wire.FormatMin && needed > s.status.Load().Members.Format {
			return nil, fmt.Errorf("it needs format level %d: upgrade all replicas, and run \"epaxos member raise-format\"",
				needed)
		}
	}
	if size := footprint.Size(); size > FootprintBytesMax {
		return nil, fmt.Errorf("the keys of the request have %d bytes, and the limit is %d: split it", size,
			FootprintBytesMax)
	}
	if limit := s.config.requestKeysMax(); len(footprint) > limit {
		return nil, fmt.Errorf("the request has %d different keys, ranges and leases, and limits.request_keys is %d: "+
			"split it", len(footprint), limit)
	}
	if err := checkAccesses(footprint); err != nil {
		return nil, err
	}
	return footprint, nil
}

// checkAccesses returns an error if a state machine uses an invalid mode, or keys of the service itself. It is only
// allowed to write the leases of its keys.
func checkAccesses(footprint epaxos.Footprint) error {
	for i := range footprint {
		a := &footprint[i]
		if a.Mode < epaxos.Read || a.Mode > epaxos.Everything {
			return fmt.Errorf("the state machine returned an access with the invalid mode %d", a.Mode)
		}
		_, named := epaxos.ParseSessionKey(a.Key)
		lease := a.Space == epaxos.SpaceSession && a.Mode == epaxos.Write && !a.Range && named
		if a.Space != epaxos.SpaceState && !lease {
			return fmt.Errorf("the state machine accesses space %d, but it may only access space %d and write leases", a.Space,
				epaxos.SpaceState)
		}
	}
	return nil
}
