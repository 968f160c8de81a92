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

// NoteTurnTimes reports how long the last call to Execute took, and how much time has passed since. If work was left,
// the next call executes commands for about as long as this pause, within one to ten times TurnWork. Otherwise, clients
// that make the rest of each turn slow would leave a replica too little time for what the others commit. We must not
// assume how long TurnWork takes, because it takes longest when turns are already long.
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

func (b *turnBudget) exhausted() bool { return b.state.Work() >= b.workLimit || b.bytesLeft <= 0 }

// charge subtracts the size of the results from bytesLeft.
func (b *turnBudget) charge(answers []Answer) {
	for i := range answers {
		b.bytesLeft -= len(answers[i].Result)
	}
}
