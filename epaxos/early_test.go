package epaxos_test

import (
	"testing"

	"github.com/epaxos/epaxos/epaxos"
)

// Rule S9: a restarted replica reports the slot that it may have forgotten in all votes. Other leaders learn this, so
// their commands take the fast path again, even if another replica is down and the watermarks do not advance.
func TestS9FastPathAfterRestart(t *testing.T) {
	tr := newTrio(t)
	tr.put(1, "x")
	tr.hold = func(e epaxos.Envelope) bool { return e.From == 3 || e.To == 3 }
	tr.boot(1, nil)
	tr.pass(2)
	first := tr.put(0, "a")
	if tr.fast[first] {
		t.Error("the first command knows what the restarted replica reports")
	}
	for _, key := range []string{"a", "b", "c"} {
		if id := tr.put(0, key); !tr.fast[id] {
			t.Errorf("%v takes the slow path", id)
		}
	}
	for i := range 3 {
		if id := tr.put(1, "d"); !tr.fast[id] {
			t.Errorf("command %d of the restarted replica, %v, takes the slow path", i, id)
		}
	}
}

// Rule S9: nothing in a lost slot can have a known result unless a quorum has accepted it since. So reads do not have to
// wait for its recovery.
func TestS9ReadsDoNotWaitForTheLostSlot(t *testing.T) {
	tr := newTrio(t)
	tr.put(1, "x")
	tr.hold = func(e epaxos.Envelope) bool { return e.From == 3 || e.To == 3 }
	tr.boot(1, nil)
	footprint := epaxos.Footprint{{Key: "x", Mode: epaxos.Read}}
	for i := range 2 {
		tr.reads = nil
		tr.replicas[i].Read(tr.now, 100, footprint)
		tr.settle(i)
		if len(tr.reads) != 1 || !tr.graphs[i].ConflictsExecuted(footprint, tr.reads[0].Deps) {
			t.Errorf("a read at r%d waits for %v", i+1, tr.reads)
		}
	}
}

// forget lets a replica propose a command, send its PreAccept, and crash before the save.
func (p *player) forget(at epaxos.ReplicaID, f epaxos.Footprint) {
	p.proposed++
	p.requests[uint64(p.proposed)] = &asked{}
	_ = p.at(at).Propose(p.now, p.proposed, epaxos.Request{Number: uint64(p.proposed)}, f)
	ready := p.at(at).Ready()
	for _, e := range ready.Messages {
		if m, asks := e.Message.(epaxos.PreAccept); asks && m.ID.Slot == ready.EarlySlot {
			p.must(p.at(at).disk.forbidsEarly(m))
			p.must(p.ledger.sent(e))
			p.wire = append(p.wire, e)
		}
	}
	p.kill(at)
}

// Rule S9: r1 forgets 1.2, which only r4 knows, and recovers it as a no-op. If its votes did not include 1.2 from then on,
// 2.1 would be committed on the fast path. r4 still reports 1.2 as a conflict, so r5 would make 2.1 a no-op (line 66).
func TestS9LostSlotIsReportedAfterItsRecovery(t *testing.T) {
	playing(t, shape{5, 2, 2}, func(p *player) {
		s := &script{player: p}
		do := func(lines ...string) {
			for _, line := range lines {
				if err := s.carryOut(line); err != nil {
					t.Fatalf("%s: %v\n%s", line, err, s.story())
				}
			}
		}
		do("propose r1 w:a", "sees all")
		p.forget(1, write("x"))
		do("deliver PreAccept r1->r4", "silence", "start r1", "wait 50ms r1", "sees r1,r2,r3", "silence")
		do("propose r2 w:x", "ask PreAccept r2->r1,r3", "silence", "kill r1,r2")
		do("recover r5 2.1", "sees r3,r4,r5", "heal")
	})
}
