package replica

import (
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/internal/replica/epochs"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// An epoch is the time between two changes of the members. Each has a new core and a new graph, so that votes of the
// old members can never count for the new ones. This file has the data of the current epoch, and begins one: it finds
// out whether this replica is a voter in it, and sets up all that depends on the members (rules M1 and M4 of
// docs/internals/protocol).

// Role is the role of a replica in its current epoch.
type Role = epochs.Role

// The roles, which package epochs describes.
const (
	Joining = epochs.Joining
	Voter   = epochs.Voter
	Learner = epochs.Learner
	Removed = epochs.Removed
)

// epoch contains the data of one epoch. Its core and graph must not be used in any other epoch, so that its instances,
// votes and watermarks cannot be confused with those of another epoch (rule M4).
type epoch struct {
	role       Role
	members    wire.Members
	membership epaxos.Membership
	led        map[epaxos.InstanceID]epaxos.Led // committed by this replica and not executed yet

	// These are nil unless this replica is a voter. core and epaxos are the same, and so are order and graph, except in
	// the simulator and in experiments.
	core   Core            // decides the commands
	order  Order           // determines when they are executed
	epaxos *epaxos.Replica // the core, for features that only EPaxos* has
	graph  *graph.Graph    // the dependency graph, for queries that Order lacks

	releasedDecisions epaxos.Ready // decisions that no longer wait for a save, until Execute passes them to the graph
	saved             epaxos.Saved // what the core can rely on

	savedSlots epaxos.ExecutedSlots // what the saved state includes, unless it is a copy

	nextMembers        *wire.Members       // set by an executed Reconfigure until the change is saved
	executedAtEpochEnd []epaxos.InstanceID // executed up to the Reconfigure, and not reported to the core yet
	hasProposedMachine bool                // whether this replica has proposed to record its state machine
	hasProposedAnchor  bool                // whether this replica has proposed another anchor, or none
	hasStarvingCommand bool                // whether an own command keeps waiting for ever newer ones (rule X17)
	lagChecks          []lagCheck          // by column
	startedAt          time.Duration       // when this replica began the epoch, or restarted in it
}

// truncatedPrefix returns the slots up to which records no longer have to be kept in the log.
func (e *epoch) truncatedPrefix() epaxos.Dependencies {
	if !e.isVoter() {
		return make(epaxos.Dependencies, e.membership.N())
	}
	return e.epaxos.TruncatedSlots()
}

func (e *epoch) executedPrefix() epaxos.Dependencies {
	if !e.isVoter() {
		return nil
	}
	return e.graph.Executed()
}

func (e *epoch) highestExecuted() epaxos.Dependencies {
	if !e.isVoter() {
		return nil
	}
	return e.graph.HighestExecuted()
}

// restOfComponent returns the commands that are left if execution has stopped within a cycle of dependencies.
func (e *epoch) restOfComponent() []epaxos.InstanceID {
	if !e.isVoter() {
		return nil
	}
	return e.graph.RestOfComponent()
}

func (e *epoch) executedAbovePrefix() []epaxos.InstanceID {
	if !e.isVoter() {
		return nil
	}
	return e.graph.ExecutedAbove()
}

// savedMembers returns the newest members in the store. If there are none, the configured ones are returned.
func (n *Node) savedMembers() (wire.Members, error) {
	body, found, err := n.state.Get(epaxos.SpaceControl, epochs.MembersKey)
	if err != nil {
		return wire.Members{}, err
	}
	if !found {
		return n.config.Members, nil
	}
	members, err := wire.DecodeMembers(body)
	if err != nil { // the checksum was correct, so this is a wrong format and not damage
		return members, fmt.Errorf("saved members: %w: %w", storage.ErrFormat, err)
	}
	n.hasStateAfterFirstEpoch = true
	return members, nil
}

// MembersAt returns the members in a saved state, or those of the first epoch if it does not contain any.
func MembersAt(s storage.Reader, first wire.Members) (wire.Members, error) {
	return epochs.MembersAt(s, first)
}

// beginEpoch starts an epoch. If this replica is a voter in it, a new core is created.
func (n *Node) beginEpoch(members wire.Members) error {
	if err := members.Validate(); err != nil {
		return err
	}
	if members.Format < wire.FormatFirst || members.Format > n.config.FormatMax {
		return fmt.Errorf("the cluster is at format level %d, but this version supports %d to %d: run one that supports "+
			"it: %w", members.Format, wire.FormatFirst, n.config.FormatMax, storage.ErrFormat)
	}
	e := epoch{
		members: members, membership: members.Membership(), startedAt: n.now, led: map[epaxos.InstanceID]epaxos.Led{},
	}
	e.savedSlots = epaxos.NothingExecuted(e.membership.N())
	self, votes, found := members.Find(n.config.ID)
	switch {
	case found && self.Incarnation != n.config.Incarnation:
		return fmt.Errorf("the members contain incarnation %x of replica %d, but this directory has %x: %w",
			self.Incarnation, n.config.ID, n.config.Incarnation, ErrDataLost)
	case found && !votes:
		e.role = Learner
	case votes && (n.hasStateAfterFirstEpoch || members.Epoch == 1):
		e.role, e.lagChecks = Voter, make([]lagCheck, e.membership.N())
		if err := n.loadAnchoring(&e.membership); err != nil {
			return err
		}
		core, err := n.config.NewCore(e.membership)
		if err != nil {
			return err
		}
		if n.epaxos != nil {
			core.InheritMeasurements(n.epaxos)
		}
		if members.Format >= wire.FormatOfEffects && n.config.Machine.SupportsCalls() {
			core.SetPrepare(n.completeDraft)
		}
		g := graph.New(e.membership)
		e.core, e.epaxos = core, core
		e.order, e.graph = g, g
		if n.config.WrapCore != nil {
			if e.core, e.order, err = n.config.WrapCore(core, g, n.state); err != nil {
				return err
			}
		}
	case n.hasStateAfterFirstEpoch:
		e.role = Removed
	}
	if !n.hasStateAfterFirstEpoch && e.role != Voter {
		e.role = Joining
	}
	n.epoch = e
	n.calls.BeginEpoch(n.now, n.epaxos)
	// All replicas change the lineage and the level at the same command, because a Reconfigure is totally ordered.
	n.state.SetLineage(members.LineageID)
	n.state.SetFormat(members.Format)
	n.compactor.beginEpoch(e.membership)
	n.timers.AbortProposals()
	n.sessions.BeginEpoch(members.LineageID, e.membership.N())
	n.peers.BeginEpoch(&n.members, &n.membership)
	n.passSuspicionsToCore()
	return nil
}

// Members returns the members according to the state that has been executed, and the role of this replica.
func (n *Node) Members() (members wire.Members, role Role) { return n.members, n.role }

// stateEpoch returns the epoch of the applied state, or 0 if there is none yet.
func (e *epoch) stateEpoch() epaxos.Epoch {
	if e.role == Joining {
		return 0
	}
	return e.members.Epoch
}
