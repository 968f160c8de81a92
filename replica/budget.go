package replica

import (
	"time"

	"github.com/epaxos/epaxos/execution/state"
)

// TurnWork limits the work of a single call to Execute, in units of State.Work. This takes about 10 milliseconds. The
// rest is left for the next turns (see Busy), so that the replica keeps responding to its peers. turnResultBytesMax
// limits the size of the results.
const (
	TurnWork           = 16 << 10
	turnResultBytesMax = 8 << 20
)

// turnBudget contains the work that can still be done in a turn.
type turnBudget struct {
	state     *state.State
	workLimit uint64
	bytesLeft int
}

// NoteTimeSinceExecute reports how much time has passed since Execute last returned. If work was left, the next call
// executes commands for about as long, up to ten times TurnWork. Otherwise, clients that make the rest of each turn
// slow would leave a replica too little time for what the others commit.
func (n *Node) NoteTimeSinceExecute(d time.Duration) {
	const turnTime, turnsMax = 10 * time.Millisecond, 10
	if n.workFactor = 1; n.workLeft {
		n.workFactor = uint64(min(d/turnTime, turnsMax))
	}
}

func (n *Node) newBudget() turnBudget {
	return turnBudget{n.state, n.state.Work() + max(n.workFactor, 1)*n.config.TurnWork, turnResultBytesMax}
}

func (b *turnBudget) exhausted() bool { return b.state.Work() >= b.workLimit || b.bytesLeft <= 0 }

// charge subtracts the size of the results from bytesLeft.
func (b *turnBudget) charge(answers []Answer) {
	for i := range answers {
		b.bytesLeft -= len(answers[i].Result)
	}
}
