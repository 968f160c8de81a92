package epaxos_test

import (
	"testing"

	"github.com/epaxos/epaxos/epaxos"
)

// Rule S9: a restarted replica reports the slot that it may have forgotten in all votes. Other leaders learn the slot
// from a vote and add it to their initial dependencies, so their commands take the fast path again, even if another
// replica is down and the watermarks do not advance.
func TestS9FastPathAfterRestart(t *testing.T) {
	c := newInstantCluster(t)
	c.put(1, "x")
	c.shouldHold = func(e epaxos.Envelope) bool { return e.From == 3 || e.To == 3 }
	c.boot(1, nil)
	c.gossipRounds(2)
	first := c.put(0, "a")
	if c.tookFastPath[first] {
		t.Error("the first command knows what the restarted replica reports")
	}
	for _, key := range []string{"a", "b", "c"} {
		if id := c.put(0, key); !c.tookFastPath[id] {
			t.Errorf("%v takes the slow path", id)
		}
	}
	for i := range 3 {
		if id := c.put(1, "d"); !c.tookFastPath[id] {
			t.Errorf("command %d of the restarted replica, %v, takes the slow path", i, id)
		}
	}
}

// Rule S9: a client can only have received a result for the command in a skipped slot if a quorum has accepted that
// command, and a read finds such a command like any other. So reads do not have to wait for the recovery of the lost
// slot.
func TestS9ReadsDoNotWaitForTheSkippedSlot(t *testing.T) {
	c := newInstantCluster(t)
	c.put(1, "x")
	c.shouldHold = func(e epaxos.Envelope) bool { return e.From == 3 || e.To == 3 }
	c.boot(1, nil)
	footprint := epaxos.Footprint{{Key: "x", Mode: epaxos.Read}}
	for i := range 2 {
		c.reads = nil
		c.replicas[i].Read(c.now, 100, footprint)
		c.processReady(i)
		if len(c.reads) != 1 || !c.graphs[i].ConflictsExecuted(footprint, c.reads[0].Deps) {
			t.Errorf("a read at r%d waits for %v", i+1, c.reads)
		}
	}
}

// proposeAndCrashBeforeSave lets a replica propose a command, send its PreAccept, and crash before the save.
func (p *scriptedCluster) proposeAndCrashBeforeSave(at epaxos.ReplicaID, f epaxos.Footprint) {
	p.lastProposal++
	p.requests[uint64(p.lastProposal)] = &clientRequest{}
	_ = p.host(at).Propose(p.now, p.lastProposal, epaxos.Request{Number: uint64(p.lastProposal)}, f)
	ready := p.host(at).Ready()
	for _, e := range ready.Messages {
		if m, isPreAccept := e.Message.(epaxos.PreAccept); isPreAccept && m.ID.Slot == ready.EarlySlot {
			p.failOn(p.host(at).disk.checkEarlySend(m))
			p.failOn(p.votes.checkMessage(e))
			p.inFlight = append(p.inFlight, e)
		}
	}
	p.kill(at)
}

// Rule S9: r1 forgets 1.2, which only r4 knows, and recovers it as a no-op. If its votes did not include 1.2 from then
// on, 2.1 would be committed on the fast path. r4 still reports 1.2 as a conflict, so r5 would make 2.1 a no-op (line
// 66).
func TestS9SkippedSlotIsReportedAfterItsRecovery(t *testing.T) {
	withCluster(t, quorumConfig{5, 2, 2}, func(p *scriptedCluster) {
		s := &script{scriptedCluster: p}
		do := func(lines ...string) {
			for _, line := range lines {
				if err := s.runCommand(line); err != nil {
					t.Fatalf("%s: %v\n%s", line, err, s.fullTrace())
				}
			}
		}
		do("propose r1 w:a", "sees all")
		p.proposeAndCrashBeforeSave(1, writeFootprint("x"))
		do("deliver PreAccept r1->r4", "silence", "start r1", "wait 50ms r1", "sees r1,r2,r3", "silence")
		do("propose r2 w:x", "ask PreAccept r2->r1,r3", "silence", "kill r1,r2")
		do("recover r5 2.1", "sees r3,r4,r5", "heal")
	})
}
