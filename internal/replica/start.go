package replica

import (
	"cmp"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/epochs"
	"github.com/epaxos/epaxos/internal/replica/sessions"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/replica/ttl"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// Creates a node from what its last run has left in the store. The saved keys may be older than the log, so the node
// replays the log: it restores its votes and decisions, and executes the commands that have no executed mark yet. The
// node then begins on probation.

// New creates a node and replays the log into a new core.
func New(config Config) (*Node, error) {
	if err := checkNotHalfForced(config.Store); err != nil {
		return nil, err
	}
	n := &Node{config: config, awaitsLineages: config.AsksForLineages}
	n.reads.cancelled = map[epaxos.ProposalID]struct{}{}
	n.reads.proposedAsCommands = map[epaxos.ProposalID]execution.Description{}
	n.peers.Self = config.ID
	n.config.TombstonesMax = cmp.Or(config.TombstonesMax, TombstonesMax)
	n.config.FormatMax = cmp.Or(config.FormatMax, wire.Format)
	n.config.UnsavedBytesMax = cmp.Or(config.UnsavedBytesMax, UnsavedBytesMax)
	n.config.UnsavedWritesMax = cmp.Or(config.UnsavedWritesMax, UnsavedWritesMax)
	n.config.Budgets = cmp.Or(config.Budgets, state.DefaultBudgets())
	n.waiting.byProposal = map[epaxos.ProposalID]*waitingRequest{}
	n.sessions = sessions.NewTracker(config.Machine, config.SessionsMax, config.RecordedResultBytesMax, config.KeyLifetime)
	n.config.TurnWork = cmp.Or(config.TurnWork, TurnWork)
	n.clock = ttl.NewAgreedClock(config.Expiry.WallClock)
	n.ownProgram.offered, n.ownProgram.retiredCommands = config.Machine.Program()
	n.initWatches()
	n.initCalls()
	n.chooser = n.config.Machine.NewChooser()
	n.openState()
	if n.fatalErr != nil {
		return nil, n.fatalErr
	}
	n.compactor = newCompactor(config.Store, config.Compaction)
	n.snapshots = snapshots.NewRegistry(config.Store, config.Snapshots)
	n.config.RetainBytes = cmp.Or(config.RetainBytes, RetainBytes)
	n.previousEpoch, n.renewal = epochs.NewPrevious(&n.peers, n.send), epochs.NewRenewal(&n.peers, n.config.RetainBytes)
	n.initTransfers()
	n.holdsEpochStartState = config.Store.Held() != 0
	members, err := n.savedMembers()
	if err != nil {
		return nil, err
	}
	if err := n.beginEpoch(members); err != nil {
		return nil, err
	}
	if err := n.bases.Restore(config.Members); err != nil {
		return nil, err
	}
	if err := n.sessions.Load(config.Store); err != nil {
		return nil, err
	}
	if err := n.replay(); err != nil {
		return nil, err
	}
	if err := n.stateReceiver.Restore(); err != nil {
		return nil, err
	}
	n.maybeEndProbation()
	return n, nil
}

// checkNotHalfForced refuses a store in which "member force-new-cluster", a command of earlier programs, was
// interrupted. Only some of its keys have the versions of the new lineage.
func checkNotHalfForced(store storage.Store) error {
	_, isForcing, err := store.Get(controlKey("forcing"))
	if isForcing {
		return fmt.Errorf("%w: an earlier version has begun force-new-cluster, and must finish it", storage.ErrFormat)
	}
	return err
}

// replay restores the executed marks before the records, so that no command is executed again.
func (n *Node) replay() error {
	if !n.isVoter() {
		return n.replayRecords()
	}
	floor, rest, err := restoreMarks(n.config.Store, n.membership, n.graph)
	if err != nil {
		return err
	}
	n.savedSlots = epaxos.ExecutedSlots{Prefix: n.graph.Executed(), Highest: n.graph.HighestExecuted()}
	if err := n.epaxos.RestoreTruncated(floor); err != nil {
		return err
	}
	if err := n.replayRecords(); err != nil {
		return err
	}
	if err := n.core.Restored(0); err != nil {
		return err
	}
	n.restartWatches(nil)
	n.epaxos.NoteExecutedDurably(n.graph.Executed())
	n.epaxos.NoteExecuted(0, n.graph.ExecutedAbove())
	n.takeReady()
	n.releaseDecisions(&n.pendingReady)
	n.passDecisionsToGraph()
	column, _ := n.membership.Column(n.config.ID)
	n.saved.Slot = n.epaxos.HighestSlots()[column]
	if err := n.graph.ResumeComponent(rest); err != nil {
		return fmt.Errorf("%w: %w", storage.ErrDamaged, err)
	}
	for n.workLeft = true; n.workLeft && err == nil; { // execute everything now, so that stale reads show it
		_, err = n.Execute(0)
	}
	return err
}

// restoreMarks passes the executed marks of an epoch to its graph. It returns the slots up to which the log is
// truncated, and the rest of a component that is partly executed.
func restoreMarks(
	store storage.Store, m epaxos.Membership, into *graph.Graph,
) (floor epaxos.Dependencies, rest []epaxos.InstanceID, err error) {
	floor = make(epaxos.Dependencies, m.N())
	err = scanGroups(store, func(_ uint64, _ int, g *wire.Group) error {
		if len(g.ComponentRest) > 0 {
			rest = g.ComponentRest
		}
		for _, id := range g.Executed {
			into.RestoreExecuted(id) // ignores other epochs
		}
		if g.Truncated == nil || g.Epoch != m.Epoch {
			return nil
		}
		if len(g.Truncated) != len(floor) || len(g.ExecutedPrefix) != len(floor) {
			return fmt.Errorf("it was saved with %d voters, but there are %d now", len(g.Truncated), len(floor))
		}
		into.RestorePrefix(g.ExecutedPrefix)
		floor.Raise(g.Truncated)
		return nil
	})
	return floor, rest, err
}

// replayRecords restores the records of the core and the log positions of the peers. Records of earlier epochs are
// ignored (rule M7).
func (n *Node) replayRecords() error {
	err := scanGroups(n.config.Store, func(number uint64, bytes int, g *wire.Group) error {
		for _, record := range g.Records {
			if record.ID.Epoch < n.members.Epoch {
				continue
			}
			if !n.isVoter() {
				return fmt.Errorf("it holds a record of %v, and this replica does not vote in epoch %d",
					record.ID, n.members.Epoch)
			}
			n.compactor.addRecord(record.ID)
			if err := n.core.Restore(record); err != nil {
				return err
			}
		}
		for _, h := range g.PeerPositions {
			n.peers.NotePosition(h.Replica, h.Incarnation, h.LogPosition)
		}
		// A learner's state is a copy of its origin. It stops being one if this replica has executed commands since, or is
		// about to.
		if !n.isVoter() && (g.Origin != nil || len(g.Executed) > 0) {
			n.stateReceiver.SetOrigin(g.Origin)
		}
		if g.Origin != nil && g.Origin.OnProbation {
			n.probationGroups.add(number)
			g.Origin.OnProbation = false // a truncation saves the origin again, and is not an installation
		}
		n.noteSavedRequestTime(g.NewestRequestMillis)
		n.compactor.addGroup(number, bytes, 0)
		n.compactor.endFlush()
		return nil
	})
	for _, p := range n.peers.All {
		p.PositionUnsaved = false
	}
	return err
}

// scanGroups decodes the groups of a log, oldest first. bytes is the encoded size of a group.
func scanGroups(store storage.Store, visit func(number uint64, bytes int, g *wire.Group) error) error {
	return store.Groups(func(number uint64, body []byte) error {
		group, err := wire.DecodeGroup(body)
		if err != nil { // the checksum was correct, so this is a wrong format and not damage
			return fmt.Errorf("log group %d: %w: %w", number, storage.ErrFormat, err)
		}
		if err := visit(number, len(body), &group); err != nil {
			return fmt.Errorf("log group %d: %w", number, err)
		}
		return nil
	})
}

// openState opens the applied state in the store.
func (n *Node) openState() {
	n.state = state.New(n.config.Store)
	n.state.LimitCache(cmp.Or(n.config.CacheBytes, state.CacheBytesDefault))
	n.state.SetBudgets(n.config.Budgets)
	n.state.SetLineage(n.members.LineageID)
	n.state.SetFormat(n.members.Format)
	n.sessions.SetState(n.state)
	n.calls.SetState(n.state)
	c := &n.tombstoneCollector
	// Reset the collector, but keep its proposals, so that they can still be cancelled.
	*c = tombstoneCollector{
		isCollectionDue:   true,
		nextFullRoundAt:   c.nextFullRoundAt,
		proposals:         c.proposals,
		lastFloorProposal: c.lastFloorProposal,
	}
	n.usersChanged = true
	n.timers = ttl.NewTimers(n.config.Expiry, n.state, n.clock)
	n.state.OnTimer(func(t wire.Timer) { n.timers.Update(n.now, t) })
	n.fatalErr = cmp.Or(n.fatalErr, n.state.DetectTombstones(), n.checkProgram())
	if n.config.Machine.IsWatchable() {
		n.state.RecordChanges()
	}
	if n.keepsJournal() {
		n.state.RecordOrigins()
	}
}
