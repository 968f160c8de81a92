package sim

import (
	"encoding/binary"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// In some runs, the program has a command that writes a shared key, and then fails or panics (rules X5 and Y). The
// models treat its calls as having no effect, so a replica differs from them if one leaves a trace. The texts of the
// failures differ between replicas, so their states differ if a text is recorded.

const buggyCommand = "buggy#0"

// bugs are the ways in which a call ends. The first byte of its arguments selects one, and the rest is a put.
var bugs = [...]func(view execution.View, replica string) error{
	func(_ execution.View, replica string) error { return fmt.Errorf("an error at %s", replica) },
	func(_ execution.View, replica string) error {
		return fmt.Errorf("%w at %s", execution.Refusal("refused"), replica)
	},
	func(_ execution.View, replica string) error { panic("a panic at " + replica) },
	func(view execution.View, _ string) error {
		view.Put("undeclared", nil)
		return nil
	},
}

// applicationMachine is the key-value machine, perhaps with buggyCommand.
type applicationMachine struct {
	kv.Machine
	hasCommand bool
	replica    string
}

func (sim *simulator) newMachine(host int) applicationMachine {
	return applicationMachine{hasCommand: sim.setup.withCommands, replica: fmt.Sprint("r", replicaOf(host))}
}

func (m applicationMachine) Commands() (offered, retired []string) {
	if m.hasCommand {
		return []string{buggyCommand}, nil
	}
	return nil, nil
}

func (m applicationMachine) Footprint(payload []byte) (epaxos.Footprint, error) {
	if _, args, isCall := wire.DecodeCall(payload); isCall {
		payload = args[1:]
	}
	return m.Machine.Footprint(payload)
}

func (m applicationMachine) Apply(view execution.View, payload []byte) ([]byte, error) {
	_, args, isCall := wire.DecodeCall(payload)
	if !isCall {
		return m.Machine.Apply(view, payload)
	}
	if _, err := m.Machine.Apply(view, args[1:]); err != nil {
		return nil, err
	}
	return nil, bugs[args[0]](view, m.replica)
}

// maybeCallBuggyCommand sometimes opens a session, and sends each bug without it, and twice with it.
func (c *client) maybeCallBuggyCommand(i int) {
	sim := c.sim
	if !sim.setup.withCommands || c.rand.IntN(40) > 0 {
		return
	}
	session := epaxos.NewSessionID(0, [12]byte(binary.BigEndian.AppendUint64([]byte("bugs"), uint64(sim.seq))))
	open := wire.SessionOp{Kind: wire.SessionOpen, TTLMillis: shortTTLMillisMax}
	sim.proposeAndAbandon(i, epaxos.Request{Session: session, Payload: wire.AppendSessionOp(nil, &open)}, nil)
	for bug := range bugs {
		put := c.put(c.sharedKey())
		request := epaxos.Request{Payload: wire.AppendCall(nil, buggyCommand, wire.AppendOp([]byte{byte(bug)}, &put))}
		footprint, _ := applicationMachine{}.Footprint(request.Payload)
		sim.proposeAndAbandon(i, request, footprint)
		request.Session, request.Number = session, uint64(bug+1)
		for range 2 {
			j := c.rand.IntN(len(sim.hosts))
			sim.schedule(randomDuration(c.rand, 0, 4*sim.setup.delayMax), func() {
				if sim.acceptsRequests(j) {
					sim.proposeAndAbandon(j, request, state.SessionFootprint(&request, footprint))
					sim.turn(j)
				}
			})
		}
	}
}

// proposeAndAbandon proposes a request whose answer does not matter, even if the replica refuses it.
func (sim *simulator) proposeAndAbandon(i int, request epaxos.Request, footprint epaxos.Footprint) {
	sim.seq++
	id := epaxos.ProposalID(sim.seq)
	sim.hosts[i].abandoned[id] = true
	_ = sim.hosts[i].node.Propose(sim.localTime(i), newRequest(id, request, footprint))
}
