package epaxos_test

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
)

// Since an input only changes a single replica, the explorer stores each distinct state of a replica (a *local*
// state) only once, as the inputs that lead to it. To try another input, a new replica is created, the inputs are
// repeated, and the new one is added. The number of local states is small, and there is no need to copy a replica.

// exploration is the configuration of one exploration.
type exploration struct {
	name       string
	shape      shape
	leaders    []epaxos.ReplicaID // of the commands, which all interfere; a replica proposes its commands in this order
	recoveries int                // the number of recoveries that may start
	apart      bool               // instead, one recovery for each command
	crashes    int                // the number of crashes with a restart
	once       bool               // without duplicate messages; otherwise messages can arrive any number of times
	plain      bool               // without reductions
	prefix     []string           // the initial steps; see recite
	mute       []epaxos.ReplicaID // these replicas crash after the initial steps
	states     int                // stop after this number of states
	live       bool               // check that everything is committed at the end
	forgets    bool               // instead, a leader can crash after an early PreAccept and before the save (rule S9)
	amnesia    bool               // planted bug: a crash loses the whole disk
}

// budget returns the number of recoveries. If each command can be recovered only once, it returns a set of commands.
func (x *exploration) budget() uint8 {
	if x.apart {
		return 1<<len(x.leaders) - 1
	}
	return uint8(x.recoveries)
}

func (x *exploration) recoverable(budget uint8, command int) bool {
	if x.apart {
		return budget>>command&1 != 0
	}
	return budget > 0
}

func (x *exploration) spend(budget uint8, command int) uint8 {
	if x.apart {
		return budget &^ (1 << command)
	}
	return budget - 1
}

func (x *exploration) instance(command int) epaxos.InstanceID {
	leader := x.leaders[command]
	slot := epaxos.Slot(1)
	for _, earlier := range x.leaders[:command] {
		if earlier == leader {
			slot++
		}
	}
	return epaxos.InstanceID{Epoch: 1, Replica: leader, Slot: slot}
}

// window returns the number of instances that a replica can have in flight, which is its number of commands. Since
// nothing is executed here, a command that became a no-op will stay in the queue. It must not be proposed again,
// because this would add another command.
func (x *exploration) window(leader epaxos.ReplicaID) int {
	count := 0
	for _, l := range x.leaders {
		if l == leader {
			count++
		}
	}
	return max(count, 1)
}

type inputKind uint8

const (
	inMessage inputKind = iota
	inPropose           // command
	inRecover           // start a recovery
	inHurry             // stop waiting for a fast quorum
	inCrash             // crash and restart, with this number of unsynced records
	inForget            // propose a command, send the PreAccept, crash before the save, and restart
)

// input is an event on one replica.
type input struct {
	kind     inputKind
	at       int // column
	id       epaxos.InstanceID
	command  int
	kept     int
	envelope epaxos.Envelope
	from     int // column of the sender of a message
	refusal  bool
	commit   bool
	reply    bool // a message that stays irrelevant once it is irrelevant
	request  bool // a message to which a replica that knows the decision responds with it
	subject  int  // the command that a message is about
}

type (
	inputID uint16
	localID uint32
)

// local is a state of one replica, including the actions that are required for the checks.
type local struct {
	parent localID
	by     inputID
	column int
	future
	committed uint32
	firm      uint32 // committed commands that the replica will never forget
	led       uint32 // proposed commands
	hasty     uint32 // own instances that wait for a fast quorum
	lazy      int    // number of records that a crash would lose
	deeds     []deed
}

// future specifies which events besides messages are still possible. If there are fewer events, fewer parts of the
// state matter.
type future struct {
	mortal   bool // it may crash, so its disk is part of the state
	restless bool // it may start a recovery
}

// deed is an action that proposals and decisions rely on. It has to be part of the state, because the replica itself
// might have forgotten it. If a replica will never forget a decision, it counts as having performed all actions for
// it, so its deeds can be dropped. Plain explorations keep them. To check Agreement, the decision itself is
// sufficient.
type deed struct {
	act     act
	command int
	ballot  epaxos.Ballot
	who     voters
	value   string // the value of a proposal
}

func (d deed) compare(other deed) int {
	return cmp.Or(cmp.Compare(d.act, other.act), cmp.Compare(d.command, other.command),
		d.ballot.Compare(other.ballot), cmp.Compare(d.who, other.who), cmp.Compare(d.value, other.value))
}

// proposedValue is used if the replica has sent an Accept. The other actions are those of the ledger.
const proposedValue act = 100

// claim is a message or decision that relies on the actions of several replicas.
type claim struct {
	decision bool
	waiting  int // the count of a Waiting, or 0
	command  int
	ballot   epaxos.Ballot
	noOp     bool
	deps     epaxos.Dependencies
	value    string // of both kinds
}

