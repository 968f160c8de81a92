package live

import (
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/paxos"
	"github.com/epaxos/epaxos/replica"
)

// probe observes one replica. Except for isLeader, only the replica's goroutine may use it.
type probe struct {
	run      *run
	column   int
	adapter  *paxos.Adapter // nil for EPaxos*
	chosen   []paxos.Chosen // decisions of the adapter that may be unsaved
	isLeader atomic.Bool
}

// configAdapter makes a replica run the protocol of the point, and attaches the probe.
func (p *probe) configAdapter(limits epaxos.Limits, timing epaxos.Timing) func(*replica.Config) {
	return func(c *replica.Config) {
		if p.run.point.Protocol.Family == "epaxos" {
			p.attachEPaxos(c, epaxos.Config{Rand: newRand(), Limits: limits, Timing: timing})
		} else {
			p.attachPaxos(c)
		}
	}
}

func (p *probe) attachEPaxos(c *replica.Config, config epaxos.Config) {
	commits := &measure.Probe{
		OnCommit:    func(ids []epaxos.ProposalID, commit measure.Commit) { p.run.recordCommit(p.column, ids, commit) },
		OnComponent: func(size int) { p.run.countComponent(p.column, size) },
	}
	commits.Attach(c, config)
	wrap := c.WrapCore
	c.WrapCore = func(r *epaxos.Replica, g *graph.Graph, s *state.State) (replica.Core, replica.Order, error) {
		core, order, err := wrap(r, g, s)
		return &probedCore{Core: core, probe: p}, order, err
	}
}

func (p *probe) attachPaxos(c *replica.Config) {
	c.Compaction, c.IsolationTimeout = replica.NoCompaction, 0
	c.WrapCore = func(_ *epaxos.Replica, g *graph.Graph, _ *state.State) (replica.Core, replica.Order, error) {
		config := p.run.point.PaxosConfig()
		config.ID, config.Rand = c.ID, newRand()
		var err error
		p.adapter, err = paxos.NewAdapter(config, c.Members.Membership())
		return &probedCore{Core: p.adapter, probe: p}, &paxosOrder{Order: g, probe: p}, err
	}
}

func newRand() *rand.Rand {
	return rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))
}

// probedCore reports proposals and messages to the run.
type probedCore struct {
	replica.Core
	probe *probe
}

// Propose records the request that belongs to the proposal.
func (c *probedCore) Propose(
	now time.Duration, id epaxos.ProposalID, request epaxos.Request, f epaxos.Footprint,
) error {
	err := c.Core.Propose(now, id, request, f)
	if err == nil {
		c.probe.run.recordProposal(c.probe.column, id, request.Payload)
	}
	return err
}

// Ready records sent messages and decisions. If there is a slow replica in the point, this is where it is delayed.
func (c *probedCore) Ready() epaxos.Ready {
	p := c.probe
	if fault := &p.run.point.Fault; fault.SlowReplica == p.column+1 {
		time.Sleep(fault.SlowBy)
	}
	ready := c.Core.Ready()
	for _, e := range ready.Messages {
		if !measure.IsBackground(e.Message) {
			p.run.countMessage(p.column, int(e.To)-1)
		}
	}
	if p.adapter != nil {
		p.chosen = append(p.chosen, p.adapter.Chosen()...)
		p.isLeader.Store(p.adapter.IsLeader())
	}
	return ready
}

// paxosOrder reports the decisions of a paxos.Adapter when the node begins to execute, because they are saved by then.
type paxosOrder struct {
	replica.Order
	probe *probe
}

func (o *paxosOrder) Pop() *graph.Vertex {
	p := o.probe
	for _, c := range p.chosen {
		p.run.recordCommit(p.column, c.Proposals, measure.Commit{Fast: c.Fast, UnexecutedDepCount: -1})
	}
	p.chosen = p.chosen[:0]
	return o.Order.Pop()
}
