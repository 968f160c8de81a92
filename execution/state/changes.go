package state

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
)

// The changes of keys, for watches and history (section H of docs/internals/protocol).

// Sender tells who has sent a request, and when. It is zero for the work of the service itself.
type Sender struct {
	User       string
	UnixMillis uint64 // epaxos.Request.UnixMillis
	Index      uint32 // of the request in its command
}

// Origin tells where a change has come from, and which value it has replaced. For a merge, that value depends on the
// order of execution, and is left out.
type Origin struct {
	Sender
	HasOld       bool
	IsOldUnsaved bool   // whether the key was written since the last TakeWrites; if so, Old is the whole value
	Old          []byte // at least the head of the value
	OldSize      int
}

// RecordChanges starts to record changes. From now on, the caller must call TakeChanges regularly.
func (s *State) RecordChanges() { s.tracksChanges = true }

// RecordOrigins also records the origin of each change. The caller must call TakeOrigins together with TakeChanges.
func (s *State) RecordOrigins() { s.tracksOrigins = true }

// TakeChanges returns the changes since the last call, in order. The caller owns the slice.
func (s *State) TakeChanges() []execution.Change {
	changes := s.changes
	s.changes = nil
	return changes
}

// TakeOrigins is like TakeChanges, for their origins.
func (s *State) TakeOrigins() []Origin {
	origins := s.origins
	s.origins = nil
	return origins
}

// recordChange must precede the write.
func (s *State) recordChange(key string, kind execution.ChangeKind, value []byte) error {
	if !s.tracksChanges {
		return nil
	}
	if s.tracksOrigins {
		origin := Origin{Sender: s.request}
		if kind != execution.ChangeMerge {
			c, err := s.load(epaxos.SpaceState, key)
			if err != nil {
				return err
			}
			origin.HasOld, origin.IsOldUnsaved, origin.Old, origin.OldSize = c.found, c.dirty, c.value, c.valueSize
		}
		s.origins = append(s.origins, origin)
	}
	s.changes = append(s.changes, execution.Change{Key: key, Kind: kind, Value: value})
	return nil
}
