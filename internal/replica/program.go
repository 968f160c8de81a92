package replica

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// An application can build its own program, with further commands or another state machine. A replica that runs the
// wrong one would compute other results than its peers. So the state names the state machine of the cluster, and a
// replica with another one stops (section Y of docs/internals/protocol).

// ownProgram compares the program of this replica with that of the cluster.
type ownProgram struct {
	offered         wire.Program // what this replica offers
	retiredCommands []string     // the commands that it can execute, but does not offer
}

// checkMachine returns an error if a state belongs to another state machine.
func checkMachine(own, needed *wire.Program) error {
	if needed.Machine != "" && needed.Machine != own.Machine {
		return fmt.Errorf("%w: the data belongs to the state machine %q, but the program has %q: run the program that has "+
			"written it", state.ErrProgram, needed.Machine, own.Machine)
	}
	return nil
}

// checkProgram returns an error if this replica could not execute all requests on its state (rule Y1).
func (n *Node) checkProgram() error {
	needed, err := n.state.Program()
	if err != nil {
		return err
	}
	if err := checkMachine(&n.ownProgram.offered, needed); err != nil {
		return err
	}
	members, err := n.savedMembers()
	if err != nil || members.Format >= wire.FormatOfEffects {
		return err
	}
	known := slices.Concat(n.ownProgram.offered.Commands, n.ownProgram.retiredCommands)
	for _, id := range needed.Commands {
		switch name := wire.CommandName(id); {
		case slices.Contains(known, id):
		case slices.ContainsFunc(known, func(other string) bool { return wire.CommandName(other) == name }):
			return fmt.Errorf("%w: the cluster uses the command %q with other types of arguments or results: keep that "+
				"command as it was, and give the new one another name", state.ErrProgram, name)
		default:
			return fmt.Errorf("%w: the cluster uses the command %q: keep it in the program until the cluster has "+
				"format level %d", state.ErrProgram, name, wire.FormatOfEffects)
		}
	}
	return nil
}

// proposeMachineName proposes to name the state machine in a state that lacks its name, at most once. The plain
// key-value store needs none. Replicas with different machines refuse each other, so a quorum has this one.
func (n *Node) proposeMachineName() {
	own := &n.ownProgram.offered
	isPlain := own.Machine == wire.KeyValueMachine && len(own.Commands) == 0
	mustRecord := !isPlain && !n.hasProposedMachine && n.ClusterProgram().Machine == ""
	if !mustRecord || n.members.Format < wire.FormatMin {
		return
	}
	next := &wire.Program{Revision: n.ClusterProgram().Revision + 1, Machine: own.Machine}
	_, n.hasProposedMachine = n.proposeControl(&wire.Control{Kind: wire.ControlProgram, Program: next})
}

// changeProgram executes a ControlProgram. It has no effect if another change has come first.
func (n *Node) changeProgram(next *wire.Program) error {
	current, err := n.state.Program()
	if err != nil || next.Revision != current.Revision+1 {
		return err
	}
	n.state.SetProgram(next)
	return n.checkProgram()
}

// ClusterProgram returns the state machine and the commands of the cluster, as far as this replica has executed. The
// result must not be modified, and is the same pointer until there is a change.
func (n *Node) ClusterProgram() *wire.Program {
	p, err := n.state.Program()
	if err != nil {
		n.fatalErr = cmp.Or(n.fatalErr, err)
		return &wire.Program{}
	}
	return p
}

// CommandsOfferedByPeers returns the IDs of the commands that the other members have offered in their last hellos.
func (n *Node) CommandsOfferedByPeers() (ids []string) {
	for _, p := range n.peers.All {
		if p.IsMember() && p.Replica != n.config.ID {
			ids = append(ids, p.Program.Commands...)
		}
	}
	return ids
}
