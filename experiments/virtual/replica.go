package virtual

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/paxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// protocol is a protocol core together with the code that is used to execute its decisions.
type protocol interface {
	propose(now time.Duration, id epaxos.ProposalID, request epaxos.Request, f epaxos.Footprint) error
	step(now time.Duration, from int, message any)
	tick(now time.Duration)
	suspect(now time.Duration, column int, suspected bool)
	// ready returns what has to be saved and sent. The result is valid until the next call.
	ready() turnOutput
	// execute applies the decisions of the last ready. It should be called after saving and sending.
	execute(now time.Duration) ([]answer, error)
	// busy reports whether ready would return any work.
	busy() bool
	isLeader() bool
}

// turnOutput is the output of a replica.
type turnOutput struct {
	sync     bool
	bytes    int // of the saved records
	messages []envelope
}

// envelope is a message with its receiver.
type envelope struct {
	to         int
	message    any
	bytes      int
	early      bool // leaves before the sync (rule S9)
	background bool // also sent when there is no work
}

// answer reports that a proposal was chosen or, later, executed.
type answer struct {
	proposal epaxos.ProposalID
	executed bool
	fast     bool
	deps     int // interfering instances that were not executed when it was chosen; -1 for other protocols
}

// emptyDisk is an empty disk. A run starts without any state, and all data is kept in memory.
type emptyDisk struct{ state.Reader }

func (emptyDisk) Get([]byte) ([]byte, bool, error) { return nil, false, nil }

func newState() *state.State {
	s := state.New(emptyDisk{})
	s.LimitCache(1 << 40) // evicted entries would be lost
	return s
}

// settled marks all changes as saved, to avoid that they are kept twice by the State.
func settled(s *state.State) {
	if s.PendingBytes() > 1<<20 {
		s.TakeWrites()
		s.MarkSaved()
	}
}

// egalitarian runs EPaxos* with the production code.
type egalitarian struct {
	core    *epaxos.Replica
	graph   *graph.Graph
	index   *deps.Index
	state   *state.State
	members epaxos.Membership
	led     map[epaxos.InstanceID]epaxos.Led
	now     time.Duration
	pending epaxos.Ready
	last    epaxos.Message // the message whose size we know
	size    int
	out     turnOutput
	scratch []byte
	saved   time.Duration
	sizes   func(component int)
}

// writeBack is how long executed marks can wait to be saved, as in a server.
const writeBack = 100 * time.Millisecond

func newEgalitarian(id epaxos.ReplicaID, m epaxos.Membership, t measure.Tuning, r *rand.Rand) (*egalitarian, error) {
	index := deps.New(m.N())
	limits, timing := epaxos.DefaultLimits(), epaxos.DefaultTiming()
	if t.Window > 0 {
		limits.InFlightPerKey = t.Window
	}
	if t.Gather > 0 {
		limits.Gather = t.Gather
	}
	if t.FastPathWait > 0 {
		timing.FastPathWait = t.FastPathWait
	}
	if t.NoHomes {
		limits.Homes = 0
	}
	core, err := epaxos.New(epaxos.Config{
		ID: id, Membership: m, Index: index, Rand: r,
		Limits: limits, Timing: timing,
	})
	if err != nil {
		return nil, err
	}
	return &egalitarian{
		core: core, graph: graph.New(m), index: index, state: newState(), members: m,
		led: map[epaxos.InstanceID]epaxos.Led{}, sizes: func(int) {},
	}, nil
}

func (e *egalitarian) propose(now time.Duration, id epaxos.ProposalID, r epaxos.Request, f epaxos.Footprint) error {
	return e.core.Propose(now, id, r, f)
}

func (e *egalitarian) step(now time.Duration, from int, message any) {
	e.core.Step(now, epaxos.Envelope{From: e.members.Voters[from], Message: message.(epaxos.Message)})
}

func (e *egalitarian) tick(now time.Duration) {
	e.now = now
	if blocked := e.graph.Blockers(); len(blocked) > 0 {
		e.core.ReportBlockers(now, blocked)
	}
	e.core.Tick(now)
}

func (e *egalitarian) suspect(now time.Duration, column int, suspected bool) {
	e.core.Suspect(now, e.members.Voters[column], suspected)
}

func (e *egalitarian) busy() bool { return e.core.HasReady() }

func (e *egalitarian) isLeader() bool { return false }

func (e *egalitarian) ready() turnOutput {
	e.pending = e.core.Ready()
	out := &e.out
	out.messages = out.messages[:0]
	out.sync, out.bytes = e.pending.MustSync, 0
	for i := range e.pending.Records {
		e.scratch = wire.AppendRecord(e.scratch[:0], &e.pending.Records[i])
		out.bytes += len(e.scratch)
	}
	for i := range e.pending.Messages {
		m := &e.pending.Messages[i]
		to, _ := e.members.Column(m.To)
		_, gossip := m.Message.(epaxos.Gossip)
		_, probe := m.Message.(epaxos.Probe)
		asked, asks := m.Message.(epaxos.PreAccept)
		early := asks && asked.ID.Slot == e.pending.EarlySlot
		e.scratch = wire.AppendMessage(e.scratch[:0], m.Message)
		out.messages = append(out.messages, envelope{
			to: to, message: m.Message, bytes: len(e.scratch), early: early, background: gossip || probe,
		})
	}
	if e.pending.MustSync || e.now-e.saved >= writeBack {
		e.saved = e.now
		e.core.ExecutedDurably(e.graph.Executed()) // they are saved in the same group
	}
	return *out
}

