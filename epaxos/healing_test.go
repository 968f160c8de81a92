package epaxos_test

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
)

// heal ends all faults except for the crashes of some replicas. The other replicas are running, have been told which
// ones crashed, and do not lose messages any more. Every known instance must then be committed and executed within 20
// seconds, and all replicas must agree. (None of the scripts needs two seconds.)
func (p *player) heal(dead ...epaxos.ReplicaID) {
	p.quietly(func() {
		for _, id := range p.members.Voters {
			switch gone := slices.Contains(dead, id); {
			case gone && p.alive(id):
				p.kill(id)
			case !gone && !p.alive(id):
				p.start(id)
			}
		}
		for _, at := range p.live() {
			for _, whom := range p.members.Voters {
				p.suspect(at, whom, slices.Contains(dead, whom))
			}
		}
		p.settleAll()
	})
	p.checkVisibility()
	p.checkOrder()
	for _, id := range p.live() {
		p.checkMalformed(id)
	}
	p.healed = true
	p.outcome()
}

func (p *player) live() []epaxos.ReplicaID {
	return slices.DeleteFunc(slices.Clone(p.members.Voters), func(id epaxos.ReplicaID) bool { return !p.alive(id) })
}

// settleAll advances the time until the cluster is idle.
func (p *player) settleAll() {
	const patience = 20 * time.Second
	for began := p.now; ; p.now += tickInterval {
		for range 100_000 {
			if len(p.wire) == 0 {
				break
			}
			e := p.wire[0]
			p.wire = p.wire[1:]
			p.step(e)
		}
		why := p.unsettled()
		if why == "" {
			return
		}
		if len(p.wire) > 0 || p.now > began+patience {
			p.violated("progress", "%v after all faults: %s", p.now-began, why)
		}
		for _, id := range p.live() {
			p.tick(id)
		}
	}
}

// unsettled returns what is still in progress, or an empty string if the cluster is idle.
func (p *player) unsettled() string {
	live := p.live()
	for _, id := range live {
		a := p.at(id)
		if !a.Quiet() || a.Stats().InFlightBytes > 0 || a.graph.Pending() > 0 || !a.HighestSlots().Equal(p.at(live[0]).HighestSlots()) {
			return p.status(id)
		}
	}
	return ""
}

// status returns the progress of a replica.
func (p *player) status(id epaxos.ReplicaID) string {
	a := p.at(id)
	if a.Replica == nil {
		return fmt.Sprintf("r%d is down", id)
	}
	stats := a.Stats()
	line := fmt.Sprintf("r%d heard of %s, decided %s, executed %s", id, p.members.FormatDeps(a.HighestSlots()),
		p.members.FormatDeps(a.Decided()), p.members.FormatDeps(a.graph.Executed()))
	if stats.InFlight > 0 || stats.Queued > 0 {
		line += fmt.Sprintf("; leads %d, queues %d", stats.InFlight, stats.Queued)
	}
	if n := a.graph.Pending(); n > 0 {
		line += fmt.Sprintf("; %d wait, blocked by %v", n, a.graph.Blockers())
	}
	return line
}

// outcome prints all decisions and the execution order.
func (p *player) outcome() {
	for _, id := range p.ids() {
		p.note("%v is decided: %s", id, p.format(p.decided[id]))
	}
	live := p.live()
	for len(live) > 0 {
		var same []string
		var rest []epaxos.ReplicaID
		order := fmt.Sprint(p.at(live[0]).order)
		for _, id := range live {
			if fmt.Sprint(p.at(id).order) == order {
				same = append(same, fmt.Sprintf("r%d", id))
			} else {
				rest = append(rest, id)
			}
		}
		if len(same) == len(p.live()) {
			same = []string{"all"}
		}
		if order = strings.Trim(order, "[]"); order == "" {
			order = "nothing"
		}
		p.note("%s executed %s", strings.Join(same, ","), order)
		live = rest
	}
}

// ids returns all committed instances in order.
func (p *player) ids() []epaxos.InstanceID {
	var ids []epaxos.InstanceID
	for id := range p.decided {
		ids = append(ids, id)
	}
	slices.SortFunc(ids, epaxos.InstanceID.Compare)
	return ids
}

// checkVisibility checks that of any two committed instances that interfere, one depends on the other.
func (p *player) checkVisibility() {
	ids := p.ids()
	for i, a := range ids {
		for _, b := range ids[i+1:] {
			ca, _ := p.members.Column(a.Replica)
			cb, _ := p.members.Column(b.Replica)
			if p.interfere(a, b) && !p.decided[a].Deps.Covers(cb, b.Slot) && !p.decided[b].Deps.Covers(ca, a.Slot) {
				p.violated("visibility", "%v and %v interfere and neither depends on the other", a, b)
			}
		}
	}
}

// checkOrder checks that all replicas have executed any two interfering instances in the same order, including before
// restarts.
func (p *player) checkOrder() {
	orders := slices.Clone(p.orders)
	for _, a := range p.actors {
		orders = append(orders, a.order)
	}
	before := map[[2]epaxos.InstanceID]bool{}
	for _, order := range orders {
		for i, a := range order {
			for _, b := range order[i+1:] {
				if !p.interfere(a, b) {
					continue
				}
				if a == b || before[[2]epaxos.InstanceID{b, a}] {
					p.violated("order", "%v is executed before %v at one replica and after it at another", a, b)
				}
				before[[2]epaxos.InstanceID{a, b}] = true
			}
		}
	}
}

// checkMalformed checks that correct replicas never reject each other's messages.
func (p *player) checkMalformed(id epaxos.ReplicaID) {
	if n := p.at(id).Stats().Malformed; n > 0 {
		p.violated("integrity", "r%d called %d messages of correct replicas malformed", id, n)
	}
}

// checkSize checks that admission limits the size of components. The maximum is the number of replicas times the
// limit, or times the limit per key if all commands use only that key. If a replica was restarted, the check has to
// be skipped, because the replica no longer knows what was in flight.
func (p *player) checkSize(component []graph.Vertex) {
	most := p.limits.InFlight
	first := component[0].Command.Footprint[0]
	onePoint := func(v graph.Vertex) bool {
		f := v.Command.Footprint
		return len(f) == 1 && f[0].Key == first.Key && !f[0].Range && f[0].Mode != epaxos.Everything
	}
	if !slices.ContainsFunc(component, func(v graph.Vertex) bool { return !onePoint(v) }) {
		most = min(most, p.limits.InFlightPerKey)
	}
	if !p.restarted && len(component) > p.members.N()*most {
		p.violated("boundedness", "a component of %d instances, although windows are %d", len(component), most)
	}
}
