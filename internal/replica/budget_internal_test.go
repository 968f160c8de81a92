package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/execution/state"
)

func TestBacklogGetsHalfOfTheTime(t *testing.T) {
	n := Node{config: Config{TurnWork: TurnWork}, state: state.New(nil)}
	for _, test := range []struct {
		backlog          bool
		executing, pause time.Duration
		turns            uint64
	}{
		{true, 10 * time.Millisecond, time.Millisecond, 1},
		{true, 10 * time.Millisecond, 50 * time.Millisecond, 5},
		{true, 250 * time.Millisecond, 100 * time.Millisecond, 2}, // the machine has become slower
		{true, 0, time.Hour, 10},
		{false, 0, time.Hour, 1},
	} {
		n.workLeft = test.backlog
		n.NoteTurnTimes(test.executing, test.pause)
		if work := n.newBudget().workLimit; work != test.turns*TurnWork {
			t.Errorf("%+v: the budget is %d", test, work)
		}
	}
}

func TestSlowCommandsEndTheTurn(t *testing.T) {
	var now time.Duration
	n := &Node{config: Config{TurnWork: TurnWork, Stopwatch: func() time.Duration { return now }}}
	n.state = state.New(nil)
	b := n.newBudget()
	now = turnTimeMax - 1
	b.subtractElapsed()
	require.False(t, b.exhausted())
	now++
	b.subtractElapsed()
	require.True(t, b.exhausted())
}

func TestCopiesOfUnsavedWritesEndTheTurn(t *testing.T) {
	n := &Node{config: Config{TurnWork: TurnWork}}
	n.state = state.New(nil)
	b, half := n.newBudget(), make(state.Unsaved, turnResultBytesMax/unsavedEntryBytes/2+1)
	b.subtractAnswers([]Answer{{Unsaved: half}, {}, {Unsaved: half}})
	require.False(t, b.exhausted(), "a shared copy counts twice")
	b.subtractAnswers([]Answer{{Unsaved: slices.Clone(half)}})
	require.True(t, b.exhausted())
}
