package sim

import (
	"testing"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// idleSimulator returns a simulator without events. Tests plant violations in it.
func idleSimulator(e int) *simulator {
	sim := &simulator{options: Options{Seed: 1}, members: threeVoters}
	sim.members.E = e
	sim.checker.init(sim)
	for i := range sim.members.Voters {
		sim.hosts = append(sim.hosts, &host{disk: newDisk(memstore.New(memstore.Options{}))})
		sim.checker.reload(i, sim.hosts[i].disk)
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
				wantNone(t, sim.err)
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
		"waiting":               {nothing, epaxos.Waiting{ID: id}, true},
	} {
		t.Run(name, func(t *testing.T) {
			if reason := idleSimulator(1).checker.notDurable(0, test.saved, test.message); (reason == "") != test.fine {
				t.Errorf("unsupported says %q", reason)
			}
		})
	}
	if reason := idleSimulator(0).checker.notDurable(0, voted, epaxos.Commit{ID: id, Deps: none}); reason != "" {
		t.Errorf("the baseline rules allow to send a fast commit before it is saved: %s", reason)
	}
}

// TestDetectsIgnoredConflicts: a recovery must respect the conflicts in the first reply of each voter that reaches it. A
// later reply may list commands that the voter has learnt since, to which it reports the proposal.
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
			broken := sim.checker.checkValidated(0, &epaxos.Accept{ID: id, Ballot: ballot, Deps: none,
				Value: epaxos.Value{Kind: epaxos.Full, Command: writeCommand("k")}})
			if test.fine {
				wantNone(t, broken)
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
		wantNone(t, sendAndSaveProposal(sim.checker.newestEpoch().votes, epaxos.PreAccept{ID: id, Command: command, Initial: none}))
		wantNone(t, sim.checker.newestEpoch().votes.onSend(1, epaxos.PreAcceptReply{ID: id, Deps: none}))
		sim.checker.onCommitSent(0, &epaxos.Commit{ID: id, Value: epaxos.Value{Kind: epaxos.Known}, Deps: none})
		wantNone(t, sim.err)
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
		sim.checker.executedAt["x"] = requestPosition{}
		sim.checker.onApply(0, a, []byte("x"), nil)
		sim.checker.onApply(1, a, []byte("x"), nil)
		wantNone(t, sim.err)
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
		sim.checker.cancelled["x"] = true
		sim.checker.onApply(0, a, []byte("x"), nil)
		wantViolation(t, sim.err, "once", "r1", "1.1")
	})
}

func TestDetectsWrongHelloPositions(t *testing.T) {
	sim := idleSimulator(1)
	heard := wire.Group{Heard: []wire.Heard{{Replica: 2, Incarnation: 1, Position: wire.Position{Group: 5}}}}
	sim.checker.onSync(0, storage.Batch{Group: wire.AppendGroup(nil, &heard)})
	sim.checker.checkHello(0, 1, &wire.Hello{Heard: wire.Position{Group: 6}})
	sim.checker.checkHello(0, 2, &wire.Hello{})
	wantNone(t, sim.err)
	sim.checker.checkHello(0, 1, &wire.Hello{Heard: wire.Position{Group: 4}})
	wantViolation(t, sim.err, "durability", "r1", "r2", "4")
	sim = idleSimulator(1)
	sim.checker.checkHello(0, 1, &wire.Hello{Position: wire.Position{Group: 1}})
	wantViolation(t, sim.err, "durability", "r1", "r2")
}

func TestDetectsRequestsWhileIdle(t *testing.T) {
	sim := idleSimulator(1)
	for _, h := range sim.hosts {
		h.lost = true // so that no replica has unfinished work
	}
	fetch := epaxos.Envelope{From: 1, To: 2, Message: epaxos.Fetch{}}
	sim.checker.checkIdle(fetch)
	sim.checker.idle = true
	sim.checker.checkIdle(epaxos.Envelope{From: 1, To: 2, Message: epaxos.Gossip{}})
	wantNone(t, sim.err)
	sim.checker.checkIdle(fetch)
	wantViolation(t, sim.err, "boundedness", "r1 -> r2 Fetch")
}
