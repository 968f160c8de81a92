package epaxos_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Rule L1: requests must be repeated once per Timing.Resend if a voter loses them, regardless of how often the replica
// ticks.
func TestResendsAreRateLimited(t *testing.T) {
	l, footprint := newSingleReplica(t, 1, epaxos.DefaultLimits()), epaxos.Footprint{{Mode: epaxos.Write, Key: "k"}}
	l.propose(1, footprint)
	l.Read(0, 2, epaxos.Footprint{{Mode: epaxos.Read, Key: "k"}})
	l.deliver(3, epaxos.PreAccept{ // no Commit follows, so the instance must be recovered
		ID:      epaxos.InstanceID{Epoch: 1, Replica: 3, Slot: 1},
		Command: &epaxos.Command{Requests: []epaxos.Request{{Payload: []byte("3")}}, Footprint: footprint},
		Initial: make(epaxos.Dependencies, 3),
	})
	const periods = 100
	resend, sent := epaxos.DefaultTiming().Resend, map[string]int{}
	for now := time.Duration(0); now < periods*resend; now += resend / 20 {
		l.Tick(now)
		l.turn()
		l.deliver(2, epaxos.Probe{Epoch: 1, SentAt: now, IsReply: true, Ordered: true})
	}
	for _, e := range l.sent {
		if _, probe := e.Message.(epaxos.Probe); e.To == 2 && !probe {
			sent[fmt.Sprintf("%T", e.Message)]++
		}
	}
	for _, kind := range []any{epaxos.PreAccept{}, epaxos.ReadQuery{}, epaxos.Recover{}} {
		if sent[fmt.Sprintf("%T", kind)] < 2 {
			t.Errorf("violation of progress: %T is not repeated: %v", kind, sent)
		}
	}
	for kind, times := range sent {
		if times > periods+1 {
			t.Errorf("violation of boundedness: %s was sent %d times in %d periods", kind, times, periods)
		}
	}
}
