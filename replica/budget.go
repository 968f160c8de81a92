package replica

import (
	"time"

	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/share"
)

// TurnWork limits the work of a single call to Execute, in units of State.Work. This takes about turnTime. The
// rest is left for the next turns (see Busy), so that the replica keeps responding to its peers. turnResultBytesMax
// limits the size of the results of that call.
const (
	TurnWork           = 16 << 10
	turnTime           = 10 * time.Millisecond
	turnResultBytesMax = 8 << 20
)

// turnBudget contains the work that can still be done in a turn.
type turnBudget struct {
	state     *state.State
	workLimit uint64
	bytesLeft int
}

// NoteTurnTimes tells the node how long the last call to Execute took, and how much time has passed since (pause). If
// work was left, the next call executes commands for about as long as the pause, but does between one and ten times
// TurnWork. Without this, clients that make the rest of each turn slow would leave the replica too little time to
// execute what the other replicas commit. The factor comes from the measured time and not from a constant, because the
// same work takes longer on a busy machine, which is when turns are long.
func (n *Node) NoteTurnTimes(executing, pause time.Duration) {
	const factorMax = 10
	factor := pause * time.Duration(max(n.workFactor, 1)) / max(executing, 1)
	if n.workFactor = 1; n.workLeft {
		n.workFactor = uint64(min(factor, factorMax))
	}
}

func (n *Node) newBudget() turnBudget {
	return turnBudget{n.state, n.state.Work() + max(n.workFactor, 1)*n.config.TurnWork, turnResultBytesMax}
}

// newSharedBudget returns the budget of a turn for the reads or for the polls of all users.
func (n *Node) newSharedBudget() share.Budget {
	return share.Budget{Stopwatch: n.config.Stopwatch, Time: turnTime}
}

func (b *turnBudget) exhausted() bool { return b.state.Work() >= b.workLimit || b.bytesLeft <= 0 }

// charge subtracts the size of the results from bytesLeft.
func (b *turnBudget) charge(answers []Answer) {
	for i := range answers {
		b.bytesLeft -= len(answers[i].Result)
	}
}
