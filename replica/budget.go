package replica

import (
	"time"

	"github.com/epaxos/epaxos/execution/state"
)

// TurnWork limits the work of a single call to Execute, in units of State.Work. This takes about 10 milliseconds. The
// rest is left for the next turns (see Busy), to ensure that the replica keeps responding to its peers. turnBytes
// limits the size of the results.
const (
	TurnWork  = 16 << 10
	turnBytes = 8 << 20
)

// budget contains the work that can still be done in a turn.
type budget struct {
	state *state.State
	until uint64
	bytes int
}

// NotePause reports how much time has passed since Execute last returned. If work was left, the next call executes
// commands for about as long, up to ten times TurnWork. Otherwise, clients that make the rest of each turn slow would
// leave a replica too little time for what the others commit.
func (n *Node) NotePause(d time.Duration) {
	const turnTime, turnsMax = 10 * time.Millisecond, 10
	if n.turns = 1; n.more {
		n.turns = uint64(min(d/turnTime, turnsMax))
	}
}

func (n *Node) newBudget() budget {
	return budget{n.state, n.state.Work() + max(n.turns, 1)*n.config.TurnWork, turnBytes}
}

func (b *budget) spent() bool { return b.state.Work() >= b.until || b.bytes <= 0 }

// charge subtracts the size of the results.
func (b *budget) charge(answers []Answer) {
	for i := range answers {
		b.bytes -= len(answers[i].Result)
	}
}
