package measure

import (
	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/experiments/paxos"
	"github.com/epaxos/epaxos/replica"
)

// Probe reports what clients cannot see of a node that runs EPaxos*. It does not change the behavior of the node, whose
// goroutine calls the functions.
type Probe struct {
	OnCommit    func([]epaxos.ProposalID, Commit) // a command of this replica is committed and, if necessary, saved
	OnComponent func(size int)                    // a component begins to execute

	members epaxos.Membership
	index   *deps.Index
	led     map[epaxos.InstanceID]epaxos.Led // own commands that are committed, but not passed to the graph yet
}

// Attach sets NewCore and WrapCore of a node. Of core, the caller must set Rand, Limits and Timing.
func (p *Probe) Attach(node *replica.Config, core epaxos.Config) {
	node.NewCore = func(m epaxos.Membership) (*epaxos.Replica, error) {
		p.members, p.index, p.led = m, deps.New(m.N()), map[epaxos.InstanceID]epaxos.Led{}
		core.ID, core.Membership, core.Index = node.ID, m, p.index
		return epaxos.New(core)
	}
	node.WrapCore = func(r *epaxos.Replica, g *graph.Graph, _ *state.State) (replica.Core, replica.Order, error) {
		return &probedCore{Core: r, probe: p}, &probedGraph{Graph: g, probe: p}, nil
	}
}

// probedCore notes which commands this replica has led.
type probedCore struct {
	replica.Core
	probe *Probe
}

func (c *probedCore) Ready() epaxos.Ready {
	ready := c.Core.Ready()
	for _, l := range ready.Led {
		c.probe.led[l.ID] = l
	}
	return ready
}

// probedGraph reports commits and components.
type probedGraph struct {
	*graph.Graph
	probe *Probe
}

func (g *probedGraph) Commit(id epaxos.InstanceID, command *epaxos.Command, deps epaxos.Dependencies) {
	g.Graph.Commit(id, command, deps)
	if led, ok := g.probe.led[id]; ok {
		delete(g.probe.led, id)
		g.probe.OnCommit(led.Proposals, Commit{Fast: led.Fast, UnexecutedDepCount: g.unexecutedDeps(id, command, deps)})
	}
}

// unexecutedDeps returns the number of dependencies of a decision that have not been executed here.
func (g *probedGraph) unexecutedDeps(id epaxos.InstanceID, command *epaxos.Command, deps epaxos.Dependencies) int {
	count := 0
	for _, p := range g.probe.index.Above(command.Footprint, g.Executed()) {
		other := g.probe.members.ID(p.Column, p.Slot)
		if deps.Covers(p.Column, p.Slot) && other != id && !g.IsExecuted(other) {
			count++
		}
	}
	return count
}

func (g *probedGraph) Pop() *graph.Vertex {
	first := len(g.RestOfComponent()) == 0
	v := g.Graph.Pop()
	if first && v != nil {
		g.probe.OnComponent(1 + len(g.RestOfComponent()))
	}
	return v
}

// IsBackground reports whether an idle node sends this message too. Such messages do not count as a cost of commands.
func IsBackground(m epaxos.Message) bool {
	switch m.(type) {
	case epaxos.Gossip, epaxos.Probe:
		return true
	default:
		return paxos.IsHeartbeat(m)
	}
}
