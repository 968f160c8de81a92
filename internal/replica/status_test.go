package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Replica 3 proposes a write and then loses its network. A later write to the same key at replica 1 is committed, but
// must wait until the first one is recovered. Replica 1 knows this while it waits, and reports it with the result.
func TestProgressReportsBlockingCommand(t *testing.T) {
	c := newTestCluster(t, 3)
	c.drop = func(e epaxos.Envelope) bool {
		if _, proposal := e.Message.(epaxos.PreAccept); proposal {
			return false
		}
		return e.From == 3 || e.To == 3
	}
	c.put(2, "k", "first")
	c.runFor(0)
	second := c.put(0, "k", "second")
	other := c.put(0, "other", "")
	c.runFor(time.Second)

	key := epaxos.Footprint{{Mode: epaxos.Write, Key: "k"}}
	lost := epaxos.InstanceID{Epoch: 1, Replica: 3, Slot: 1}
	own := epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}
	if got := fmt.Sprint(c.nodes[0].UnexecutedConflicts(key)); got != "[1.1 3.1]" {
		t.Errorf("in flight: %s", got)
	}
	p, known := c.nodes[0].Progress(own)
	if !known || p.CommittedAt == 0 || p.Leads || p.Delay == nil || p.Delay.CurrentBlocker != lost {
		t.Errorf("the second write: %+v, delay %+v", p, p.Delay)
	}
	if p, known := c.nodes[0].Progress(lost); !known || p.CommittedAt != 0 || p.Delay != nil {
		t.Errorf("the first write at replica 1: %+v", p)
	}
	if p, _ := c.nodes[2].Progress(lost); !p.Leads || fmt.Sprint(p.MissingVotes) != "[1 2]" {
		t.Errorf("the first write at its leader: %+v", p)
	}

	c.runFor(20 * time.Second)
	a := c.mustAnswer(second)
	if a.Led.ID != own || !a.Led.Fast || a.Led.LastVoter != 2 || a.Delay == nil || a.Delay.LongestWaits[0].Instance != lost ||
		a.Delay.LongestWaits[0].Duration < time.Second {
		t.Errorf("the second write reports %+v, delay %+v", a.Led, a.Delay)
	}
	if p, _ := c.nodes[0].Progress(lost); p.RecoveredBy != 1 && p.RecoveredBy != 2 {
		t.Errorf("the first write after its recovery: %+v", p)
	}
	if a := c.mustAnswer(other); a.Delay != nil {
		t.Errorf("a write to another key had to wait: %+v", a.Delay)
	}
}

// A request that waits because of a limit reports this limit, before and after it is proposed.
func TestProgressOfQueuedRequests(t *testing.T) {
	c := newTestCluster(t, 3).withoutHomes()
	c.drop = func(epaxos.Envelope) bool { return true }
	perKey := epaxos.DefaultLimits().InFlightPerKey
	for range perKey {
		c.put(0, "k", "")
		c.runFor(0)
	}
	queued := c.put(0, "k", "")
	if got := c.nodes[0].DelayedBy(queued); got != epaxos.LimitPerKey {
		t.Errorf("the request waits for limit %d", got)
	}
	if free := c.put(0, "other", ""); c.nodes[0].DelayedBy(free) != 0 {
		t.Error("a request for another key has to wait")
	}
	limits := map[epaxos.ProposalID]epaxos.Limit{}
	c.drop = func(epaxos.Envelope) bool {
		for _, b := range c.nodes[0].Proposed() {
			for _, id := range b.Proposals {
				limits[id] = b.Limit
			}
		}
		return false
	}
	c.runFor(5 * time.Second)
	c.mustAnswer(queued)
	if limits[queued] != epaxos.LimitPerKey || limits[queued+1] != 0 {
		t.Errorf("limits of the requests: %v", limits)
	}
}
