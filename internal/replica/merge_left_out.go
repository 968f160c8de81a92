package replica

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// The last stage of a merge lists the writes that are in the logs, and not in the result (rule Z4). Clients may have
// got an acknowledgement for them, so an operator must decide what to do about each.

// WriteStatus says why a merge has left out a write.
type WriteStatus string

const (
	// Undecided means that the disks only have votes for the write.
	Undecided WriteStatus = "undecided"
	// Committed means that the write waits for a command whose decision no disk has, or that the result is the state of a
	// learner.
	Committed WriteStatus = "committed"
	// Aborted means that the epoch has ended first. The write may have been proposed again in the next one.
	Aborted WriteStatus = "aborted"
)

// LeftOutWrite is a request that a merge knows, and has not executed.
type LeftOutWrite struct {
	Instance epaxos.InstanceID
	Request  *epaxos.Request
	Status   WriteStatus
	Keys     epaxos.Footprint // the keys and ranges that it may write
	Change   string           // what it does if it writes no keys, such as "change the user bob"; otherwise empty
}

// leftOutOf returns the writes in the voters' logs that a state lacks, or may lack, ordered by their instances.
func (m *mergedVoters) leftOutOf(chosen *candidateState) (all []LeftOutWrite) {
	n := m.node
	for _, id := range slices.SortedFunc(slices.Values(m.commandIDs), epaxos.InstanceID.Compare) {
		column, _ := n.membership.Column(id.Replica)
		if n.graph.IsExecuted(id) || chosen.executed.Prefix.Covers(column, id.Slot) {
			continue
		}
		status := Undecided
		if n.isEpochEnding() {
			status = Aborted
		} else if _, isCommitted := m.decisions.byID[id]; isCommitted {
			status = Committed
		}
		command := m.commands[id]
		for i := range command.Requests {
			w := LeftOutWrite{Instance: id, Request: &command.Requests[i], Status: status}
			if command.Footprint.IsControl() {
				w.Change = describeControl(w.Request)
			} else {
				w.Keys = writtenKeys(n.config.Machine, command, w.Request)
			}
			if w.Change != "" || len(w.Keys) > 0 {
				all = append(all, w)
			}
		}
	}
	return all
}

// describeControl says what a control request changes. It returns "" if a restored cluster does not miss it: that has
// its own members and snapshots, and expires its keys by itself.
func describeControl(request *epaxos.Request) string {
	c, err := wire.DecodeControl(request.Payload)
	switch {
	case err != nil:
		return ""
	case c.Kind == wire.ControlUser:
		return "change the user " + c.User.Name
	case c.Kind == wire.ControlPurge, c.Kind == wire.ControlPurgeStep:
		return "purge the history"
	default:
		return ""
	}
}

// writtenKeys returns the keys and ranges of the state machine that one request of a command may write.
func writtenKeys(machine *state.Machine, command *epaxos.Command, request *epaxos.Request) epaxos.Footprint {
	if isSessionOp := !request.Session.IsZero() && request.Number == 0; isSessionOp {
		return nil // a restore ends all sessions and leases (rule O8)
	}
	footprint := command.Footprint
	if len(command.Requests) > 1 {
		if own, err := machine.Footprint(request.Payload); err == nil {
			alone := epaxos.Command{Requests: []epaxos.Request{*request}, Footprint: own}
			if request.Choice != nil {
				alone = *alone.WithChoices([]epaxos.Choice{*request.Choice})
			}
			footprint = alone.Footprint
		}
	}
	return slices.DeleteFunc(slices.Clone(footprint), func(a epaxos.Access) bool {
		return a.Space != epaxos.SpaceState || a.Mode == epaxos.Read
	})
}
