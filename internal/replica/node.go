package replica

import (
	"hash"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/calls"
	"github.com/epaxos/epaxos/internal/replica/epochs"
	"github.com/epaxos/epaxos/internal/replica/journal"
	"github.com/epaxos/epaxos/internal/replica/offers"
	"github.com/epaxos/epaxos/internal/replica/peers"
	"github.com/epaxos/epaxos/internal/replica/sessions"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/replica/transfer"
	"github.com/epaxos/epaxos/internal/replica/ttl"
	"github.com/epaxos/epaxos/internal/replica/watch"
	"github.com/epaxos/epaxos/internal/wire"
)

// Node contains all parts of a replica. This file has its main inputs: the writes of clients, the messages of peers,
// and the time. They only change memory. Save and Execute then complete the turn, so that one sync serves many inputs.

// Node is one replica. It is not safe for concurrent use.
type Node struct {
	config     Config
	ownProgram ownProgram
	state      *state.State
	now        time.Duration

	// The current epoch and its neighbours.
	epoch
	previousEpoch           epochs.Previous   // the previous epoch, while peers may still ask for its decisions
	nextEpochBuffer         epochs.NextBuffer // messages of the next epoch that have arrived early
	renewal                 epochs.Renewal
	hasStateAfterFirstEpoch bool // whether the applied state belongs to a later epoch than the first
	holdsEpochStartState    bool // whether the store keeps the state at the beginning of this epoch

	// The time of the newest request in the applied state, and in the saved one. They are 0 if it is unknown (rule Q11).
	newestRequestMillis, newestSavedRequestMillis uint64

	// What the current turn has produced, or has left for the next one.
	pendingReady      epaxos.Ready // messages and decisions that wait for the next save
	unsaved           unsavedChanges
	runningSave       *runningSave      // nil unless the disk is busy with a save
	awaitsIdleStore   bool              // whether the next command, or a stale backup, needs the store for itself
	proposedInstances []epaxos.Proposed // instances whose records the last call of Save or Saved has found durable
	workLeft          bool              // whether the last turn reached its limit and left decisions or requests
	turnWorkFactor    uint64            // multiple of TurnWork for executing commands, see NoteTurnTimes
	mustAbortWatches  bool              // whether the rights of a user have changed, so that watches must restart
	usersChanged      bool              // whether TakeUsers has a new result
	hasPurged         bool              // whether a purge was executed since the last call of TakePurged
	measuringUsage    bool              // whether state.State.MeasureUsage has more to do

	// Whether the replica accepts work.
	probationOver         bool  // whether a quorum has sent hellos that show no loss of data
	hasCaughtUpSinceStart bool  // whether it has executed all that was committed before its start (rule H17)
	awaitsLineages        bool  // whether NoteLineages is still to come; see Config.AsksForLineages
	fatalErr              error // why this replica must stop
	diskFullErr           error // the error of the last save while the disk is full; otherwise nil
	diskLevel             diskLevel
	isolation             isolation
	rejoin                rejoinTracker

	// The parts that the node coordinates.
	peers              peers.Set
	pressure           pressureState
	reads              readQueue
	waiting            waitingRequests
	calls              *calls.Tracker
	chooser            execution.Chooser // nil if no request of the state machine has a choice
	offers             offers.Registry
	choices            uint64 // requests for which this replica has chosen keys
	emptyChoices       uint64 // those of them that got none
	sessions           *sessions.Tracker
	snapshots          *snapshots.Registry
	clock              *ttl.AgreedClock
	timers             *ttl.Timers
	watches            *watch.Watches
	journal            journal.Writer
	histories          historyQueue
	compactor          compactor
	tombstoneCollector tombstoneCollector
	comparer           stateComparer
	bases              *transfer.Bases
	stateSender        *transfer.Sender
	stateReceiver      *transfer.Receiver

	internalProposalCount epaxos.ProposalID // number of requests that this replica has proposed itself
	logPosition           wire.LogPosition  // our last signed position
	probationGroups       groupRange        // the newest groups that have installed a state on probation
	newestMembers         wire.Members      // of the newest epoch in the hello of a peer
	positionMAC           hash.Hash         // reused by signPosition
}

