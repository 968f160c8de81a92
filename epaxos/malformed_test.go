package epaxos_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

// These tests send values that a correct replica would never send. The scripts in testdata cover all other cases.

// withCluster runs a test on a cluster. The test fails if an invariant is violated.
func withCluster(t *testing.T, s quorumConfig, run func(*scriptedCluster)) {
	t.Helper()
	defer func() {
		if reason := recover(); reason != nil {
			text, expected := reason.(violationPanic)
			if !expected {
				panic(reason)
			}
			t.Fatal(string(text))
		}
	}()
	run(newScriptedCluster(s.membership(), epaxos.DefaultLimits(), 0))
}

func (p *scriptedCluster) wantMalformed(t *testing.T, at epaxos.ReplicaID, count uint64) {
	t.Helper()
	if got := p.host(at).Stats().Malformed; got != count {
		t.Fatalf("r%d called %d messages malformed, not %d", at, got, count)
	}
}

// Rules G2 and G3: a message must be dropped and counted if its sender is not allowed to send it.
func TestG2G3InvalidMessagesAreDropped(t *testing.T) {
	command := &epaxos.Command{Footprint: writeFootprint("x")}
	ballot := epaxos.Ballot{Number: 5, Replica: 3}
	a := epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}
	zero := make(epaxos.Dependencies, 3)
	full := epaxos.Value{Kind: epaxos.Full, Command: command}
	at := func(epoch epaxos.Epoch, replica epaxos.ReplicaID, slot epaxos.Slot) epaxos.InstanceID {
		return epaxos.InstanceID{Epoch: epoch, Replica: replica, Slot: slot}
	}
	for name, m := range map[string]epaxos.Message{
		"PreAccept by another":          epaxos.PreAccept{ID: a, Command: command, Initial: zero},
		"Accept at ballot 0 by another": epaxos.Accept{ID: a, Value: full, Deps: zero},
		"Accept at a foreign ballot":    epaxos.Accept{ID: a, Ballot: ballot, Value: full, Deps: zero},
		"Accept without bytes": epaxos.Accept{
			ID: a, Ballot: ballotOfReplica2(5), Value: epaxos.Value{Kind: epaxos.Full}, Deps: zero,
		},
		"Accept without a value":       epaxos.Accept{ID: a, Ballot: ballotOfReplica2(5), Deps: zero},
		"Recover at a foreign ballot":  epaxos.Recover{ID: a, Ballot: ballot},
		"Recover at ballot 0":          epaxos.Recover{ID: a},
		"Recover at the last ballot":   epaxos.Recover{ID: a, Ballot: ballotOfReplica2(1<<64 - 1)},
		"Validate at a foreign ballot": epaxos.Validate{ID: a, Ballot: ballot, Command: command, Initial: zero},
		"Validate without bytes":       epaxos.Validate{ID: a, Ballot: ballotOfReplica2(5), Initial: zero},
		"vector of the wrong length":   epaxos.Commit{ID: a, Value: full, Deps: make(epaxos.Dependencies, 4)},
		"no vector":                    epaxos.Commit{ID: a, Value: full},
		"another epoch":                epaxos.Recover{ID: at(2, 1, 1), Ballot: ballotOfReplica2(5)},
		"slot 0":                       epaxos.Recover{ID: at(1, 1, 0), Ballot: ballotOfReplica2(5)},
		"the last slot":                epaxos.Recover{ID: at(1, 1, 1<<64-1), Ballot: ballotOfReplica2(5)},
		"a leader that does not vote":  epaxos.Recover{ID: at(1, 9, 1), Ballot: ballotOfReplica2(5)},
		"open vote without an anchor":  epaxos.PreAcceptReply{ID: at(1, 2, 1), Deps: zero},
		"gossip of the wrong length": epaxos.Gossip{
			Epoch: 1, Executed: zero, HighestSlots: make(epaxos.Dependencies, 2), Stable: zero,
		},
		"stable and not executed": epaxos.Gossip{
			Epoch: 1, Executed: zero, HighestSlots: epaxos.Dependencies{1, 0, 0}, Stable: epaxos.Dependencies{1, 0, 0},
		},
		"executed and never heard of": epaxos.Gossip{
			Epoch: 1, Executed: epaxos.Dependencies{1, 0, 0}, HighestSlots: zero, Stable: zero,
		},
		"forgotten in slot 0": epaxos.Truncated{ID: at(1, 1, 0)},
		"nothing":             nil,

		"GrantRequest of no local reader": epaxos.GrantRequest{Epoch: 1, BootID: 1},
		"Grant of another epoch":          epaxos.Grant{Epoch: 2, BootID: 1, Deps: zero},
		"Grant without a report":          epaxos.Grant{Epoch: 1, BootID: 1},
		"Grant of the last slot":          epaxos.Grant{Epoch: 1, BootID: 1, Deps: epaxos.Dependencies{1<<64 - 1, 0, 0}},
		"LateReader of another epoch":     epaxos.LateReader{Epoch: 2, Reader: 1},
		"LateReader that does not vote":   epaxos.LateReader{Epoch: 1, Reader: 9},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, quorumConfig{3, 1, 1}, func(p *scriptedCluster) {
				p.step(epaxos.Envelope{From: 2, To: 3, Message: m})
				p.wantMalformed(t, 3, 1)
				if len(p.host(3).disk.mergedRecords) > 0 || len(p.inFlight) > 0 {
					t.Fatal("something came of it")
				}
				if highest := p.host(3).HighestSlots(); !highest.Equal(zero) {
					t.Fatalf("it made %v known", highest)
				}
			})
		})
	}
}

