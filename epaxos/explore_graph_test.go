package epaxos_test

import (
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
)

// localGraph contains all local states, inputs and steps that have been found.
type localGraph struct {
	config           *exploration
	members          epaxos.Membership
	inputs           []input
	localInputs      localInputs
	inputIDs         map[string]inputID
	localStates      []localState
	localIDs         map[[16]byte]localID
	steps            []step
	restrictedStates map[restrictionKey]localID
	stepIndex        map[uint64]int32 // local state and input -> index of steps; -1 if the input is impossible
	violation        string           // the first violation
	violatingInput   []inputID        // the input that caused the violation, if it happened in a local step
}

func newLocalGraph(x *exploration) *localGraph {
	c := &localGraph{
		config: x, members: x.membership(), inputIDs: map[string]inputID{},
		localStates: make([]localState, 1), localIDs: map[[16]byte]localID{}, stepIndex: map[uint64]int32{},
		restrictedStates: map[restrictionKey]localID{},
	}
	c.numberInputs()
	return c
}

func (c *localGraph) internInput(name string, in input) inputID {
	id, known := c.inputIDs[name]
	if !known {
		if len(c.inputs) == 1<<16-1 {
			panic("more inputs than an explorer can number")
		}
		id = inputID(len(c.inputs))
		c.inputs = append(c.inputs, in)
		c.inputIDs[name] = id
	}
	return id
}

// localInputs contains the numbers of all inputs except messages.
type localInputs struct {
	propose, voteTimeout []inputID   // inputs by command
	crashBeforeSave      []inputID   // inputs by command
	recover              [][]inputID // inputs by column and command
	crash                [][]inputID // inputs by column and number of records kept
}

// unsyncedMax limits the number of records that can be waiting for a sync when all commands are committed.
const unsyncedMax = 8

func (c *localGraph) numberInputs() {
	for command, leader := range c.config.leaders {
		id := c.config.instance(command)
		at, _ := c.members.Column(leader)
		name := fmt.Sprint(command)
		c.localInputs.propose = append(c.localInputs.propose, c.internInput("propose "+name, input{
			kind: inputPropose, column: at, id: id, commandIndex: command,
		}))
		c.localInputs.crashBeforeSave = append(c.localInputs.crashBeforeSave, c.internInput("crash before save "+name, input{
			kind: inputCrashBeforeSave, column: at, id: id, commandIndex: command,
		}))
		c.localInputs.voteTimeout = append(c.localInputs.voteTimeout, c.internInput("vote timeout "+name, input{
			kind: inputVoteTimeout, column: at, id: id,
		}))
	}
	for at := range c.members.Voters {
		var begin, crash []inputID
		for command := range c.config.leaders {
			name := fmt.Sprint("recover ", at, " ", command)
			begin = append(begin, c.internInput(name, input{
				kind: inputRecover, column: at, id: c.config.instance(command), commandIndex: command,
			}))
		}
		for kept := range unsyncedMax + 1 {
			crash = append(crash, c.internInput(fmt.Sprint("crash ", at, " ", kept), input{kind: inputCrash, column: at, keptRecordCount: kept}))
		}
		c.localInputs.recover, c.localInputs.crash = append(c.localInputs.recover, begin), append(c.localInputs.crash, crash)
	}
}

func (c *localGraph) internMessage(e epaxos.Envelope) inputID {
	at, _ := c.members.Column(e.To)
	in := input{kind: inputMessage, column: at, envelope: e, subjectCommand: len(c.config.leaders)}
	in.fromColumn, _ = c.members.Column(e.From)
	id := epaxos.InstanceOf(e.Message)
	name := e
	switch m := e.Message.(type) {
	case epaxos.PreAcceptReply:
		in.isReply = m.ID.Replica == e.To // a crash can give an open vote an effect again
	case epaxos.AcceptReply, epaxos.RecoverReply, epaxos.ValidateReply:
		in.isReply = true
	case epaxos.PreAccept, epaxos.Accept, epaxos.Recover, epaxos.Validate:
		in.isRequest = true
	case epaxos.Fetch:
		in.isRequest, id = true, m.IDs[0]
	case epaxos.Refusal:
		in.isRefusal = true
	case epaxos.Commit:
		in.isCommit = true
		if !c.config.unreduced {
			name.From = 0
		}
	}
	for command := range c.config.leaders {
		if c.config.instance(command) == id {
			in.subjectCommand = command
		}
	}
	in.id = id
	return c.internInput(c.members.FormatEnvelope(name), in)
}

