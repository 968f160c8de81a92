package sim

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// The calls of the command in bank.go, and a model of its accounts. A call interferes with all requests for them, so
// the order in which any replica first executes these is a serial order. The orderChecker checks it against real time.

// callModel knows the balances after the requests that any replica has executed, and what has decided each call.
type callModel struct {
	balances         balances
	after            map[epaxos.InstanceID]balances // for the commands with a call
	decisions        map[string]*wire.Effects       // by payload
	abandoned        map[string]bool                // by payload: calls that must never be decided
	positionByResult map[string]requestPosition
}

func newCallModel() callModel {
	return callModel{
		after: map[epaxos.InstanceID]balances{}, decisions: map[string]*wire.Effects{}, abandoned: map[string]bool{},
		positionByResult: map[string]requestPosition{},
	}
}

// maybeCall sometimes sends a call, either alone, or as copies with a session to two replicas.
func (c *client) maybeCall(i int) {
	sim := c.sim
	if !sim.setup.withCommands || c.rand.IntN(8) > 0 {
		return
	}
	sim.seq++
	request := epaxos.Request{Payload: callPayload(sim.seq)}
	if c.rand.IntN(2) == 0 {
		c.call(i, request)
		return
	}
	request.Session = epaxos.NewSessionID(0, [12]byte(binary.BigEndian.AppendUint64([]byte("bank"), uint64(sim.seq))))
	open := wire.SessionOp{Kind: wire.SessionOpen, TTLMillis: shortTTLMillisMax}
	sim.proposeAndAbandon(i, epaxos.Request{Session: request.Session, Payload: wire.AppendSessionOp(nil, &open)}, nil)
	request.Number = 1
	for range 2 {
		j := c.rand.IntN(len(sim.hosts))
		sim.schedule(randomDuration(c.rand, 0, 6*sim.setup.delayMax), func() {
			if sim.acceptsRequests(j) {
				c.call(j, request)
				sim.turn(j)
			}
		})
	}
}

// call proposes a call. Other writers of its accounts continue until it has ended, so it must not starve.
func (c *client) call(i int, request epaxos.Request) {
	sim := c.sim
	h := c.sim.hosts[i]
	footprint := bankFootprint
	if request.Number != 0 {
		footprint = state.SessionFootprint(&request, bankFootprint[:1:1])
	}
	sim.seq++
	id, boot := epaxos.ProposalID(sim.seq), h.bootCount
	if h.node.Propose(sim.localTime(i), newRequest(id, request, footprint)) != nil {
		return
	}
	h.tenantRequests[id] = func(a *replica.Answer) { sim.checker.checkCallAnswer(i, &request, a) }
	isOpen := func() bool { return h.bootCount == boot && h.tenantRequests[id] != nil }
	if c.rand.IntN(10) == 0 {
		sim.schedule(randomDuration(c.rand, 0, time.Second), func() {
			if isOpen() && sim.isRunnable(i) && h.node.Cancel(id) {
				delete(h.tenantRequests, id)
				sim.checker.checkCallAnswer(i, &request, &replica.Answer{Aborted: true})
			}
		})
	}
	if sim.faultsActive && c.rand.IntN(2) == 0 {
		return
	}
	for j := range sim.hosts {
		c.competeWithCall(j, isOpen, 0)
	}
}

// competeWithCall moves money at a host, with one transaction after another. They have no session, and so are never
// forwarded. It continues while a call is open, but only a few times as long as there are faults.
func (c *client) competeWithCall(i int, isOpen func() bool, count int) {
	sim, h := c.sim, c.sim.hosts[i]
	if !isOpen() || sim.faultsActive && count >= 3 || !sim.acceptsRequests(i) || h.tenantRequests[h.competitor] != nil {
		return
	}
	sim.seq++
	id := epaxos.ProposalID(sim.seq)
	payload, footprint := c.transfer()
	if h.node.Propose(sim.localTime(i), newRequest(id, epaxos.Request{Payload: payload}, footprint)) != nil {
		return
	}
	h.competitor = id
	h.tenantRequests[id] = func(*replica.Answer) {
		sim.schedule(randomDuration(c.rand, 0, 40*time.Millisecond), func() { c.competeWithCall(i, isOpen, count+1) })
	}
	sim.turn(i)
}

