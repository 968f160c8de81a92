package sim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/calls"
	"github.com/epaxos/epaxos/internal/steps"
	"github.com/epaxos/epaxos/internal/wire"
)

// In some runs, the program has a command that moves money between accounts (rules Y4 to Y9). Each replica has another
// function for it, which draws what it does, and may fail, panic, be slow or never end. calls.go sends and checks them.

const (
	bankCommand = "move#0"
	bankPrefix  = "~bank/"
)

// balances has those of all accounts. Their sum is always 0.
type balances [3]int64

func accountKey(i int) string { return bankPrefix + strconv.Itoa(i) }

var bankFootprint = epaxos.Footprint{
	{Mode: epaxos.Write, Range: true, Key: bankPrefix, End: wire.PrefixEnd(bankPrefix)},
}

// applicationMachine is the key-value machine, perhaps with bankCommand.
type applicationMachine struct {
	kv.Machine
	sim  *simulator
	host int
	rand *rand.Rand // nil without the command
}

func (sim *simulator) newMachine(host int) applicationMachine {
	m := applicationMachine{sim: sim, host: host}
	if sim.setup.withCommands {
		m.rand = randomStream(sim.options.Seed, streamCalls, sim.seq<<8|host)
	}
	return m
}

func (m applicationMachine) Commands() (offered, retired []string) {
	if m.rand != nil {
		return []string{bankCommand}, nil
	}
	return nil, nil
}

// RunCall is the function of bankCommand. Its result or error says which balances it has seen.
func (m applicationMachine) RunCall(
	view execution.View, _ []byte, _ epaxos.Footprint, e *wire.Effects,
) ([]byte, error) {
	if m.sim.faultsActive && m.rand.IntN(16) == 0 {
		e.Ending = wire.EndDeclined
		return nil, errors.New("this program lacks the command")
	}
	stepper := steps.NewStepper(kv.Store{View: view})
	defer func() { e.Digest = stepper.Digest() }()
	var seen balances
	take := func(step wire.Step) {
		_, err := stepper.Take(&step, func(key string, value []byte) {
			seen[key[len(bankPrefix)]-'0'], _ = strconv.ParseInt(string(value), 10, 64)
		})
		if err != nil {
			panic(err)
		}
		e.Steps = append(e.Steps, step)
	}
	if m.rand.IntN(2) == 0 {
		take(wire.Step{Kind: wire.StepScan, Key: bankPrefix, End: bankFootprint[0].End, Limit: len(seen)})
	} else {
		for i := range seen {
			take(wire.Step{Kind: wire.StepGet, Key: accountKey(i)})
		}
	}
	if seen[0]+seen[1]+seen[2] != 0 {
		m.sim.failf("integrity", "a function at r%d sees a part of a request: %v", replicaOf(m.host), seen)
	}
	from, amount := m.rand.IntN(len(seen)), 1+m.rand.Int64N(1000)
	for i, change := range []int64{-amount, amount} {
		account := (from + i) % len(seen)
		take(wire.Step{Kind: wire.StepPut, Key: accountKey(account), Value: strconv.AppendInt(nil, seen[account]+change, 10)})
	}
	text := fmt.Sprintf("run %x has seen %v", m.rand.Uint64(), seen)
	switch m.rand.IntN(12) {
	case 0:
		return nil, errors.New(text)
	case 1:
		return nil, fmt.Errorf("%w: %s", execution.Refusal("refused"), text)
	case 2:
		panic(text)
	default:
		return []byte(text), nil
	}
}

// Repeat records the writes of a call, so that the checks of reads and watches know them.
func (m *checkedMachine) Repeat(view execution.View, effects any) (bool, error) {
	e := effects.(*wire.Effects)
	recording := &recordingView{View: view}
	same, err := m.Machine.Repeat(recording, e)
	if at, decides := m.sim.checker.calls.positionByResult[string(e.Result)]; decides && same && m.order.isExecuting {
		m.sim.checker.keyHistories.record(at, recording)
	}
	return same, err //nolint:wrapcheck // the caller wraps the error
}

// functionRunner implements calls.Runner. It runs a function at once, later, or never.
type functionRunner struct {
	sim  *simulator
	host int
}

func (r functionRunner) NewMutex() state.Mutex { return r }
func (functionRunner) Lock()                   {}
func (functionRunner) Unlock()                 {}

func (r functionRunner) Run(_ string, function func()) calls.Running {
	sim, h := r.sim, r.sim.hosts[r.host]
	draw := h.rand.IntN(50)
	if draw > 5 || draw < 2 && !sim.faultsActive {
		function()
		return nil
	}
	sim.report.SlowFunctions++
	slow, boot := new(slowFunction), h.bootCount
	var run func()
	run = func() {
		if sim.canRun(r.host, boot, run) {
			function()
			slow.hasEnded = true
			sim.turn(r.host)
		}
	}
	switch draw {
	case 0:
	case 1:
		sim.schedule(calls.RunTimeMax*2, run)
	default:
		sim.schedule(randomDuration(h.rand, 0, 4*sim.setup.delayMax), run)
	}
	return slow
}

// slowFunction implements calls.Running.
type slowFunction struct{ hasEnded bool }

func (f *slowFunction) HasEnded() bool { return f.hasEnded }
func (*slowFunction) GiveUp()          {}

// callPayload returns a call that differs from all others.
func callPayload(number int) []byte {
	return wire.AppendCall(nil, bankCommand, binary.AppendUvarint(nil, uint64(number)))
}
