package state

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// Records each change of a key while it is made, so that watches and history can show it later. For history, it also
// records the origin: the request that has made the change, and the value before it. The replica takes both after each
// command. They are not part of the replicated state (section H of docs/internals/protocol).

// Source is the request that has made a change.
type Source struct {
	Request   *epaxos.Request // it must not be modified
	Index     uint32          // of the request in its command
	Cause     wire.Cause
	CommandID string // the ID of the application's command, if it calls one
	IsFinal   bool   // whether the function of that command has forbidden an undo
	Build     string // of the program that has run that function, if its leader has recorded it
}

// Origin tells where a change has come from, and which value it has replaced. For a merge, that value depends on the
// order in which this replica has executed the merges.
type Origin struct {
	Source
	execution.Label
	IsUnlabeled  bool // whether the format level is so old that history must leave out the label and the sender (rule H16)
	IsBuildKnown bool // whether Build is only empty if no function has run
	HasOld       bool
	IsOldUnsaved bool   // whether the key was written since the last TakeWrites; if so, Old is the whole value
	Old          []byte // at least the head of the value
	OldSize      int
	Merged       []byte // for a merge: the value after it
}

// Label implements execution.View.
func (v *view) Label(l execution.Label) { v.label = l }

// RecordChanges starts to record changes. From now on, the caller must call TakeChanges regularly.
func (s *State) RecordChanges() { s.tracksChanges = true }

// RecordOrigins also records the origin of each change. The caller must call TakeOrigins together with TakeChanges.
func (s *State) RecordOrigins() { s.tracksOrigins = true }

// RecordsBuilds reports whether the format level lets a leader add its build to the effects of a call.
func (s *State) RecordsBuilds() bool { return s.formatLevel >= wire.FormatOfBuilds }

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

// recordChange must precede the write. merged is the result of a merge, and otherwise nil.
func (v *view) recordChange(change execution.Change, merged []byte) error {
	s := v.state
	if !s.tracksChanges {
		return nil
	}
	if s.tracksOrigins {
		old, err := s.load(epaxos.SpaceState, change.Key)
		if err != nil {
			return err
		}
		s.origins = append(s.origins, Origin{
			Source: s.changeSource, Label: v.label, IsUnlabeled: s.formatLevel < wire.FormatOfUndo, Merged: merged,
			HasOld: old.found, IsOldUnsaved: old.dirty, Old: old.value, OldSize: old.valueSize,
			IsBuildKnown: s.RecordsBuilds() && (s.changeSource.CommandID == "" || s.changeSource.Build != ""),
		})
	}
	s.changes = append(s.changes, change)
	return nil
}