// step is the effect of an input on a local state.
type step struct {
	to     localID
	inert  bool // changes nothing and sends nothing
	sent   []inputID
	claims []claim
}

// replayer is a replica that is used to repeat a history.
type replayer struct {
	x       *exploration
	column  int
	replica *epaxos.Replica
	disk    *disk
	deeds   []deed
	sent    []epaxos.Envelope // caused by the last input
	claims  []claim
	records []epaxos.Record
	broken  string
}

// standstill is used as the time of all inputs.
const standstill = time.Second

func newReplayer(x *exploration, column int) *replayer {
	p := &replayer{x: x, column: column, disk: newDisk()}
	p.boot()
	return p
}

func (p *replayer) boot() {
	members := p.x.shape.membership()
	limits := epaxos.DefaultLimits()
	limits.InFlight = p.x.window(members.Voters[p.column])
	r, err := epaxos.New(epaxos.Config{
		ID: members.Voters[p.column], Membership: members, Index: deps.New(members.N()), Limits: limits,
		Rand: seeded(1), Timing: epaxos.DefaultTiming(),
	})
	if err != nil {
		panic(err)
	}
	for _, record := range p.disk.synced {
		if err := r.Restore(record); err != nil {
			p.breaks(violation("integrity", "a restart is refused: %v", err))
		}
	}
	r.Restored(standstill)
	if p.x.forgets {
		r.Season(p.replica != nil)
	}
	p.replica = r
}

func (p *replayer) breaks(why string) {
	if p.broken == "" {
		p.broken = why
	}
}

// take applies an input and processes the output. It returns false if the input is impossible.
func (p *replayer) take(in *input) (possible bool) {
	defer func() {
		if why := recover(); why != nil {
			p.breaks(violation("integrity", "panic: %v", why))
			possible = true
		}
	}()
	p.sent, p.claims, p.records = nil, nil, nil
	malformed := p.replica.Stats().Malformed
	switch in.kind {
	case inMessage:
		p.replica.Step(standstill, in.envelope)
	case inPropose:
		return p.propose(in.command) && p.ended(malformed)
	case inForget:
		return p.propose(in.command) && p.forget()
	case inRecover:
		if !p.replica.RecoverNow(in.id) {
			return false
		}
	case inHurry:
		if !p.replica.EndPatience(in.id) {
			return false
		}
	case inCrash:
		return p.crash(in.kept)
	}
	return p.ended(malformed)
}

// ended ends a turn in which no message may be called malformed.
func (p *replayer) ended(malformed uint64) bool {
	if p.replica.Stats().Malformed != malformed {
		p.breaks(violation("integrity", "r%d calls a message of a correct replica malformed", p.column+1))
	}
	p.turn()
	return true
}

func (p *replayer) propose(command int) bool {
	id := epaxos.ProposalID(command + 1)
	return p.replica.Propose(standstill, id, epaxos.Request{Number: uint64(id)}, write("x")) == nil
}

// forget sends what can be sent before the save, and crashes. It returns false if nothing was sent.
func (p *replayer) forget() bool {
	ready := p.replica.Ready()
	for _, e := range ready.Messages {
		if m, asks := e.Message.(epaxos.PreAccept); asks && m.ID.Slot == ready.EarlySlot {
			p.must(p.disk.forbidsEarly(e.Message))
			p.sent = append(p.sent, e)
		}
	}
	return len(p.sent) > 0 && p.crash(0)
}

func (p *replayer) crash(kept int) bool {
	if kept > len(p.disk.lazy) {
		return false
	}
	p.must(p.disk.crash(kept))
	if p.x.amnesia {
		p.disk = newDisk()
	}
	p.boot()
	p.turn()
	return true
}

func (p *replayer) must(why string) {
	if why != "" {
		p.breaks(why)
	}
}

func (p *replayer) turn() {
	ready := p.replica.Ready()
	p.records = slices.Clone(ready.Records)
	p.must(p.disk.save(ready.Records, ready.MustSync))
	for _, r := range ready.Records {
		p.note(r)
	}
	for _, l := range ready.Led {
		p.must(p.disk.forbidsAnswer(p.x.shape.membership(), l))
	}
	for _, e := range ready.Messages {
		if _, nominates := e.Message.(epaxos.TryRecover); nominates {
			continue
		}
		p.must(p.disk.forbids(e.Message))
		p.tell(e)
		if p.x.plain {
			p.sent = append(p.sent, e)
		} else if e, kept := p.distil(e); kept {
			p.sent = append(p.sent, e)
		}
	}
	slices.SortFunc(p.deeds, deed.compare)
	p.deeds = slices.Compact(p.deeds)
}

