package replica

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/share"
)

// One goroutine does all the work of a replica, so a long backlog of commands must not keep it from voting. Each turn
// therefore has a budget of work, time and bytes, and leaves the rest to the next one. The measured time is also
// charged to the users who have caused it, so that the server knows whom to slow down under load.

// unsavedEntryBytes is the size of an entry of state.Unsaved, which shares its key and its value.
const unsavedEntryBytes = 72

// turnBudget contains the work that can still be done in a turn.
type turnBudget struct {
	state            *state.State
	workLimit        uint64
	bytesLeft        int
	lastUnsaved      state.Unsaved        // the copy that was last subtracted from bytesLeft
	stopwatch        func() time.Duration // may be nil
	lastSubtractedAt time.Duration        // the time of the last call to subtractElapsed
	timeLeft         time.Duration
}

// NoteTurnTimes tells the node how long the last call to Execute took, and how much time has passed since (pause). If
// work was left, the next call executes commands for about as long as the pause, but does between one and ten times
// TurnWork. Without this, clients that make the rest of each turn slow would leave the replica too little time to
// execute what the other replicas commit. The factor comes from the measured time and not from a constant, because the
// same work takes longer on a busy machine, which is when turns are long.
func (n *Node) NoteTurnTimes(executing, pause time.Duration) {
	const factorMax = 10
	factor := pause * time.Duration(max(n.turnWorkFactor, 1)) / max(executing, 1)
	n.turnWorkFactor = 1
	if n.workLeft {
		n.turnWorkFactor = uint64(min(factor, factorMax))
	}
}

func (n *Node) newBudget() turnBudget {
	factor := max(n.turnWorkFactor, 1)
	b := turnBudget{
		state: n.state, workLimit: n.state.Work() + factor*n.config.TurnWork, bytesLeft: turnResultBytesMax,
		stopwatch: n.config.Stopwatch, timeLeft: time.Duration(factor) * turnTimeMax,
	}
	if b.stopwatch != nil {
		b.lastSubtractedAt = b.stopwatch()
	}
	return b
}

// newSharedBudget returns the budget of a turn for one kind of work of all users, such as their reads.
func (n *Node) newSharedBudget() share.TurnBudget {
	return share.TurnBudget{Stopwatch: n.config.Stopwatch, TimeLimit: turnTimeMax, Charge: n.config.Charge}
}

func (b *turnBudget) exhausted() bool {
	return b.state.Work() >= b.workLimit || b.bytesLeft <= 0 || b.timeLeft <= 0
}

// subtractElapsed subtracts the time since the last call from timeLeft, and returns it.
func (b *turnBudget) subtractElapsed() time.Duration {
	if b.stopwatch == nil {
		return 0
	}
	took := b.stopwatch() - b.lastSubtractedAt
	b.lastSubtractedAt, b.timeLeft = b.lastSubtractedAt+took, b.timeLeft-took
	return took
}

// estimatedSaveTime estimates how long it takes to save the pending writes. A save serves many commands, so each pays
// for what it adds to this estimate.
func (n *Node) estimatedSaveTime() time.Duration {
	return admission.WriteTime(n.state.PendingCount(), n.state.PendingBytes())
}

// readStopwatch returns 0 if there is no Config.Stopwatch.
func (n *Node) readStopwatch() time.Duration {
	if n.config.Stopwatch == nil {
		return 0
	}
	return n.config.Stopwatch()
}

// charge reports time that the replica has spent for a user.
func (n *Node) charge(user string, took time.Duration) {
	if n.config.Charge != nil {
		n.config.Charge(user, took)
	}
}

// chargeUsers divides the time for a command between the users of its requests, by their size (rule U8).
func (n *Node) chargeUsers(c *epaxos.Command, took time.Duration) {
	const requestBytes = 128 // what a request weighs besides its payload
	total := 0
	for i := range c.Requests {
		total += requestBytes + len(c.Requests[i].Payload)
	}
	for i := range c.Requests {
		r := &c.Requests[i]
		part := took * time.Duration(requestBytes+len(r.Payload)) / time.Duration(total)
		n.charge(r.User, part)
	}
}

// subtractAnswers subtracts the size of the results from bytesLeft, and that of each new copy of the unsaved writes.
func (b *turnBudget) subtractAnswers(answers []Answer) {
	for i := range answers {
		a := &answers[i]
		b.bytesLeft -= len(a.Result)
		if len(a.Unsaved) > 0 && !a.Unsaved.SharesMemoryWith(b.lastUnsaved) {
			b.bytesLeft, b.lastUnsaved = b.bytesLeft-len(a.Unsaved)*unsavedEntryBytes, a.Unsaved
		}
	}
}