func (e *egalitarian) execute(now time.Duration) ([]answer, error) {
	var answers []answer
	for _, l := range e.pending.Learned {
		e.graph.Learn(l.ID, l.Command)
	}
	for _, l := range e.pending.Led {
		e.led[l.ID] = l
	}
	for _, d := range e.pending.Committed {
		e.graph.Commit(d.ID, d.Command, d.Deps)
		if l, here := e.led[d.ID]; here {
			waits := e.waits(d)
			for _, p := range l.Proposals {
				answers = append(answers, answer{proposal: p, fast: l.Fast, deps: waits})
			}
		}
	}
	e.pending.Learned, e.pending.Committed, e.pending.Led = nil, nil, nil
	for component := e.graph.PopComponent(); component != nil; component = e.graph.PopComponent() {
		e.sizes(len(component))
		for _, v := range component {
			_, err := e.state.Apply(kv.Machine{}, v.Command)
			if err != nil {
				return nil, fmt.Errorf("execute %v: %w", v.ID, err)
			}
			for _, a := range e.core.TakeForwarded(v.ID, v.Command, func(int) bool { return false }) {
				answers = append(answers, answer{proposal: a.Proposal, executed: true, fast: a.Fast})
			}
			l, here := e.led[v.ID]
			if !here {
				continue
			}
			delete(e.led, v.ID)
			for _, p := range l.Proposals {
				answers = append(answers, answer{proposal: p, executed: true, fast: l.Fast})
			}
		}
	}
	settled(e.state)
	if executed := e.graph.TakeExecuted(); len(executed) > 0 {
		e.core.Executed(now, executed)
	}
	return answers, nil
}

// waits returns the number of dependencies of a decision that have not been executed here.
func (e *egalitarian) waits(d epaxos.Decision) int {
	waits := 0
	for _, p := range e.index.Above(d.Command.Footprint, e.graph.Executed()) {
		id := e.members.ID(p.Column, p.Slot)
		if d.Deps.Covers(p.Column, p.Slot) && id != d.ID && !e.graph.IsExecuted(id) {
			waits++
		}
	}
	return waits
}

// paxosReplica runs a core of experiments/paxos.
type paxosReplica struct {
	core    paxos.Core
	state   *state.State
	members epaxos.Membership
	pending paxos.Ready
	out     turnOutput
}

func newPaxosReplica(config paxos.Config) (*paxosReplica, error) {
	core, err := paxos.New(config)
	if err != nil {
		return nil, err
	}
	return &paxosReplica{
		core: core, state: newState(), members: config.Membership,
	}, nil
}

// propose omits the footprint, because it isn't needed for a log. Thus, it doesn't count as sent or saved.
func (l *paxosReplica) propose(now time.Duration, id epaxos.ProposalID, r epaxos.Request, _ epaxos.Footprint) error {
	return l.core.Propose(now, id, r, nil)
}

func (l *paxosReplica) step(now time.Duration, from int, message any) {
	l.core.Step(now, paxos.Envelope{From: l.members.Voters[from], Message: message.(paxos.Message)})
}

func (l *paxosReplica) tick(now time.Duration) { l.core.Tick(now) }

func (l *paxosReplica) suspect(now time.Duration, column int, suspected bool) {
	l.core.Suspect(now, l.members.Voters[column], suspected)
}

func (l *paxosReplica) busy() bool { return l.core.HasReady() }

func (l *paxosReplica) isLeader() bool { return l.core.IsLeader() }

func (l *paxosReplica) ready() turnOutput {
	l.pending = l.core.Ready()
	out := &l.out
	out.messages = out.messages[:0]
	out.sync, out.bytes = l.pending.MustSync, 0
	for _, r := range l.pending.Records {
		out.bytes += paxos.EncodedSize(r)
	}
	for _, m := range l.pending.Messages {
		to, _ := l.members.Column(m.To)
		_, heartbeat := m.Message.(paxos.Heartbeat)
		out.messages = append(out.messages, envelope{
			to: to, message: m.Message, bytes: paxos.EncodedSize(m.Message), background: heartbeat,
		})
	}
	return *out
}

func (l *paxosReplica) execute(time.Duration) ([]answer, error) {
	var answers []answer
	for _, c := range l.pending.Chosen {
		for _, p := range c.Proposals {
			answers = append(answers, answer{proposal: p, fast: c.Fast, deps: -1})
		}
	}
	for _, x := range l.pending.Execute {
		for _, r := range x.Value.Command.Requests {
			footprint, err := kv.Machine{}.Footprint(r.Payload)
			if err != nil {
				return nil, fmt.Errorf("execute slot %d: %w", x.Slot, err)
			}
			if _, err := l.state.Run(kv.Machine{}, footprint, r.Payload); err != nil {
				return nil, fmt.Errorf("execute slot %d: %w", x.Slot, err)
			}
		}
		for _, p := range x.Proposals {
			answers = append(answers, answer{proposal: p, executed: true})
		}
	}
	l.pending = paxos.Ready{}
	settled(l.state)
	return answers, nil
}