// distil simplifies a message for the explorer.
//
// If a Commit only refers to the command, the command is added. Otherwise, a receiver without the command would have
// to fetch it, just to receive the same Commit in the end. This also means that Fetch isn't needed. The ballot and
// the sender are removed, because they don't matter for a decision.
func (p *replayer) distil(e epaxos.Envelope) (epaxos.Envelope, bool) {
	switch m := e.Message.(type) {
	case epaxos.Fetch:
		return e, false
	case epaxos.Commit:
		if m.Value.Kind == epaxos.Known {
			m.Value = epaxos.Value{Kind: epaxos.Full, Command: p.disk.state[m.ID].Command}
		}
		e.Message = m
	}
	return e, true
}

func (p *replayer) did(d deed) { p.deeds = append(p.deeds, d) }

func (p *replayer) command(id epaxos.InstanceID) int {
	for c := range p.x.leaders {
		if p.x.instance(c) == id {
			return c
		}
	}
	return len(p.x.leaders) // a command that was proposed again
}

// note stores the votes in a record, like ledger.saved.
func (p *replayer) note(r epaxos.Record) {
	c, self := p.command(r.ID), voters(1)<<p.column
	if c == len(p.x.leaders) {
		return
	}
	p.did(deed{act: promised, command: c, ballot: r.Promised, who: self})
	switch {
	case r.Phase == epaxos.PreAccepted && r.Deps.Equal(r.Initial):
		p.did(deed{act: initial, command: c, who: self})
	case r.Phase == epaxos.Accepted:
		p.did(deed{act: accepted, command: c, ballot: r.Accepted, who: self})
	case r.Phase == epaxos.Committed:
		p.claims = append(p.claims, claim{
			decision: true, command: c, ballot: r.Accepted, noOp: r.NoOp, deps: r.Deps, value: valueOf(r.NoOp, r.Deps),
		})
	}
}

// tell stores what a message relies on, like ledger.sent.
func (p *replayer) tell(e epaxos.Envelope) {
	if p.command(epaxos.InstanceOf(e.Message)) == len(p.x.leaders) {
		return
	}
	switch m := e.Message.(type) {
	case epaxos.ValidateReply:
		to, _ := p.x.shape.membership().Column(e.To)
		both := voters(1)<<p.column | voters(1)<<to
		p.did(deed{act: validated, command: p.command(m.ID), ballot: m.Ballot, who: both})
	case epaxos.Waiting:
		p.claims = append(p.claims, claim{waiting: m.Count, command: p.command(m.ID)})
	case epaxos.Accept:
		noOp := m.Value.Kind == epaxos.NoOp
		c := claim{
			command: p.command(m.ID), ballot: m.Ballot, noOp: noOp, deps: m.Deps, value: valueOf(noOp, m.Deps),
		}
		p.once(c)
		p.claims = append(p.claims, c)
	}
}

// once checks rule A3. Since only the owner of a ballot can propose at it, we just need to look at the actions of one
// replica.
func (p *replayer) once(c claim) {
	for _, d := range p.deeds {
		if d.act == proposedValue && d.command == c.command && d.ballot == c.ballot && d.value != c.value {
			p.breaks(violation("agreement", "%v proposes %s at %v after %s",
				p.x.instance(c.command), c.value, c.ballot, d.value))
		}
	}
	p.did(deed{act: proposedValue, command: c.command, ballot: c.ballot, value: c.value})
}

// digest is equal for two replayers that will respond to all further inputs in the same way.
func (p *replayer) digest(f future, deeds []deed) [16]byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "%d %v ", p.column, f)
	for _, d := range deeds {
		fmt.Fprintf(&b, "%d.%d.%v.%d.%s,", d.act, d.command, d.ballot, d.who, d.value)
	}
	b.Write(p.replica.AppendDigest(nil, epaxos.Digesting{Plain: p.x.plain, Settled: !f.restless}))
	if f.mortal {
		p.digestDisk(&b)
	}
	sum := sha256.Sum256(b.Bytes())
	return [16]byte(sum[:16])
}

// digestDisk appends what would be found after a restart, including the unsynced records one by one.
func (p *replayer) digestDisk(b *bytes.Buffer) {
	members := p.x.shape.membership()
	ids := make([]epaxos.InstanceID, 0, len(p.disk.state))
	for id := range p.disk.state { //nolint:maprange // sorted below
		ids = append(ids, id)
	}
	slices.SortFunc(ids, epaxos.InstanceID.Compare)
	for _, id := range ids {
		b.WriteString(members.FormatRecord(1, p.disk.state[id]))
		fmt.Fprintf(b, " %v;", p.disk.state[id].Command != nil)
	}
	for _, r := range p.disk.lazy {
		b.WriteString(members.FormatRecord(1, r))
		fmt.Fprintf(b, " %v+", r.Command != nil)
	}
}
