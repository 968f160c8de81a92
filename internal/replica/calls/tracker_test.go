package calls_test

import (
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/calls"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

const self, other epaxos.ReplicaID = 1, 2

// leader is a Tracker with the command "count", which increments a key and returns its new value. It is its own Core,
// Runner and Running.
type leader struct {
	*calls.Tracker
	t       *testing.T
	machine *state.Machine
	now     time.Duration
	open    []epaxos.Decision // the instances so far; none is executed

	isSlow    bool
	functions []func() // the slow ones that have not ended
	givenUp   int
}

func newLeader(t *testing.T) *leader {
	keys := func(key string) commands.Keys { return commands.Write(key) }
	count := commands.Define("count", keys, func(tx *commands.Tx, key string) (int, error) {
		n, _ := tx.GetJSON[int](key)
		tx.PutJSON(key, n+1)
		return n + 1, nil
	})
	store := memstore.New(memstore.Options{})
	applied := state.New(store)
	applied.SetFormat(wire.Format)
	l := &leader{t: t, machine: state.NewMachine(commands.Machine(count))}
	l.Tracker = calls.NewTracker(calls.Config{
		Self: self, Machine: l.machine, Budgets: state.DefaultBudgets(), Runner: l,
		PinSaved:  func() (storage.Snapshot, error) { return store.At(store.LastGroup()) },
		Stopwatch: func() time.Duration { return l.now },
		Charge:    func(string, time.Duration) {},
	})
	l.SetState(applied)
	l.BeginEpoch(0, l)
	return l
}

func (l *leader) OpenCommands(epaxos.Footprint, epaxos.Dependencies) []epaxos.Decision { return l.open }
func (*leader) HasForwarded(*epaxos.Request) bool                                      { return false }
func (*leader) NoteDeclined(*epaxos.Request)                                           {}
func (*leader) NewMutex() state.Mutex                                                  { return new(sync.Mutex) }
func (l *leader) HasEnded() bool                                                       { return len(l.functions) == 0 }
func (l *leader) GiveUp()                                                              { l.givenUp++ }

func (l *leader) Run(_ string, function func()) calls.Running {
	if !l.isSlow {
		function()
		return nil
	}
	l.functions = append(l.functions, function)
	return l
}

// call is a request of the node.
type call struct {
	calls.Request
	payload []byte
}

func (l *leader) arrive(id epaxos.ProposalID, key string) call {
	program, _ := l.machine.Program()
	codec, _, err := wire.NewValueCodec(reflect.TypeFor[string](), nil)
	require.NoError(l.t, err)
	args, err := codec.Append(nil, &key)
	require.NoError(l.t, err)
	payload := wire.AppendCall(nil, program.Commands[0], args)
	footprint, err := l.machine.Footprint(payload)
	require.NoError(l.t, err)
	return call{calls.Request{Proposal: id, Command: program.Commands[0], Footprint: footprint, Progress: new(l.NewProgress())}, payload}
}

// attempt creates an instance for a call.
func (l *leader) attempt(c call) (*epaxos.Command, wire.Effects) {
	draft := epaxos.Draft{
		ID:      epaxos.InstanceID{Epoch: 1, Replica: self, Slot: epaxos.Slot(len(l.open) + 1)},
		Command: &epaxos.Command{Requests: []epaxos.Request{{Payload: c.payload}}, Footprint: c.Footprint},
	}
	command, err := l.AddEffects(l.now, draft, func(int, string) calls.Request { return c.Request })
	require.NoError(l.t, err)
	l.open = append(l.open, epaxos.Decision{ID: draft.ID, Command: command})
	effects, err := wire.DecodeEffects(command.Requests[0].Effects)
	require.NoError(l.t, err)
	return command, effects
}

// leaveUndecided executes an attempt of this leader that does not decide its call.
func (l *leader) leaveUndecided(c call, command *epaxos.Command) {
	l.open = nil
	l.NoteExecuted(l.now, self, command, []state.Result{{Status: state.Deferred}})
	require.True(l.t, l.PrepareRetry(c.Request, command.Requests[0].Effects))
}

// Rule Y6.
func TestFunctionSeesTheCallsBeforeIt(t *testing.T) {
	l := newLeader(t)
	for want := range byte(3) {
		_, effects := l.attempt(l.arrive(epaxos.ProposalID(want), "a"))
		require.Equal(t, []byte{want + 1}, effects.Result)
	}
}

// Rule Y7.
func TestCallKeepsItsPlaceAfterTwoStaleAttempts(t *testing.T) {
	l := newLeader(t)
	early, stale := l.arrive(1, "a"), l.arrive(2, "a")
	for range 2 {
		require.False(t, l.HasPlace(stale.Proposal))
		command, _ := l.attempt(stale)
		l.leaveUndecided(stale, command)
	}
	late := l.arrive(3, "a")
	require.True(t, l.MustLeadHere(stale.Request))
	require.True(t, l.MustWait(late.Request))
	require.False(t, l.MustWait(early.Request) || l.MustWait(stale.Request) || l.MustWait(l.arrive(4, "b").Request))

	l.TakeWaitersNeedCheck()
	command, _ := l.attempt(stale)
	l.NoteExecuted(l.now, self, command, []state.Result{{Status: state.Executed}})
	require.True(t, l.TakeWaitersNeedCheck())
	require.False(t, l.MustWait(late.Request))
	require.True(t, l.Quiet())
}

// Rule Y7.
func TestPlaceEndsWithItsLeader(t *testing.T) {
	none := func(epaxos.ReplicaID) bool { return false }
	for name, end := range map[string]func(*leader){
		"it is suspected":  func(l *leader) { l.ExpirePlaces(0, func(id epaxos.ReplicaID) bool { return id == other }) },
		"it has restarted": func(l *leader) { l.ExpirePlaces(2*calls.RunTimeMax, none) },
		"the epoch ends":   func(l *leader) { l.BeginEpoch(0, l) },
	} {
		l := newLeader(t)
		running := epaxos.Request{Effects: wire.AppendEffects(nil, &wire.Effects{Ending: wire.EndRunning, Place: 1})}
		command := &epaxos.Command{Requests: []epaxos.Request{running}, Footprint: l.arrive(1, "a").Footprint}
		l.NoteExecuted(0, other, command, []state.Result{{Status: state.Deferred}})
		write := l.arrive(2, "a")
		l.ExpirePlaces(calls.RunTimeMax, none)
		require.True(t, l.MustWait(write.Request), name)
		end(l)
		require.False(t, l.MustWait(write.Request), "violation of progress: a write still waits, although %s", name)
	}
}

// Rule Y8.
func TestSlowFunctionEndsInALaterAttempt(t *testing.T) {
	l := newLeader(t)
	l.isSlow = true
	slow := l.arrive(1, "a")
	command, effects := l.attempt(slow)
	require.Equal(t, wire.EndRunning, effects.Ending)
	l.leaveUndecided(slow, command)
	l.CheckRuns(calls.RunTimeMax - 1)
	require.True(t, l.MustWait(slow.Request))

	l.functions[0]()
	l.functions = nil
	l.CheckRuns(calls.RunTimeMax)
	require.False(t, l.MustWait(slow.Request))
	_, effects = l.attempt(slow)
	require.Equal(t, []byte{1}, effects.Result)
	require.Zero(t, l.givenUp)
}

// Rules Y8 and Y9.
func TestCommandIsRefusedWhileItsFunctionsHang(t *testing.T) {
	l := newLeader(t)
	l.isSlow = true
	hanging := l.arrive(1, "a")
	l.attempt(hanging)
	l.attempt(l.arrive(2, "b"))
	_, effects := l.attempt(l.arrive(3, "c"))
	require.Equal(t, wire.EndPostponed, effects.Ending)

	l.CheckRuns(calls.RunTimeMax)
	l.CheckRuns(2 * calls.RunTimeMax)
	require.Equal(t, calls.SlowRunsMax, l.givenUp)
	_, effects = l.attempt(hanging)
	require.Equal(t, calls.OverdueText, effects.Text)
	_, effects = l.attempt(l.arrive(4, "c"))
	require.Equal(t, wire.EndFailed, effects.Ending)
	require.Equal(t, calls.StuckText, effects.Text)
	forwarded := l.arrive(5, "c")
	forwarded.IsInternal = true
	_, effects = l.attempt(forwarded)
	require.Equal(t, wire.EndDeclined, effects.Ending)
}
