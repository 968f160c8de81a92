package clients_test

import (
	"encoding/binary"
	"sync"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

// machine is a model of a cluster: a state machine that executes one request after the other. The replicas of a test
// can share it.
type machine struct {
	mu    sync.Mutex
	state *state.State
	slot  epaxos.Slot

	lineageID epaxos.LineageID
}

func newMachine() *machine { return newMachineInLineage(0) }

func newMachineInLineage(lineage epaxos.LineageID) *machine {
	m := &machine{state: state.New(memstore.New(memstore.Options{})), lineageID: lineage}
	m.state.SetLineage(lineage)
	return m
}

func (m *machine) Propose(request gateway.Request, done func(answer wire.ClientResponse)) {
	done(m.execute(&request))
}

// execute executes one copy of a request.
func (m *machine) execute(request *gateway.Request) wire.ClientResponse {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := epaxos.Request{Session: request.Session, Number: request.Number, Payload: request.Payload}
	var footprint epaxos.Footprint
	var err error
	if request.Kind == wire.RequestSession {
		if r.Session.IsZero() {
			var random [12]byte
			binary.BigEndian.PutUint64(random[:], uint64(m.slot+1))
			r.Session = epaxos.NewSessionID(m.lineageID, random)
		}
		footprint, err = m.state.SessionOpFootprint(&r)
	} else if footprint, err = (kv.Machine{}).Footprint(r.Payload); err == nil && !r.Session.IsZero() {
		footprint = state.SessionFootprint(&r, footprint)
	}
	if err != nil {
		return wire.ClientResponse{Code: wire.CodeInvalid, Outcome: wire.OutcomeNotApplied, Detail: err.Error()}
	}
	m.slot++
	results, err := m.state.Execute(state.NewMachine(kv.Machine{}), &graph.Vertex{
		ID:      epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: m.slot},
		Command: &epaxos.Command{Requests: []epaxos.Request{r}, Footprint: footprint},
	})
	if err != nil {
		return wire.ClientResponse{Detail: err.Error()}
	}
	answer := wire.ClientResponse{
		Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: results[0].Value,
		Token: wire.AppendReadToken(nil, &wire.ReadToken{LineageID: m.lineageID, Epoch: 1, Deps: epaxos.Dependencies{m.slot}}),
	}
	switch results[0].Status {
	case state.Executed:
	case state.SessionGone:
		answer.Code, answer.Outcome = wire.CodeSessionGone, wire.OutcomeUnknown
	case state.BelowFloor:
		answer.Code, answer.Outcome = wire.CodeBelowCheckpoint, wire.OutcomeUnknown
	case state.BeyondWindow:
		answer.Code, answer.Outcome = wire.CodeAboveWindow, wire.OutcomeUnknown
	case state.NeverApplied:
		answer.Code, answer.Outcome = wire.CodeSettled, wire.OutcomeNotApplied
	case state.RequestIDReused:
		answer.Code, answer.Outcome = wire.CodeRequestIDReused, wire.OutcomeNotApplied
	}
	return answer
}

// expireSession ends a session in the same way as the replicas.
func (m *machine) expireSession(id [16]byte) {
	op := wire.SessionOp{Kind: wire.SessionClose}
	m.execute(&gateway.Request{Kind: wire.RequestSession, Session: id, Payload: wire.AppendSessionOp(nil, &op)})
}