// transfer returns a transaction that moves money.
func (c *client) transfer() (payload []byte, footprint epaxos.Footprint) {
	from, amount := c.rand.IntN(len(balances{})), int64(c.sim.seq)
	payload = wire.AppendOp(nil, &wire.Op{Kind: wire.OpTxn, Then: []wire.Op{
		{Kind: wire.OpIncrement, Key: []byte(accountKey(from)), Delta: -amount},
		{Kind: wire.OpIncrement, Key: []byte(accountKey((from + 1) % len(balances{}))), Delta: amount},
	}})
	footprint, _ = kv.Machine{}.Footprint(payload)
	return payload, footprint
}

// proposeAndAbandon proposes a request whose answer does not matter, even if the replica refuses it.
func (sim *simulator) proposeAndAbandon(i int, request epaxos.Request, footprint epaxos.Footprint) {
	sim.seq++
	id := epaxos.ProposalID(sim.seq)
	sim.hosts[i].abandoned[id] = true
	_ = sim.hosts[i].node.Propose(sim.localTime(i), newRequest(id, request, footprint))
}

// onTransaction updates the model for a request that is no call, when any replica first executes it.
func (m *callModel) onTransaction(payload []byte) {
	op, _ := wire.DecodeOp(payload) // an operation on a session has no steps
	for _, step := range op.Then {
		if account, found := bytes.CutPrefix(step.Key, []byte(bankPrefix)); found {
			m.balances[account[0]-'0'] += step.Delta
		}
	}
}

// onAttempt checks and applies an attempt when any replica first executes it. It may only decide its call if its
// function has seen the balances of the model.
func (c *checker) onAttempt(at requestPosition, request *epaxos.Request, status state.Status) {
	m, call := &c.calls, string(request.Payload)
	e, err := wire.DecodeEffects(request.Effects)
	switch {
	case status == state.Deferred:
		if len(e.Steps) > 0 {
			c.sim.report.StaleAttempts++
		}
		return
	case status != state.Executed && status != state.Failed || m.decisions[call] != nil:
		return
	case err != nil && c.epoch(at.id.Epoch).wireMembers.Format < wire.FormatOfEffects:
		e.Ending = wire.EndFailed // the command is not enabled
	case m.abandoned[call]:
		c.sim.failf("once", "%v decides a call that was cancelled or aborted", at.id)
	case e.Ending != wire.EndReturned && e.Ending != wire.EndFailed:
		c.sim.failf("once", "%v decides a call whose function has not run to its end: %d, %v", at.id, e.Ending, err)
	case len(e.Steps) > 0 && !strings.Contains(string(e.Result)+e.Text, fmt.Sprint(m.balances)):
		c.sim.failf("linearizability", "%v decides a call at %v, but its %s%s", at.id, m.balances, e.Result, e.Text)
	}
	m.decisions[call] = &e
	c.sim.report.DecidedCalls++
	if e.Ending != wire.EndReturned {
		return
	}
	m.positionByResult[string(e.Result)] = at
	for _, step := range e.Steps {
		if step.Kind == wire.StepPut {
			m.balances[step.Key[len(bankPrefix)]-'0'], _ = strconv.ParseInt(string(step.Value), 10, 64)
		}
	}
}

// checkBalances compares the accounts of a replica with the model, after it has executed a command.
func (o *checkedOrder) checkBalances(id epaxos.InstanceID) {
	want, hasCall := o.sim.checker.calls.after[id]
	if !hasCall {
		return
	}
	var got balances
	for i := range got {
		if saved, found, _ := o.state.Get(epaxos.SpaceState, accountKey(i)); found { // a memory store does not fail
			got[i], _ = strconv.ParseInt(valueOf(saved), 10, 64)
		}
	}
	if got != want {
		o.sim.failf("order", "r%d has the balances %v after %v, instead of %v", replicaOf(o.host), got, id, want)
	}
}

// checkCallAnswer checks that a client hears what has decided its call.
func (c *checker) checkCallAnswer(host int, request *epaxos.Request, a *replica.Answer) {
	decision, valid := c.calls.decisions[string(request.Payload)], false
	switch {
	case a.Unknown:
		return
	case a.Aborted: // which only concerns this copy
		c.calls.abandoned[string(request.Payload)] = request.Number == 0
		valid = decision == nil || request.Number != 0
	case a.Status == state.Executed:
		valid = decision != nil && decision.Ending == wire.EndReturned && bytes.Equal(a.Result, decision.Result)
	case a.Status == state.Failed:
		valid = decision != nil && decision.Ending == wire.EndFailed && string(a.Failure.Refusal) == decision.Refusal
	default:
		valid = a.Status == state.SessionGone
	}
	if !valid {
		c.sim.failf("once", "r%d answers a call with status %d and %q, but it is decided by %+v", replicaOf(host), a.Status,
			a.Result, decision)
	}
}