func (c *localGraph) initialState(column int) localID {
	p := newReplayer(c.config, column)
	return c.internState(p, localState{
		column: column, possibleEvents: c.config.possibleEvents(c.config.recoveryBudget(), uint8(c.config.crashesMax)),
	})
}

// internState returns the number of the replayer's local state.
func (c *localGraph) internState(p *replayer, l localState) localID {
	durable := uint32(0)
	for command := range c.config.leaders {
		id := c.config.instance(command)
		if p.replica.IsCommitted(id) && (!l.mayCrash || p.disk.mergedRecords[id].Phase == epaxos.Committed) {
			durable |= 1 << command
		}
	}
	l.actions = nil
	for _, d := range p.actions {
		if c.config.unreduced || durable>>d.commandIndex&1 == 0 {
			l.actions = append(l.actions, d)
		}
	}
	digest := p.digest(l.possibleEvents, l.actions)
	if id, known := c.localIDs[digest]; known {
		return id
	}
	l.durableMask = durable
	for command := range c.config.leaders {
		id := c.config.instance(command)
		if p.replica.IsCommitted(id) {
			l.committedMask |= 1 << command
		}
		if at, _ := c.members.Column(id.Replica); at == l.column {
			if p.replica.NextSlot() > id.Slot {
				l.ledMask |= 1 << command
			}
			if p.replica.AwaitsVotes(id) {
				l.awaitingMask |= 1 << command
			}
			if p.replica.HasOpenVote(id) {
				l.openMask |= 1 << command
			}
		}
	}
	l.unsyncedCount = len(p.disk.unsynced)
	id := localID(len(c.localStates))
	c.localStates = append(c.localStates, l)
	c.localIDs[digest] = id
	return id
}

// inputsLeadingTo returns the inputs that lead to a local state.
func (c *localGraph) inputsLeadingTo(l localID) []inputID {
	var all []inputID
	for ; c.localStates[l].parent != 0; l = c.localStates[l].parent {
		all = append(all, c.localStates[l].lastInput)
	}
	slices.Reverse(all)
	return all
}

func (c *localGraph) replay(l localID) *replayer {
	p := newReplayer(c.config, c.localStates[l].column)
	for _, in := range c.inputsLeadingTo(l) {
		p.apply(&c.inputs[in])
	}
	return p
}

// step returns the effect of an input on a local state, or nil if it is impossible.
func (c *localGraph) step(l localID, in inputID) *step {
	key := uint64(l)<<16 | uint64(in)
	at, known := c.stepIndex[key]
	if !known {
		at = c.computeStep(l, in)
		c.stepIndex[key] = at
	}
	if at < 0 {
		return nil
	}
	return &c.steps[at]
}

func (c *localGraph) computeStep(l localID, in inputID) int32 {
	p := c.replay(l)
	if !p.apply(&c.inputs[in]) {
		return -1
	}
	if p.violation != "" && c.violation == "" {
		c.violation, c.violatingInput = p.violation, []inputID{in}
	}
	from := c.localStates[l]
	s := step{quorumUses: p.quorumUses}
	s.nextState = c.internState(p, localState{parent: l, lastInput: in, column: from.column, possibleEvents: from.possibleEvents})
	for _, e := range p.sent {
		s.sent = append(s.sent, c.internMessage(e))
	}
	slices.Sort(s.sent)
	s.sent = slices.Compact(s.sent)
	s.noEffect = s.nextState == l && len(s.sent) == 0
	c.steps = append(c.steps, s)
	return int32(len(c.steps) - 1)
}

// possibleEvents returns whether replicas may still crash or start a recovery, given the remaining budgets.
func (x *exploration) possibleEvents(recoveries, crashes uint8) possibleEvents {
	return possibleEvents{mayCrash: crashes > 0, mayRecover: recoveries > 0}
}

// restrictEvents returns the same local state, but with fewer events that are still possible.
func (c *localGraph) restrictEvents(l localID, f possibleEvents) localID {
	from := c.localStates[l]
	if from.possibleEvents == f {
		return l
	}
	key := restrictionKey{l, f}
	if id, known := c.restrictedStates[key]; known {
		return id
	}
	from.possibleEvents, from.committedMask, from.ledMask, from.awaitingMask, from.openMask = f, 0, 0, 0, 0
	id := c.internState(c.replay(l), from)
	c.restrictedStates[key] = id
	return id
}

type restrictionKey struct {
	state  localID
	events possibleEvents
}