func ballotOfReplica2(number uint64) epaxos.Ballot { return epaxos.Ballot{Number: number, Replica: 2} }

// Rule G3: a reply without the initial dependencies does not count as a vote.
func TestG3VoteWithoutInitialDependencies(t *testing.T) {
	withCluster(t, quorumConfig{3, 1, 1}, func(p *scriptedCluster) {
		p.propose(1, writeFootprint("x"))
		p.propose(1, writeFootprint("x"))
		second := epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 2}
		p.step(epaxos.Envelope{
			From: 2, To: 1, Message: epaxos.PreAcceptReply{ID: second, Deps: make(epaxos.Dependencies, 3)},
		})
		p.wantMalformed(t, 1, 1)
		if len(p.decided) > 0 {
			t.Fatalf("decided %v", p.decided)
		}
	})
}

// Rule G4: messages can arrive twice and in any order. Here they arrive twice, the newest one first.
func TestG4AnyOrder(t *testing.T) {
	withCluster(t, quorumConfig{5, 2, 2}, func(p *scriptedCluster) {
		p.propose(1, writeFootprint("x"))
		p.propose(5, writeFootprint("x"))
		for range 400 {
			if len(p.inFlight) == 0 {
				break
			}
			newest := p.inFlight[len(p.inFlight)-1]
			p.inFlight = p.inFlight[:len(p.inFlight)-1]
			p.step(newest)
			p.step(newest)
		}
		for _, id := range p.members.Voters {
			if got := len(p.host(id).order); got != 2 {
				t.Errorf("r%d has executed %d of 2", id, got)
			}
		}
		p.heal()
	})
}

// Rule W5, line 76: a wait must end if a commit is reported late. In this case, our replicas respond to Recover with a
// Commit, whereas those in the paper report it.
func TestW5LateReportOfACommit(t *testing.T) {
	withCluster(t, quorumConfig{5, 2, 2}, func(p *scriptedCluster) {
		s := &script{scriptedCluster: p}
		for _, line := range []string{
			"propose r5 w:x", "deliver PreAccept r5->r3", "propose r1 w:x", "deliver PreAccept r1->r2",
			"ask PreAccept r1->r4", "recover r2 1.1", "ask Recover r2->r3,r5", "ask Validate r2->r3,r5",
			"deliver PreAcceptReply r2->r1", "deliver Commit r1->r4",
		} {
			require.NoError(t, s.runCommand(line))
		}
		a := epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}
		p.step(epaxos.Envelope{From: 4, To: 2, Message: epaxos.RecoverReply{
			ID: a, Ballot: epaxos.Ballot{Number: 1, Replica: 2}, Phase: epaxos.Committed,
			Value: epaxos.Value{Kind: epaxos.Full, Command: p.decided[a].Command},
			Deps:  make(epaxos.Dependencies, 5), Initial: make(epaxos.Dependencies, 5),
		}})
		if got := p.host(2).Decided(); got[0] != 1 {
			t.Fatalf("r2 decided %v", got)
		}
	})
}

