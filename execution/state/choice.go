package state

import (
	"errors"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// Gives an execution.Chooser the applied state, and gives a request the keys that its leader has chosen (section I of
// docs/internals/protocol).

// NewChooser returns a chooser for one replica, or nil if no request of this machine has a choice.
func (m *Machine) NewChooser() execution.Chooser {
	if m.builtin == nil {
		return nil
	}
	return m.builtin.NewChooser()
}

// Search calls a function of a chooser with a view that can read the keys with a prefix. It returns false if that has
// failed or exceeded the largest budget. After an error, the replica must stop.
func (s *State) Search(m *Machine, prefix string, search func(execution.View) error) (ok bool, err error) {
	keys := epaxos.Footprint{{Mode: epaxos.Read, Range: true, Key: prefix, End: wire.PrefixEnd(prefix)}}
	_, err = s.runFunction(m, keys, execution.RequestBytesMax, func(view execution.View) ([]byte, error) {
		return nil, search(view)
	})
	if _, failed := errors.AsType[*Failure](err); failed || errors.Is(err, OverBudget) {
		return false, nil
	}
	return err == nil, err
}

// Choice implements execution.View.
func (v *view) Choice() execution.Choice {
	r := v.state.changeSource.Request
	if r == nil || r.Choice == nil {
		return execution.Choice{}
	}
	return execution.Choice{Keys: r.Choice.Keys, Next: r.Choice.Next, Bytes: r.Choice.Bytes}
}
