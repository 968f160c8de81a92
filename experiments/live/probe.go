package live

import (
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/paxos"
	"github.com/epaxos/epaxos/replica"
)

// probe is used to observe one replica. Except for leads, only the replica's goroutine should use it.
type probe struct {
	run      *run
	column   int
	members  epaxos.Membership
	index    *deps.Index
	led      map[epaxos.InstanceID]epaxos.Led // committed, but not passed to the graph yet
	adapter  *paxos.Adapter                   // nil for EPaxos*
	chosen   []paxos.Chosen                   // decisions of the seat that may still have to be saved
	isLeader atomic.Bool
}

// adapt makes a replica run the protocol of the point, and attaches the probe.
func (p *probe) adapt(limits epaxos.Limits, timing epaxos.Timing) func(*replica.Config) {
	return func(c *replica.Config) {
		c.NewCore = func(m epaxos.Membership) (*epaxos.Replica, error) {
			p.members, p.index, p.led = m, deps.New(m.N()), map[epaxos.InstanceID]epaxos.Led{}
			return epaxos.New(epaxos.Config{
				ID: c.ID, Membership: m, Index: p.index, Rand: newRand(), Limits: limits, Timing: timing,
			})
		}
		c.WrapCore = func(core *epaxos.Replica, graph *graph.Graph, _ *state.State) (
			replica.Core, replica.Order, error,
		) {
			return &probedCore{Core: core, probe: p}, &probedGraph{Graph: graph, probe: p}, nil
		}
		if p.run.point.Protocol.Family == "epaxos" {
			return
		}
		c.Compaction = replica.NoCompaction
		c.WrapCore = func(_ *epaxos.Replica, graph *graph.Graph, _ *state.State) (
			replica.Core, replica.Order, error,
		) {
			config := p.run.point.PaxosConfig()
			config.ID, config.Rand = c.ID, newRand()
			seat, err := paxos.NewAdapter(config, p.members)
			p.adapter = seat
			return &probedCore{Core: seat, probe: p}, &probedGraph{Graph: graph, probe: p}, err
		}
	}
}

func newRand() *rand.Rand {
	return rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))
}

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
	if fault := &p.run.point.Fault; fault.Slow == p.column+1 {
		time.Sleep(fault.SlowBy)
	}
	ready := c.Core.Ready()
	for i := range ready.Messages {
		p.countMessage(&ready.Messages[i])
	}
	if p.adapter != nil {
		p.chosen = append(p.chosen, p.adapter.Chosen()...)
		p.isLeader.Store(p.adapter.IsLeader())
		return ready
	}
	for _, l := range ready.Led {
		p.led[l.ID] = l
	}
	return ready
}

// countMessage counts a message, unless it would also be sent if there were no work.
func (p *probe) countMessage(e *epaxos.Envelope) {
	_, probe := e.Message.(epaxos.Probe)
	if _, gossip := e.Message.(epaxos.Gossip); gossip || probe || paxos.IsHeartbeat(e.Message) {
		return
	}
	if to, votes := p.members.Column(e.To); votes {
		p.run.countMessage(p.column, to)
	}
}

type probedGraph struct {
	*graph.Graph
	probe *probe
}

// Commit is called when a decision is known and, if necessary, saved.
func (g *probedGraph) Commit(id epaxos.InstanceID, command *epaxos.Command, deps epaxos.Dependencies) {
	g.Graph.Commit(id, command, deps)
	p := g.probe
	if led, here := p.led[id]; here {
		delete(p.led, id)
		p.run.recordCommit(p.column, led.Proposals, measure.Commit{Fast: led.Fast, Deps: g.waits(id, command, deps)})
	}
}

// waits returns the number of dependencies of a decision that have not been executed here.
func (g *probedGraph) waits(id epaxos.InstanceID, command *epaxos.Command, deps epaxos.Dependencies) int {
	waits := 0
	for _, p := range g.probe.index.Above(command.Footprint, g.Executed()) {
		other := g.probe.members.ID(p.Column, p.Slot)
		if deps.Covers(p.Column, p.Slot) && other != id && !g.IsExecuted(other) {
			waits++
		}
	}
	return waits
}

// Pop records how many instances are executed together. For other protocols, it also records the decisions, which
// have already been saved if this is required.
func (g *probedGraph) Pop() *graph.Vertex {
	begins := len(g.RestOfComponent()) == 0
	v, p := g.Graph.Pop(), g.probe
	if p.adapter == nil && begins && v != nil {
		p.run.countComponent(p.column, 1+len(g.RestOfComponent()))
	}
	for _, c := range p.chosen {
		p.run.recordCommit(p.column, c.Proposals, measure.Commit{Fast: c.Fast, Deps: -1})
	}
	p.chosen = p.chosen[:0]
	return v
}