// Rule S8: if a replica learns of a slot in its own column that doesn't exist on its disk, the slot must have been
// lost. This must be noticed even if a command is proposed in the same turn, possibly using the same slot. The messages
// of that turn must not be sent.
func TestS8LostInstanceIsDetected(t *testing.T) {
	p := newScriptedCluster(quorumConfig{3, 1, 1}.membership(), epaxos.DefaultLimits(), 0)
	r := p.host(1)
	if id, lost := r.LostInstance(); lost {
		t.Fatalf("a fresh replica has forgotten %v", id)
	}
	r.Step(p.now, epaxos.Envelope{From: 2, To: 1, Message: epaxos.Gossip{
		Epoch: 1, Executed: make(epaxos.Dependencies, 3), HighestSlots: epaxos.Dependencies{1, 0, 0},
		Stable: make(epaxos.Dependencies, 3),
	}})
	require.NoError(t, r.Propose(p.now, 1, epaxos.Request{}, writeFootprint("x")))
	if id, lost := r.LostInstance(); !lost || id.Slot != 1 {
		t.Fatalf("slot %d is used twice", id.Slot)
	}
}

// Rule G5: a slot number far above all committed ones must neither stop a replica nor start recoveries.
func TestG5DistantSlotStartsNoRecovery(t *testing.T) {
	p := newScriptedCluster(quorumConfig{3, 1, 1}.membership(), epaxos.DefaultLimits(), 0)
	r, none := p.host(1), make(epaxos.Dependencies, 3)
	r.Suspect(p.now, 3, true)
	for range 20 {
		p.now += time.Second
		r.Step(p.now, epaxos.Envelope{From: 2, To: 1, Message: epaxos.Gossip{
			Epoch: 1, Executed: none, HighestSlots: epaxos.Dependencies{1 << 40, 1 << 50, 1 << 60}, Stable: none,
		}})
		r.Tick(p.now)
		for _, e := range r.Ready().Messages {
			switch e.Message.(type) {
			case epaxos.Fetch, epaxos.Gossip, epaxos.Probe:
			default:
				t.Fatalf("it sends %+v", e)
			}
		}
	}
	if id, lost := r.LostInstance(); lost {
		t.Errorf("it believes that it has forgotten %v", id)
	}
	if highest := r.HighestSlots(); !highest.Equal(none) {
		t.Errorf("it sends %v to other replicas", highest)
	}
}

// The gossip of a single peer must not make a replica refuse requests, unless the quorum needs this peer (rule L18).
func TestOnePeerDoesNotDecideWhatToCatchUpWith(t *testing.T) {
	p := newScriptedCluster(quorumConfig{3, 1, 1}.membership(), epaxos.DefaultLimits(), 0)
	r := p.host(1)
	require.Nil(t, r.ExecutedByPeers())
	near, far := epaxos.Dependencies{0, 1, 0}, epaxos.Dependencies{0, 9, 9}
	for from, executed := range map[epaxos.ReplicaID]epaxos.Dependencies{2: near, 3: far} {
		r.Step(p.now, epaxos.Envelope{From: from, To: 1, Message: epaxos.Gossip{
			Epoch: 1, Executed: executed, HighestSlots: executed, Stable: make(epaxos.Dependencies, 3),
		}})
	}
	require.Equal(t, near, r.ExecutedByPeers())
	r.Suspect(p.now, 2, true)
	require.Equal(t, far, r.ExecutedByPeers())
}
