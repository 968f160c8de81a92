package replica

import (
	"testing"
	"time"

	"github.com/epaxos/epaxos/execution/state"
)

func TestBacklogGetsHalfOfTheTime(t *testing.T) {
	n := Node{config: Config{TurnWork: TurnWork}, state: state.New(nil)}
	for _, test := range []struct {
		backlog bool
		pause   time.Duration
		turns   uint64
	}{{true, time.Millisecond, 1}, {true, 50 * time.Millisecond, 5}, {true, time.Hour, 10}, {false, time.Hour, 1}} {
		n.workLeft = test.backlog
		n.NoteTimeSinceExecute(test.pause)
		if work := n.newBudget().workLimit; work != test.turns*TurnWork {
			t.Errorf("%+v: the budget is %d", test, work)
		}
	}
}
