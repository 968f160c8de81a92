package sim

import (
	"strings"
	"testing"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// idleSimulator returns a simulator without events. Tests plant violations in it.
func idleSimulator(e int) *simulator {
	sim := &simulator{options: Options{Seed: 1}, members: threeVoters}
	sim.setup.firstFormat = wire.Format
	sim.members.E = e
	sim.checker.init(sim)
	for i := range sim.members.Voters {
		h := &host{disk: newDisk(memstore.New(memstore.Options{}))}
		h.resetAdmission()
		sim.hosts = append(sim.hosts, h)
		sim.checker.reloadDisk(i, sim.hosts[i].disk)
		sim.checker.bounds.onStart(i, epaxos.DefaultLimits(), threeVoters)
	}
	return sim
}

func TestDetectsInvalidRecords(t *testing.T) {
	id, none, other := instanceID(1, 1), epaxos.Dependencies{0, 0, 0}, epaxos.Dependencies{0, 1, 0}
	low, high := epaxos.Ballot{Number: 1, Replica: 2}, epaxos.Ballot{Number: 2, Replica: 3}
	voted := epaxos.Record{ID: id, Phase: epaxos.PreAccepted, Initial: none, Deps: none, Command: writeCommand("k")}
	promised := epaxos.Record{ID: id, Promised: high}
	accepted := epaxos.Record{ID: id, Phase: epaxos.Accepted, Promised: low, Accepted: low, Deps: none}
	decided := epaxos.Record{ID: id, Phase: epaxos.Committed, Promised: low, Accepted: low, Deps: none}
	with := func(r epaxos.Record, change func(*epaxos.Record)) epaxos.Record { change(&r); return r }
	for name, test := range map[string]struct {
		first, second epaxos.Record
		broken        string
	}{
		"progress":           {voted, accepted, ""},
		"decided":            {accepted, decided, ""},
		"promise lost":       {promised, with(promised, func(r *epaxos.Record) { r.Promised = low }), "promise"},
		"accept lost":        {accepted, with(accepted, func(r *epaxos.Record) { r.Accepted = epaxos.Ballot{} }), "promise"},
		"above the promise":  {voted, with(accepted, func(r *epaxos.Record) { r.Accepted = high }), "promise"},
		"phase lost":         {decided, with(accepted, func(*epaxos.Record) {}), "promise"},
		"vote after promise": {promised, with(voted, func(r *epaxos.Record) { r.Promised = high }), "promise"},
		"another decision":   {decided, with(decided, func(r *epaxos.Record) { r.Deps = other }), "agreement"},
		"another value":      {accepted, with(accepted, func(r *epaxos.Record) { r.NoOp = true }), "commit-votes"},
		"another vote":       {voted, with(voted, func(r *epaxos.Record) { r.Deps = other }), "commit-votes"},
		"another proposal":   {voted, with(voted, func(r *epaxos.Record) { r.Initial = other }), "commit-votes"},
	} {
		t.Run(name, func(t *testing.T) {
			sim := idleSimulator(1)
			sim.checker.checkRecord(0, test.first)
			sim.checker.checkRecord(0, test.second)
			if test.broken == "" {
				wantNoViolation(t, sim.err)
				return
			}
			wantViolation(t, sim.err, test.broken, "1.1", "r1")
		})
	}
}

func TestDetectsInvalidMessages(t *testing.T) {
	id, none, other := instanceID(1, 1), epaxos.Dependencies{0, 0, 0}, epaxos.Dependencies{0, 1, 0}
	ballot := epaxos.Ballot{Number: 1, Replica: 1}
	nothing := epaxos.Record{ID: id}
	voted := epaxos.Record{ID: id, Phase: epaxos.PreAccepted, Initial: none, Deps: none, Command: writeCommand("k")}
	promised := voted
	promised.Promised = ballot
	accepted := promised
	accepted.Phase, accepted.Accepted = epaxos.Accepted, ballot
	decided := voted
	decided.Phase = epaxos.Committed
	for name, test := range map[string]struct {
		saved   epaxos.Record
		message epaxos.Message
		fine    bool
	}{
		"PreAccept":            {voted, epaxos.PreAccept{ID: id, Initial: none}, true},
		"PreAccept unsaved":    {nothing, epaxos.PreAccept{ID: id, Initial: none}, false},
		"PreAccept other deps": {voted, epaxos.PreAccept{ID: id, Initial: other}, false},
		"vote":                 {voted, epaxos.PreAcceptReply{ID: id, Deps: none}, true},
		"vote unsaved":         {nothing, epaxos.PreAcceptReply{ID: id, Deps: none}, false},
		"vote with other deps": {voted, epaxos.PreAcceptReply{ID: id, Deps: other}, false},
		"vote overtaken":       {accepted, epaxos.PreAcceptReply{ID: id, Deps: other}, true},
		"Accept":               {accepted, epaxos.Accept{ID: id, Ballot: ballot, Deps: none}, true},
		"Accept unsaved":       {promised, epaxos.Accept{ID: id, Ballot: ballot, Deps: none}, false},
		"AcceptReply":          {accepted, epaxos.AcceptReply{ID: id, Ballot: ballot}, true},
		"AcceptReply unsaved":  {promised, epaxos.AcceptReply{ID: id, Ballot: ballot}, false},
		"Recover":              {promised, epaxos.Recover{ID: id, Ballot: ballot}, true},
		"Recover unsaved":      {voted, epaxos.Recover{ID: id, Ballot: ballot}, false},
		"report": {promised, epaxos.RecoverReply{ID: id, Ballot: ballot, Phase: epaxos.PreAccepted,
			Deps: none, Initial: none}, true},
		"report without promise": {voted, epaxos.RecoverReply{ID: id, Ballot: ballot, Phase: epaxos.PreAccepted,
			Deps: none}, false},
		"report of more": {promised, epaxos.RecoverReply{ID: id, Ballot: ballot, Phase: epaxos.Accepted,
			Deps: none}, false},
		"report of other deps": {promised, epaxos.RecoverReply{ID: id, Ballot: ballot, Phase: epaxos.PreAccepted,
			Deps: other}, false},
		"report of other initial": {promised, epaxos.RecoverReply{ID: id, Ballot: ballot, Phase: epaxos.PreAccepted,
			Deps: none, Initial: other}, false},
		"Validate":              {promised, epaxos.Validate{ID: id, Ballot: ballot}, true},
		"Validate unsaved":      {nothing, epaxos.Validate{ID: id, Ballot: ballot}, false},
		"ValidateReply":         {promised, epaxos.ValidateReply{ID: id, Ballot: ballot}, true},
		"ValidateReply unsaved": {nothing, epaxos.ValidateReply{ID: id, Ballot: ballot}, false},
		"fast commit":           {decided, epaxos.Commit{ID: id, Deps: none}, true},
		"fast commit unsaved":   {voted, epaxos.Commit{ID: id, Deps: none}, false},
		"commit of a recovery":  {promised, epaxos.Commit{ID: id, Ballot: ballot, Deps: none}, true},
		"gossip":                {nothing, epaxos.Gossip{Epoch: 1, Executed: none}, true},
		"gossip ahead of marks": {nothing, epaxos.Gossip{Epoch: 1, Executed: other}, false},
	} {
		t.Run(name, func(t *testing.T) {
			if reason := idleSimulator(1).checker.notDurable(0, test.saved, test.message); (reason == "") != test.fine {
				t.Errorf("notDurable returns %q", reason)
			}
		})
	}
}

// TestDetectsIgnoredConflicts: a recovery must respect the conflicts in the first reply of each voter that reaches it.
// A later reply may list commands that the voter has learnt since, to which it reports the proposal.
func TestDetectsIgnoredConflicts(t *testing.T) {
	id, none := instanceID(1, 1), epaxos.Dependencies{0, 0, 0}
	ballot := epaxos.Ballot{Number: 1, Replica: 2}
	free := epaxos.ValidateReply{ID: id, Ballot: ballot}
	conflicting := epaxos.ValidateReply{ID: id, Ballot: ballot, Conflicts: []epaxos.Conflict{{ID: instanceID(3, 1)}}}
	for name, test := range map[string]struct {
		replies []epaxos.Message
		fine    bool
	}{
		"no conflict":                {[]epaxos.Message{free}, true},
		"a conflict":                 {[]epaxos.Message{conflicting}, false},
		"a conflict in a later copy": {[]epaxos.Message{free, conflicting}, true},
		"no conflict in a later one": {[]epaxos.Message{conflicting, free}, false},
	} {
		t.Run(name, func(t *testing.T) {
			sim := idleSimulator(1)
			sim.checker.onDeliver(2, test.replies)
			broken := sim.checker.checkValidatedProposal(0, &epaxos.Accept{ID: id, Ballot: ballot, Deps: none,
				Value: epaxos.Value{Kind: epaxos.Full, Command: writeCommand("k")}})
			if test.fine {
				wantNoViolation(t, broken)
				return
			}
			wantViolation(t, broken, "commit-votes", "1.1", "3.1")
		})
	}
}

func TestDetectsInvalidDecisions(t *testing.T) {
	id, none := instanceID(1, 1), epaxos.Dependencies{0, 0, 0}
	command := writeCommand("k")
	proposed := func() *simulator {
		sim := idleSimulator(1)
		wantNoViolation(t, sendAndSaveProposal(sim.checker.newestEpoch().votes,
			epaxos.PreAccept{ID: id, Command: command, Initial: none}))
		wantNoViolation(t, sim.checker.newestEpoch().votes.onSend(1, epaxos.PreAcceptReply{ID: id, Deps: none}))
		sim.checker.onCommitSent(0, &epaxos.Commit{ID: id, Value: epaxos.Value{Kind: epaxos.Known}, Deps: none})
		wantNoViolation(t, sim.err)
		return sim
	}
	t.Run("agreement", func(t *testing.T) {
		sim := proposed()
		sim.checker.onDecision(1, epaxos.Decision{ID: id, Deps: none})
		wantViolation(t, sim.err, "agreement", "r2", "1.1")
	})
	t.Run("agreement in a message", func(t *testing.T) {
		sim := proposed()
		sim.checker.onCommitSent(2, &epaxos.Commit{ID: id, Value: epaxos.Value{Kind: epaxos.NoOp}, Deps: none})
		wantViolation(t, sim.err, "agreement", "r3", "1.1")
	})
	t.Run("known without a proposal", func(t *testing.T) {
		sim := idleSimulator(1)
		sim.checker.onCommitSent(2, &epaxos.Commit{ID: id, Value: epaxos.Value{Kind: epaxos.Known}, Deps: none})
		wantViolation(t, sim.err, "commit-votes", "r3", "1.1")
	})
	t.Run("marks without a decision", func(t *testing.T) {
		sim := idleSimulator(1)
		sim.checker.onSync(0, storage.Batch{Group: wire.AppendGroup(nil, &wire.Group{Executed: []epaxos.InstanceID{id}})})
		wantViolation(t, sim.err, "durability", "r1", "1.1", "not decided")
	})
	t.Run("marks without an execution", func(t *testing.T) {
		sim := proposed()
		sim.checker.onSync(0, storage.Batch{Group: wire.AppendGroup(nil, &wire.Group{Executed: []epaxos.InstanceID{id}})})
		wantViolation(t, sim.err, "durability", "r1", "1.1", "has not executed")
	})
	t.Run("a group that does not decode", func(t *testing.T) {
		sim := idleSimulator(1)
		sim.checker.onSync(0, storage.Batch{Group: []byte{0xc1}})
		wantViolation(t, sim.err, "integrity", "r1")
	})
}

func TestDetectsWrongResults(t *testing.T) {
	a, b := requestPosition{instanceID(1, 1), 0}, requestPosition{instanceID(2, 1), 0}
	t.Run("another result", func(t *testing.T) {
		sim := idleSimulator(1)
		sim.checker.onApply(0, a, []byte("x"), []byte("1"))
		sim.checker.onApply(1, a, []byte("x"), []byte("2"))
		wantViolation(t, sim.err, "order", "r2", "1.1")
	})
	t.Run("a request in two places", func(t *testing.T) {
		sim := idleSimulator(1)
		sim.checker.positionByPayload["x"] = requestPosition{}
		sim.checker.onApply(0, a, []byte("x"), nil)
		sim.checker.onApply(1, a, []byte("x"), nil)
		wantNoViolation(t, sim.err)
		sim.checker.onApply(0, b, []byte("x"), nil)
		wantViolation(t, sim.err, "once", "r1", "2.1", "1.1")
	})
	t.Run("an unexpected answer", func(t *testing.T) {
		sim := idleSimulator(1)
		sim.hosts[0].requests = map[epaxos.ProposalID]*operation{}
		sim.handleAnswers(0, []replica.Answer{{Proposal: 7}})
		wantViolation(t, sim.err, "once", "r1", "7")
	})
	t.Run("a cancelled request", func(t *testing.T) {
		sim := idleSimulator(1)
		sim.checker.cancelledPayloads["x"] = true
		sim.checker.onApply(0, a, []byte("x"), nil)
		wantViolation(t, sim.err, "once", "r1", "1.1")
	})
}

func TestDetectsWrongHelloPositions(t *testing.T) {
	sim := idleSimulator(1)
	heard := wire.Group{PeerPositions: []wire.PeerLogPosition{{Replica: 2, Incarnation: 1, Group: 5}}}
	sim.checker.onSync(0, storage.Batch{Group: wire.AppendGroup(nil, &heard)})
	sim.checker.checkHello(0, 1, &wire.Hello{ReceiverLogPosition: wire.LogPosition{Group: 6}})
	sim.checker.checkHello(0, 2, &wire.Hello{})
	wantNoViolation(t, sim.err)
	sim.checker.checkHello(0, 1, &wire.Hello{ReceiverLogPosition: wire.LogPosition{Group: 4}})
	wantViolation(t, sim.err, "durability", "r1", "r2", "4")
	sim = idleSimulator(1)
	sim.checker.checkHello(0, 1, &wire.Hello{Group: 1})
	wantViolation(t, sim.err, "durability", "r1", "r2")
}

func TestDetectsRequestsWhileIdle(t *testing.T) {
	sim := idleSimulator(1)
	for _, h := range sim.hosts {
		h.lost = true // so that no replica has unfinished work
	}
	fetch := epaxos.Envelope{From: 1, To: 2, Message: epaxos.Fetch{}}
	sim.checker.checkNoRequestWhileIdle(fetch)
	sim.checker.expectIdle = true
	sim.checker.checkNoRequestWhileIdle(epaxos.Envelope{From: 1, To: 2, Message: epaxos.Gossip{}})
	wantNoViolation(t, sim.err)
	sim.checker.checkNoRequestWhileIdle(fetch)
	wantViolation(t, sim.err, "boundedness", "r1 -> r2 Fetch")
}

// A checker that cannot fail would be useless, so we plant a violation for each of them.

func wantViolation(t *testing.T, v *Violation, invariant string, words ...string) {
	t.Helper()
	if v == nil {
		t.Fatalf("no violation, want one of %s", invariant)
	}
	if v.Invariant != invariant {
		t.Errorf("violation of %s, want %s: %s", v.Invariant, invariant, v.Text)
	}
	for _, word := range words {
		if !strings.Contains(v.Text, word) {
			t.Errorf("%q does not contain %q", v.Text, word)
		}
	}
}

func wantNoViolation(t *testing.T, v *Violation) {
	t.Helper()
	if v != nil {
		t.Fatal(v)
	}
}

var threeVoters = epaxos.NewMembership(1, 1, 2, 3)

func instanceID(replica epaxos.ReplicaID, slot epaxos.Slot) epaxos.InstanceID {
	return epaxos.InstanceID{Epoch: 1, Replica: replica, Slot: slot}
}

func access(mode epaxos.Mode, key string) epaxos.Access { return epaxos.Access{Mode: mode, Key: key} }

func commandOn(payload string, footprint ...epaxos.Access) *epaxos.Command {
	return &epaxos.Command{Requests: []epaxos.Request{{Payload: []byte(payload)}}, Footprint: footprint}
}

func writeCommand(key string) *epaxos.Command { return commandOn(key, access(epaxos.Write, key)) }

func TestDetectsMissingDependency(t *testing.T) {
	a, b := instanceID(1, 1), instanceID(2, 1)
	span := epaxos.Access{Mode: epaxos.Read, Range: true, Key: "a", End: "z"}
	none := epaxos.Dependencies{0, 0, 0}
	for name, test := range map[string]struct {
		first, second *epaxos.Command
		deps          epaxos.Dependencies // of the second command
		broken        bool
	}{
		"writes":         {writeCommand("k"), writeCommand("k"), none, true},
		"one depends":    {writeCommand("k"), writeCommand("k"), epaxos.Dependencies{1, 0, 0}, false},
		"other keys":     {writeCommand("k"), writeCommand("l"), none, false},
		"reads":          {commandOn("", access(epaxos.Read, "k")), commandOn("", access(epaxos.Read, "k")), none, false},
		"a range":        {writeCommand("k"), commandOn("", span), none, true},
		"behind a range": {commandOn("", span), writeCommand("k"), none, true},
		"beside a range": {writeCommand("~"), commandOn("", span), none, false},
		"everything":     {writeCommand("k"), commandOn("", access(epaxos.Everything, "")), none, true},
		"a no-op":        {nil, writeCommand("k"), none, false},
		"second key of two": {writeCommand("k"), commandOn("", access(epaxos.Read, "a"), access(epaxos.Read, "k")), none,
			true},
	} {
		t.Run(name, func(t *testing.T) {
			v := newVisibilityChecker(threeVoters)
			wantNoViolation(t, v.onDecision(&epaxos.Decision{ID: a, Command: test.first, Deps: none}))
			broken := v.onDecision(&epaxos.Decision{ID: b, Command: test.second, Deps: test.deps})
			if !test.broken {
				wantNoViolation(t, broken)
				return
			}
			wantViolation(t, broken, "visibility", "1.1", "2.1")
		})
	}
}

func TestDetectsWrongOrder(t *testing.T) {
	read := commandOn("", access(epaxos.Read, "k"))
	add := commandOn("", access(epaxos.Add, "k"))
	span := commandOn("", epaxos.Access{Mode: epaxos.Write, Range: true, Key: "a", End: "z"})
	all := commandOn("", access(epaxos.Everything, ""))
	pair := commandOn("", access(epaxos.Write, "a"), access(epaxos.Write, "b"))
	for name, test := range map[string]struct {
		first, second *epaxos.Command
		broken        bool
	}{
		"writes":                {writeCommand("k"), writeCommand("k"), true},
		"a read and a write":    {read, writeCommand("k"), true},
		"reads may commute":     {read, read, false},
		"adds may commute":      {add, add, false},
		"a read and an add":     {read, add, true},
		"other keys":            {writeCommand("k"), writeCommand("l"), false},
		"a range":               {span, writeCommand("k"), true},
		"behind a range":        {writeCommand("k"), span, true},
		"outside a range":       {span, writeCommand("~"), false},
		"everything":            {all, writeCommand("k"), true},
		"behind everything":     {writeCommand("k"), all, true},
		"transactions, one key": {pair, writeCommand("b"), true},
	} {
		t.Run(name, func(t *testing.T) {
			o := newOrderChecker()
			a, b := instanceID(1, 1), instanceID(2, 1)
			wantNoViolation(t, o.onExecute(0, a, test.first))
			wantNoViolation(t, o.onExecute(0, b, test.second))
			broken := o.onExecute(1, b, test.second)
			if broken == nil {
				broken = o.onExecute(1, a, test.first)
			}
			if !test.broken {
				wantNoViolation(t, broken)
				return
			}
			wantViolation(t, broken, "order", "1.1", "2.1", "r1", "r2")
		})
	}
}

func TestOrderIsCheckedAcrossRestarts(t *testing.T) {
	o := newOrderChecker()
	a, b, c := instanceID(1, 1), instanceID(2, 1), instanceID(3, 1)
	for _, id := range []epaxos.InstanceID{a, b, c} {
		wantNoViolation(t, o.onExecute(0, id, writeCommand("k")))
	}
	o.onRestart(0, []epaxos.InstanceID{a})
	wantNoViolation(t, o.onExecute(0, b, writeCommand("k")))
	wantViolation(t, o.onExecute(0, a, writeCommand("k")), "once", "r1", "1.1")
	o.onRestart(0, []epaxos.InstanceID{a})
	wantViolation(t, o.onExecute(0, c, writeCommand("k")), "order", "r1", "2.1", "3.1")
}

func TestDetectsWrongSavedEffects(t *testing.T) {
	key := pointKey{epaxos.SpaceState, "k"}
	holds := func(value string) func(pointKey) string { return func(pointKey) string { return value } }
	write1 := []storage.Write{{Key: []byte("\x00k"), Value: []byte("one")}}
	first := []executedMark{{instanceID(1, 1), writeCommand("k")}}
	t.Run("other effect", func(t *testing.T) {
		e := newEffectsChecker(threeVoters)
		wantNoViolation(t, e.onSave(0, first, write1, holds("one")))
		wantViolation(t, e.onSave(1, first, write1, holds("two")), "durability", `"k"="two"`, "r1", "r2")
	})
	t.Run("effect without mark", func(t *testing.T) {
		e := newEffectsChecker(threeVoters)
		wantViolation(t, e.onSave(0, nil, write1, holds("one")), "durability", "no mark", `"k"`)
	})
	t.Run("mark without effect", func(t *testing.T) {
		e := newEffectsChecker(threeVoters)
		wantNoViolation(t, e.onSave(0, first, write1, holds("one")))
		wantViolation(t, e.onSave(1, first, nil, holds(absentValue)), "durability", `"k"`)
	})
	t.Run("effect before its mark", func(t *testing.T) {
		e := newEffectsChecker(threeVoters)
		wantNoViolation(t, e.onSave(0, first, write1, holds("one")))
		wantViolation(t, e.onSave(1, nil, write1, holds("one")), "durability", `"k"`)
	})
	t.Run("marked twice", func(t *testing.T) {
		e := newEffectsChecker(threeVoters)
		wantNoViolation(t, e.onSave(0, first, write1, holds("one")))
		wantViolation(t, e.onSave(0, first, nil, holds("one")), "once", "1.1")
	})
	t.Run("lost at a restart", func(t *testing.T) {
		e := newEffectsChecker(threeVoters)
		wantNoViolation(t, e.onSave(0, first, write1, holds("one")))
		wantNoViolation(t, e.onRestart(0, first, map[pointKey]string{key: "one"}))
		wantViolation(t, e.onRestart(0, first, map[pointKey]string{}), "durability", `"k"`)
		wantViolation(t, e.onRestart(0, nil, map[pointKey]string{key: "one"}), "durability", "no mark")
	})
	t.Run("by range", func(t *testing.T) {
		e := newEffectsChecker(threeVoters)
		wide := []executedMark{{instanceID(1, 1), commandOn("", epaxos.Access{Mode: epaxos.Write, Range: true, Key: "a"})}}
		wantNoViolation(t, e.onSave(0, wide, write1, holds("one")))
		wantViolation(t, e.onSave(1, wide, write1, holds("two")), "durability", `"k"`)
	})
}

// firstViolation runs the steps in order until one returns a violation.
func firstViolation(l *voteChecker, steps ...func() *Violation) *Violation {
	for _, step := range steps {
		if v := step(); v != nil {
			return v
		}
	}
	return nil
}

func TestDetectsInvalidVotes(t *testing.T) {
	id := instanceID(1, 1)
	none, other := epaxos.Dependencies{0, 0, 0}, epaxos.Dependencies{0, 2, 0}
	command := writeCommand("k")
	full := epaxos.Value{Kind: epaxos.Full, Command: command}
	ballot := epaxos.Ballot{Number: 1, Replica: 2}
	var l *voteChecker
	sends := func(host int, m epaxos.Message) func() *Violation {
		return func() *Violation { return l.onSend(host, m) }
	}
	preAccept := func() *Violation {
		return sendAndSaveProposal(l, epaxos.PreAccept{ID: id, Command: command, Initial: none})
	}
	equal := sends(1, epaxos.PreAcceptReply{ID: id, Deps: none})
	unequal := sends(1, epaxos.PreAcceptReply{ID: id, Deps: other})
	accept := func(host int, b epaxos.Ballot, v epaxos.Value, deps epaxos.Dependencies) func() *Violation {
		return sends(host, epaxos.Accept{ID: id, Ballot: b, Value: v, Deps: deps})
	}
	accepted := func(host int, b epaxos.Ballot) func() *Violation {
		return sends(host, epaxos.AcceptReply{ID: id, Ballot: b})
	}
	recovering, promise := sends(1, epaxos.Recover{ID: id, Ballot: ballot}), sends(2,
		epaxos.RecoverReply{ID: id, Ballot: ballot})
	validate := sends(1, epaxos.Validate{ID: id, Ballot: ballot, Command: command, Initial: none})
	assent := func() *Violation {
		l.onValidateReply(2, &epaxos.ValidateReply{ID: id, Ballot: ballot})
		return nil
	}
	decide := func(c *epaxos.Command, deps epaxos.Dependencies) func() *Violation {
		return func() *Violation { return l.onDecision(&epaxos.Decision{ID: id, Command: c, Deps: deps}) }
	}
	noOp := epaxos.Value{Kind: epaxos.NoOp}
	type steps []func() *Violation
	for name, test := range map[string]struct {
		steps  steps
		broken string
	}{
		"fast":                 {steps{preAccept, equal, decide(command, none)}, ""},
		"fast on one vote":     {steps{preAccept, decide(command, none)}, "commit-votes"},
		"fast on another vote": {steps{preAccept, unequal, decide(command, none)}, "commit-votes"},
		"fast with other deps": {steps{preAccept, equal, decide(command, other)}, "commit-votes"},
		"slow": {steps{preAccept, unequal, accept(0, epaxos.Ballot{}, full, other),
			accepted(1, epaxos.Ballot{}), decide(command, other)}, ""},
		"slow on one vote": {steps{preAccept, accept(0, epaxos.Ballot{}, full, other), decide(command, other)},
			"commit-votes"},
		"a voter counted twice": {steps{preAccept, accept(0, epaxos.Ballot{}, full, other), accepted(0, epaxos.Ballot{}),
			decide(command, other)}, "commit-votes"},
		"two proposals": {steps{preAccept, sends(0, epaxos.PreAccept{ID: id, Command: command, Initial: other})},
			"commit-votes"},
		"two values at one ballot": {steps{preAccept, accept(0, epaxos.Ballot{}, full, other),
			accept(0, epaxos.Ballot{}, full, none)}, "commit-votes"},
		"another command": {steps{preAccept, accept(0, epaxos.Ballot{},
			epaxos.Value{Kind: epaxos.Full, Command: writeCommand("l")}, other)}, "commit-votes"},
		"recovery": {steps{preAccept, recovering, promise, validate, assent, accept(1, ballot, full, none),
			accepted(2, ballot), decide(command, none)}, ""},
		"recovery on one promise":   {steps{preAccept, recovering, accept(1, ballot, noOp, none)}, "commit-votes"},
		"recovery not validated":    {steps{preAccept, recovering, promise, accept(1, ballot, full, none)}, "commit-votes"},
		"no-op needs no validation": {steps{preAccept, recovering, promise, accept(1, ballot, noOp, none)}, ""},
		"another value above a decision": {steps{preAccept, equal, decide(command, none), recovering, promise,
			accept(1, ballot, noOp, none)}, "agreement"},
		"another value above a quorum": {steps{preAccept, accept(0, epaxos.Ballot{}, full, other),
			accepted(2, epaxos.Ballot{}),
			recovering, promise, accept(1, ballot, noOp, none)}, "agreement"},
		"a quorum below another value": {steps{preAccept, recovering, promise, accept(1, ballot, noOp, none),
			accept(0, epaxos.Ballot{}, full, other), accepted(2, epaxos.Ballot{})}, "agreement"},
	} {
		t.Run(name, func(t *testing.T) {
			l = newVoteChecker(threeVoters)
			broken := firstViolation(l, test.steps...)
			if test.broken == "" {
				wantNoViolation(t, broken)
				return
			}
			wantViolation(t, broken, test.broken, "1.1")
		})
	}
}

// sendAndSaveProposal sends the proposal of replica 1 and saves it, which counts as a vote.
func sendAndSaveProposal(l *voteChecker, m epaxos.PreAccept) *Violation {
	l.onRecord(0, &epaxos.Record{ID: m.ID, Phase: epaxos.PreAccepted, Initial: m.Initial, Deps: m.Initial})
	return l.onSend(0, m)
}

func TestVoteCheckerCountsSavedVotes(t *testing.T) {
	l := newVoteChecker(threeVoters)
	id, none := instanceID(1, 1), epaxos.Dependencies{0, 0, 0}
	wantNoViolation(t, sendAndSaveProposal(l, epaxos.PreAccept{ID: id, Command: writeCommand("k"), Initial: none}))
	l.onRecord(2, &epaxos.Record{ID: id, Phase: epaxos.PreAccepted, Initial: none, Deps: none})
	// If any replica has accepted a value, it does not need to be validated, even if the reply was not sent.
	ballot := epaxos.Ballot{Number: 1, Replica: 2}
	l.onRecord(2, &epaxos.Record{ID: id, Phase: epaxos.Accepted, Initial: none, Deps: none})
	wantNoViolation(t, firstViolation(l,
		func() *Violation { return l.onSend(1, epaxos.Recover{ID: id, Ballot: ballot}) },
		func() *Violation { return l.onSend(2, epaxos.RecoverReply{ID: id, Ballot: ballot}) },
		func() *Violation {
			return l.onSend(1, epaxos.Accept{ID: id, Ballot: ballot, Deps: none,
				Value: epaxos.Value{Kind: epaxos.Full, Command: writeCommand("k")}})
		}))
}

func TestDetectsExceededLimits(t *testing.T) {
	limits := epaxos.Limits{InFlight: 2, InFlightPerKey: 1, Queue: 3, Gather: 1, Pack: 1}
	started := func() *boundsChecker {
		b := newBoundsChecker()
		b.onStart(0, limits, threeVoters)
		return b
	}
	record := func(slot epaxos.Slot, key string) *epaxos.Record {
		return &epaxos.Record{ID: instanceID(1, slot), Command: writeCommand(key), Phase: epaxos.PreAccepted}
	}
	t.Run("in flight", func(t *testing.T) {
		b := started()
		wantNoViolation(t, b.onRecord(0, record(1, "a")))
		wantNoViolation(t, b.onRecord(0, record(2, "b")))
		b.onExecute(0, instanceID(1, 1))
		wantNoViolation(t, b.onRecord(0, record(3, "c")))
		wantViolation(t, b.onRecord(0, record(4, "d")), "boundedness", "leads 3")
	})
	t.Run("per key", func(t *testing.T) {
		b := started()
		wantNoViolation(t, b.onRecord(0, record(1, "a")))
		wantViolation(t, b.onRecord(0, record(2, "a")), "boundedness", `"a"`)
	})
	t.Run("component", func(t *testing.T) {
		b := started()
		wantNoViolation(t, b.checkComponent(2))
		wantViolation(t, b.checkComponent(3), "boundedness", "3 instances")
	})
	t.Run("counters", func(t *testing.T) {
		highestSlots := epaxos.Dependencies{0, 0, 0}
		for name, stats := range map[string]epaxos.Stats{
			"in flight":             {InFlight: 3},
			"queued":                {Queued: 8},
			"bytes without flights": {InFlightBytes: 1},
			"more decided than led": {Led: 1, FastCommits: 1, SlowCommits: 1},
		} {
			if v := started().checkTurn(0, stats, highestSlots); v == nil || v.Invariant != "boundedness" {
				t.Errorf("%s: %v", name, v)
			}
		}
		b := started()
		wantNoViolation(t, b.checkTurn(0, epaxos.Stats{Led: 1}, epaxos.Dependencies{1, 0, 0}))
		wantViolation(t, b.checkTurn(0, epaxos.Stats{Led: 1}, highestSlots), "promise")
	})
	t.Run("at rest", func(t *testing.T) {
		b := started()
		wantNoViolation(t, b.checkResourcesReleased(0, epaxos.Stats{}))
		wantViolation(t, b.checkResourcesReleased(0, epaxos.Stats{InFlight: 1}), "boundedness")
		wantNoViolation(t, b.onRecord(0, record(1, "a")))
		wantViolation(t, b.checkResourcesReleased(0, epaxos.Stats{}), "boundedness", "1 led")
	})
}