// Propose submits a command. If an error is returned, it has not been proposed and never will be.
func (n *Node) Propose(now time.Duration, request Request) error {
	n.advanceClock(now)
	if err := n.checkMayPropose(); err != nil {
		return err
	}
	if err := n.checkFormatLevel(&request.Description); err != nil {
		return err
	}
	if request.ChoiceKeysMax > 0 {
		request.Choice = &epaxos.Choice{KeysMax: request.ChoiceKeysMax}
	}
	r := waitingRequest{Request: request, expiry: expiryWait{arrivedAt: n.now}, callProgress: n.calls.NewProgress()}
	var err error
	switch {
	case n.waitsForPlace(&r):
		err = n.admitToQueue(&n.waiting.forCalls, r)
	case n.mustWaitForExpiry(&r):
		err = n.admitToQueue(&n.waiting.forExpiry, r)
	default:
		err = n.proposeNow(&r)
	}
	if err == nil && r.isForMachine() && r.Footprint.ReadsOnly() {
		n.reads.proposedAsCommands[r.Proposal] = r.Description
	}
	return err
}

// Cancel withdraws a proposal that has no instance yet. If it returns true, the request never takes effect.
func (n *Node) Cancel(id epaxos.ProposalID) bool {
	if n.calls.HasPlace(id) { // other writes wait for this call, and would go on until its place expires
		return false
	}
	cancelled := n.waiting.isUnproposed(id) || n.isVoter() && n.core.Cancel(id)
	if cancelled {
		n.waiting.remove(id)
		delete(n.reads.proposedAsCommands, id)
	}
	return cancelled
}

// Deliver processes the messages of one frame from a peer. While the replica is on probation or the disk is full,
// they are dropped. To the peer, this looks as if the frame had been lost.
func (n *Node) Deliver(now time.Duration, from epaxos.ReplicaID, header wire.FrameHeader, messages []epaxos.Message) {
	n.advanceClock(now)
	p := n.peers.Find(from)
	if p == nil || from == n.config.ID {
		return
	}
	n.peers.NotePosition(from, p.Incarnation, wire.LogPosition(header))
	for _, m := range messages {
		n.noteDiskReport(p, m)
		if !n.isDiskFull() {
			n.route(p, m)
		}
	}
}

// Suspect records that a member seems to have crashed, or to be alive again. The core starts recoveries when it learns
// of this.
func (n *Node) Suspect(now time.Duration, id epaxos.ReplicaID, suspected bool) {
	n.advanceClock(now)
	if p := n.peers.Find(id); p != nil {
		p.Suspected = suspected
	}
	if n.mayPromise() {
		n.core.Suspect(n.now, id, suspected)
	}
}

// Tick advances the time, and performs the work that is due. It must not be called while Saving.
func (n *Node) Tick(now time.Duration) {
	n.assertStoreIsIdle()
	n.advanceClock(now)
	n.trackIsolation()
	if n.isDiskFull() {
		return
	}
	n.peers.TrackQuorum(n.now, n.role == Joining)
	n.dropNewcomers()
	n.snapshots.Expire(n.now)
	n.releasePreviousEpoch()
	n.stateReceiver.Tick(n.now)
	n.trackRejoin() // after the receiver, because its transfer may end before the next tick
	if !n.mayDoMaintenance() {
		return
	}
	n.measureStorage()
	n.previousEpoch.SetDiskLevel(uint8(n.diskLevel))
	n.tickBases()
	if n.isVoter() {
		n.tickVoter()
	}
	if n.fatalErr == nil {
		n.fatalErr = n.compactor.planTruncation(&n.epoch)
	}
}

func (n *Node) advanceClock(now time.Duration) { n.now = max(n.now, now) }
