package epaxos

import "time"

// A global command waits for all commands in flight, and all later ones wait for it. So under heavy load, its leader
// first drains the voters (docs/protocol.md, rule L17). This only delays proposals, so safety does not depend on it.

// drainState holds both sides of a drain. The two flags that stop proposals are in admission.
type drainState struct {
	heavyUntil time.Duration // until when a global command needs a drain
	announced  Dependencies  // the highest announced slot of each column

	// As the leader of a global command, while admission.awaitsDrain is set:
	drained          columnSet
	repeatAt         time.Duration
	noQuorumAt       time.Duration // the last time at which drained was not a quorum
	deadline         time.Duration
	retainedBytesMax int

	// As a voter, while admission.draining is set:
	backlog    Dependencies // what was known when the drain began
	requesters columnSet    // the voters that wait for a reply
	endsAt     time.Duration
}

// drainGrowthFactor times Limits.InFlightBytes is by how much the retained commands may grow during a drain. The global
// command may be the renewal that frees them (rule M16).
const drainGrowthFactor = 8

// isGlobal reports whether a command belongs to the service and interferes with everything.
func (f Footprint) isGlobal() bool { return f.IsControl() && f[0].Mode == Everything }

func (r *Replica) noteHeavyLoad() { r.drain.heavyUntil = r.now + 2*r.timing.Recover }

// noteGlobalCommand ends the drain of this replica, because a known command cannot wait for what we propose from now
// on. The other voters do the same, so their replies no longer count.
func (r *Replica) noteGlobalCommand() { r.drain.endsAt, r.drain.drained = r.now, 0 }

// drainIfHeavy keeps global commands in the queue until the voters are drained, if the load has been heavy.
func (r *Replica) drainIfHeavy() {
	if d := &r.drain; r.now < d.heavyUntil && !r.admission.awaitsDrain {
		r.admission.awaitsDrain = true
		d.drained, d.repeatAt, d.noQuorumAt, d.deadline = 0, r.now, r.now, r.now+r.timing.Recover
		d.retainedBytesMax = r.retainedBytes + drainGrowthFactor*r.admission.limits.InFlightBytes
	}
}

func (r *Replica) onDrain(from int, m Drain) bool {
	switch {
	case m.Epoch != r.members.Epoch:
		return false
	case m.IsReply:
		r.drain.drained = r.drain.drained.with(from)
	default:
		r.drainFor(from)
	}
	return true
}

// drainFor begins or extends the drain of this replica.
func (r *Replica) drainFor(requester int) {
	d := &r.drain
	if r.endDrainIfDue(); !r.admission.draining {
		r.admission.draining = true
		d.requesters, d.backlog = 0, r.highestSlots.Clone()
		d.backlog.Raise(d.announced)
	}
	d.requesters, d.endsAt = d.requesters.with(requester), r.now+r.timing.Resend
}

func (r *Replica) endDrainIfDue() {
	if r.admission.draining && r.now >= r.drain.endsAt {
		r.admission.draining = false
		r.admitFromQueue()
	}
}

// tickDrain sends the requests and replies that are due, and proposes the commands that need not wait any longer.
func (r *Replica) tickDrain() {
	a, d := &r.admission, &r.drain
	if a.awaitsDrain && r.now >= d.repeatAt {
		d.repeatAt = r.now + r.timing.Resend/3
		r.broadcast(0, Drain{Epoch: r.members.Epoch})
		r.drainFor(r.column)
	}
	if r.endDrainIfDue(); a.draining && !a.exceedsReserve() && r.appliedPrefix.CoversAll(d.backlog) {
		r.broadcast(^d.requesters, Drain{Epoch: r.members.Epoch, IsReply: true})
		d.requesters, d.drained = 0, d.drained.with(r.column)
	}
	if !a.awaitsDrain {
		return
	}
	if d.drained.count() < r.members.SlowQuorum() {
		d.noQuorumAt = r.now
	}
	deadline := min(d.deadline, d.noQuorumAt+r.timing.Resend) // the voters beyond a quorum may stay behind for good
	if r.outstandingVoters(d.drained) == 0 || r.now >= deadline || r.retainedBytes > d.retainedBytesMax {
		a.awaitsDrain = false
		r.admitFromQueue()
	}
}
