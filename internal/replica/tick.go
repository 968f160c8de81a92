package replica

import "fmt"

// A voter has chores: work that no client asks for, such as deleting expired keys. Each tick gives all of them a turn.
// Ticks cost processor time, so they become rare while nothing is about to be due.

// periodicTask is one kind of that work.
type periodicTask struct {
	name string // completes "cannot ..." in an error
	// tick starts what is due. After an error, the replica stops.
	tick func(*Node) error
	// isQuiet reports whether rare ticks are enough. It is nil if they always are.
	isQuiet func(*Node) bool
}

// periodicTasks are ticked in this order.
var periodicTasks = [...]periodicTask{
	{name: "renew the epoch", tick: withNilError((*Node).renewIfDue)},
	{name: "propose an anchor", tick: withNilError((*Node).proposeAnchoringIfDue)},
	{name: "record the state machine", tick: withNilError((*Node).proposeMachineName)},
	{
		name:    "end the places of calls",
		tick:    withNilError((*Node).expirePlaces),
		isQuiet: func(n *Node) bool { return n.calls.Quiet() },
	},
	{
		name: "end silent sessions",
		tick: func(n *Node) error {
			return n.sessions.ProposeExpiry(n.now, n.peers.LiveVotersBeforeSelf(), n.proposeSessionOp)
		},
		isQuiet: func(n *Node) bool { return n.sessions.Quiet() },
	},
	{name: "confirm that the voters have the same state", tick: (*Node).compareStates},
	{
		name:    "collect what is left of deleted keys",
		tick:    (*Node).collectTombstones,
		isQuiet: func(n *Node) bool { return n.tombstoneCollector.cursor == "" },
	},
	{name: "delete old records of idempotency keys", tick: (*Node).sweepIdempotencyKeys},
	{
		name:    "delete expired keys",
		tick:    (*Node).tickExpiry,
		isQuiet: func(n *Node) bool { return n.timers.Quiet(n.now) && len(n.waiting.forExpiry) == 0 },
	},
}

func withNilError(tick func(*Node)) func(*Node) error {
	return func(n *Node) error {
		tick(n)
		return nil
	}
}

// tickVoter ticks the core, and then the chores.
func (n *Node) tickVoter() {
	if blocked := n.graph.Blockers(); len(blocked) > 0 {
		n.epaxos.ReportBlockers(n.now, blocked)
	}
	n.reportPressure()
	n.epaxos.SetDiskLevel(uint8(n.diskLevel))
	n.hasStarvingCommand = n.graph.HasStarvingCommand(n.config.ID)
	n.updateSuspension()
	n.core.Tick(n.now)
	n.waiting.deferred.needsCheck = true // the queue of the core may have room again

	for i := range periodicTasks {
		if err := periodicTasks[i].tick(n); err != nil {
			n.fatalErr = fmt.Errorf("cannot %s: %w", periodicTasks[i].name, err)
		}
	}
}

// Quiet reports whether there is nothing to do until the next input. Ticks can then be less frequent.
func (n *Node) Quiet() bool {
	if n.isVoter() && !(n.core.Quiet() && n.periodicTasksAreQuiet()) {
		return false
	}
	mustSave := n.unsaved.dirty || n.unsaved.pendingBatch != nil || n.isDiskFull()
	tendsStore := n.compactor.plan != nil || n.measuringUsage || n.needsTicksForTransfer()
	return !mustSave && !tendsStore && !n.watches.HasWork() && !n.offers.HasWork(n.now+offerHorizon)
}

func (n *Node) periodicTasksAreQuiet() bool {
	for i := range periodicTasks {
		if isQuiet := periodicTasks[i].isQuiet; isQuiet != nil && !isQuiet(n) {
			return false
		}
	}
	return true
}
