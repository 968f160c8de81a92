package state

import (
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// The state names the state machine that has written it, so that a replica with another program stops instead of
// misreading it. Below format level 3, it also lists the commands that all replicas must have (section Y of
// docs/internals/protocol).

// ErrProgram means that this program cannot execute what its cluster has committed.
var ErrProgram = errors.New("this program does not fit its cluster")

// Program returns what each member must be able to execute. It must not be modified.
func (s *State) Program() (*wire.Program, error) {
	if s.program != nil {
		return s.program, nil
	}
	var p wire.Program
	body, found, err := s.Get(epaxos.SpaceControl, wire.ProgramKey)
	if found && err == nil {
		p, err = wire.DecodeProgram(body)
	}
	if err != nil {
		return nil, fmt.Errorf("saved commands: %w", err)
	}
	s.program = &p
	return s.program, nil
}

// SetProgram changes the result of Program. The caller must not modify p afterwards.
func (s *State) SetProgram(p *wire.Program) {
	s.program = p
	s.Put(epaxos.SpaceControl, wire.ProgramKey, wire.AppendProgram(nil, p))
}
