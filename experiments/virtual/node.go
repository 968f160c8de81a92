package virtual

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// epaxosReplica runs EPaxos* in the node that servers use, on a store in memory.
type epaxosReplica struct {
	id      epaxos.ReplicaID
	node    *replica.Node
	store   *logStore
	answers []answer // answers of the current turn
	scratch []byte
}

// logStore saves log groups and counts their bytes. It discards the applied state, which stays in the cache of
// the node, because a memstore.Store takes linear time for each new key. Workloads neither scan nor restart replicas.
type logStore struct {
	storage.Store
	savedBytes int
}

func (s *logStore) Save(batch storage.Batch) error {
	s.savedBytes += len(batch.Group)
	batch.Writes = nil
	return s.Store.Save(batch)
}

func replicaID(column int) epaxos.ReplicaID { return epaxos.ReplicaID(column + 1) }

func newEPaxosReplica(p *measure.Point, column int, random *rand.Rand, meter *measure.Meter) (*epaxosReplica, error) {
	e := &epaxosReplica{id: replicaID(column), store: &logStore{Store: memstore.New(memstore.Options{})}}
	members := wire.Members{
		Epoch: 1, F: p.Protocol.F, E: p.Protocol.E, Format: wire.Format, NextReplica: replicaID(p.ReplicaCount),
	}
	for i := range p.ReplicaCount {
		members.Voters = append(members.Voters, wire.Member{Replica: replicaID(i), Incarnation: 1})
	}
	defaults := serverDefaults()
	config := replica.Config{
		ID: e.id, Incarnation: 1, Members: members, Store: e.store, Machine: kv.Machine{},
		WriteBackDelay: defaults.Timing.WriteBack, CacheBytes: unlimitedCache,
	}
	core := epaxos.Config{Rand: random, Limits: defaults.Limits, Timing: defaults.Timing.Core}
	p.Tuning.Apply(&core.Limits, &core.Timing)
	probe := &measure.Probe{OnCommit: e.noteCommit, OnComponent: func(size int) { meter.CountComponent(column, size) }}
	probe.Attach(&config, core)
	var err error
	e.node, err = replica.New(config)
	return e, err
}

// installSession writes an open session directly to the state, so that opening it is not part of the measurement.
func (e *epaxosReplica) installSession(id epaxos.SessionID) {
	e.node.State().Put(epaxos.SpaceSession, id.Key(), wire.AppendSession(nil, &wire.Session{Floor: 1}))
}

func (e *epaxosReplica) propose(now time.Duration, id epaxos.ProposalID, r epaxos.Request, f epaxos.Footprint) error {
	return e.node.Propose(now, id, r, state.SessionFootprint(&r, f))
}

func (e *epaxosReplica) step(now time.Duration, from int, message any) {
	e.node.Deliver(now, replicaID(from), wire.FrameHeader{}, []epaxos.Message{message.(epaxos.Message)})
}

func (e *epaxosReplica) tick(now time.Duration) { e.node.Tick(now) }

func (e *epaxosReplica) suspect(now time.Duration, column int, suspected bool) {
	e.node.Suspect(now, replicaID(column), suspected)
}

func (e *epaxosReplica) busy() bool { return e.node.Busy() }

func (e *epaxosReplica) isLeader() bool { return false }

func (e *epaxosReplica) save(now time.Duration) (turnOutput, error) {
	var out turnOutput
	add := func(messages []epaxos.Envelope, early bool) {
		for _, m := range messages {
			e.scratch = wire.AppendMessage(e.scratch[:0], m.Message)
			out.messages = append(out.messages, envelope{
				to: int(m.To) - 1, message: m.Message, bytes: len(e.scratch),
				beforeSync: early, background: measure.IsBackground(m.Message),
			})
		}
	}
	add(e.node.BeforeSave(now), true)
	messages, err := e.node.Save(now)
	add(messages, false)
	out.mustSync, out.savedBytes = e.store.savedBytes > 0, e.store.savedBytes
	e.store.savedBytes = 0
	return out, err
}

func (e *epaxosReplica) noteCommit(proposals []epaxos.ProposalID, commit measure.Commit) {
	for _, id := range proposals {
		e.answers = append(e.answers, answer{proposal: id, fast: commit.Fast, unexecutedDepCount: commit.UnexecutedDepCount})
	}
}

func (e *epaxosReplica) execute(now time.Duration) ([]answer, error) {
	e.answers = e.answers[:0]
	executed, err := e.node.Execute(now) // calls noteCommit
	for i := range executed {
		a := &executed[i]
		if a.Status != state.Executed {
			return nil, fmt.Errorf("proposal %d: %w", a.Proposal, a.Status)
		}
		e.answers = append(e.answers, answer{proposal: a.Proposal, executed: true, fast: a.Led.Fast})
	}
	return e.answers, err
}
