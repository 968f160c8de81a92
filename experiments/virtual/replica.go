package virtual

import (
	"fmt"
	"math"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/experiments/paxos"
)

// protocolReplica is one replica of a protocol: its core, and the code that executes its decisions.
type protocolReplica interface {
	propose(now time.Duration, id epaxos.ProposalID, request epaxos.Request, f epaxos.Footprint) error
	step(now time.Duration, from int, message any)
	tick(now time.Duration)
	suspect(now time.Duration, column int, suspected bool)
	// save returns what the turn saves and sends. The result is valid until the next call.
	save(now time.Duration) (turnOutput, error)
	// execute applies the decisions of the last save. The caller must send its messages first.
	execute(now time.Duration) ([]answer, error)
	// busy reports whether another turn has work even without an input.
	busy() bool
	isLeader() bool
}

// turnOutput is what a replica saves and sends in one turn.
type turnOutput struct {
	mustSync   bool
	savedBytes int // size of the saved records
	messages   []envelope
}

// envelope is a message with its receiver.
type envelope struct {
	to         int
	message    any
	bytes      int
	beforeSync bool // whether it leaves before the sync (rule S9)
	background bool // whether it is also sent when there is no work
}

// answer reports that a proposal was chosen or, later, executed.
type answer struct {
	proposal           epaxos.ProposalID
	executed           bool
	fast               bool
	unexecutedDepCount int // interfering instances that were not executed when it was chosen; -1 for other protocols
}

// unlimitedCache is the size of a cache that holds the only copy of the applied state.
const unlimitedCache = math.MaxInt

// emptyDisk has no keys. A run starts without any state, and all data is kept in memory.
type emptyDisk struct{ state.Reader }

func (emptyDisk) Get([]byte) ([]byte, bool, error) { return nil, false, nil }

func newState() *state.State {
	s := state.New(emptyDisk{})
	s.LimitCache(unlimitedCache)
	return s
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
	core.Restored(0)
	return &paxosReplica{
		core: core, state: newState(), members: config.Membership,
	}, nil
}

// propose passes a request to the core without its footprint, which a log does not need. Thus, the footprint doesn't
// count as sent or saved.
func (p *paxosReplica) propose(now time.Duration, id epaxos.ProposalID, r epaxos.Request, _ epaxos.Footprint) error {
	return p.core.Propose(now, id, r, nil)
}

func (p *paxosReplica) step(now time.Duration, from int, message any) {
	p.core.Step(now, paxos.Envelope{From: p.members.Voters[from], Message: message.(paxos.Message)})
}

func (p *paxosReplica) tick(now time.Duration) { p.core.Tick(now) }

func (p *paxosReplica) suspect(now time.Duration, column int, suspected bool) {
	p.core.Suspect(now, p.members.Voters[column], suspected)
}

func (p *paxosReplica) busy() bool { return p.core.HasReady() }

func (p *paxosReplica) isLeader() bool { return p.core.IsLeader() }

func (p *paxosReplica) save(time.Duration) (turnOutput, error) {
	p.pending = p.core.Ready()
	out := &p.out
	out.messages = out.messages[:0]
	out.mustSync, out.savedBytes = p.pending.MustSync, 0
	for _, r := range p.pending.Records {
		out.savedBytes += paxos.EncodedSize(r)
	}
	for _, m := range p.pending.Messages {
		to, _ := p.members.Column(m.To)
		_, heartbeat := m.Message.(paxos.Heartbeat)
		out.messages = append(out.messages, envelope{
			to: to, message: m.Message, bytes: paxos.EncodedSize(m.Message), background: heartbeat,
		})
	}
	return *out, nil
}

func (p *paxosReplica) execute(time.Duration) ([]answer, error) {
	var answers []answer
	for _, c := range p.pending.Chosen {
		for _, id := range c.Proposals {
			answers = append(answers, answer{proposal: id, fast: c.Fast, unexecutedDepCount: -1})
		}
	}
	for _, x := range p.pending.Execute {
		for _, r := range x.Value.Command.Requests {
			footprint, err := kv.Machine{}.Footprint(r.Payload)
			if err != nil {
				return nil, fmt.Errorf("execute slot %d: %w", x.Slot, err)
			}
			if _, err := p.state.Run(kv.Machine{}, footprint, r.Payload); err != nil {
				return nil, fmt.Errorf("execute slot %d: %w", x.Slot, err)
			}
		}
		for _, id := range x.Proposals {
			answers = append(answers, answer{proposal: id, executed: true})
		}
	}
	p.pending = paxos.Ready{}
	if p.state.PendingBytes() > 1<<20 { // discard the pending writes; the unlimited cache keeps their values
		p.state.TakeWrites()
		p.state.MarkSaved()
	}
	return answers, nil
}
