package graph

import (
	"slices"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// delayOf returns what has delayed the only command that can be executed now.
func (s *graphTest) delayOf(want epaxos.InstanceID) *Delay {
	s.t.Helper()
	next := s.graph.PopComponent()
	if len(next) != 1 || next[0].ID != want {
		s.t.Fatalf("executes %v, want %v", next, want)
	}
	return next[0].Delay
}

// TestDelayReportsEachWait proves that each command reports the instances for which it had to wait, and how long.
func TestDelayReportsEachWait(t *testing.T) {
	s := newGraphTest(t)
	s.learn(1, 1, "x")
	s.learn(2, 1, "x")
	s.commit(3, 1, epaxos.Dependencies{1, 1, 0}, "x")
	s.expectExecuted("")

	s.graph.SetTime(2 * time.Second)
	d := s.graph.Delay(id(3, 1))
	if d == nil || d.WaitCount != 1 || len(d.LongestWaits) != 1 || d.LongestWaits[0] != (Wait{d.CurrentBlocker, 2 * time.Second}) {
		t.Fatalf("after 2 s, it waits for %+v", d)
	}
	first, second := id(1, 1), id(2, 1)
	if d.CurrentBlocker == second {
		first, second = second, first
	}
	s.commit(int(first.Replica), 1, nil, "x")
	if d := s.delayOf(first); d != nil {
		t.Errorf("%v had to wait for %+v", first, d)
	}
	s.expectExecuted("")
	s.graph.SetTime(5 * time.Second)
	s.commit(int(second.Replica), 1, nil, "x")
	s.delayOf(second)
	want := []Wait{{first, 2 * time.Second}, {second, 3 * time.Second}}
	if d := s.delayOf(id(3, 1)); d == nil || d.WaitCount != 2 || !slices.Equal(d.LongestWaits, want) {
		t.Errorf("3.1 had to wait for %+v, want %v", d, want)
	}
	if d := s.graph.Delay(id(3, 1)); d != nil {
		t.Errorf("after the execution, it waits for %+v", d)
	}
}

// If a command waits for one that is committed late and then waits itself, both report the instance that has delayed
// them most.
func TestDelayOfAChain(t *testing.T) {
	s := newGraphTest(t)
	s.learn(1, 1, "x")
	s.learn(2, 1, "x")
	s.commit(3, 1, epaxos.Dependencies{0, 1, 0}, "x")
	s.expectExecuted("")
	s.graph.SetTime(time.Second)
	s.commit(2, 1, epaxos.Dependencies{1, 0, 0}, "x")
	s.expectExecuted("")
	s.graph.SetTime(9 * time.Second)
	if d := s.graph.Delay(id(3, 1)); d == nil || d.CurrentBlocker != id(1, 1) || d.LongestWaits[0].Instance != id(1, 1) {
		t.Errorf("3.1 waits for %+v, want 1.1", d)
	}
	s.commit(1, 1, nil, "x")
	s.delayOf(id(1, 1))
	s.delayOf(id(2, 1))
	if d := s.delayOf(id(3, 1)); !slices.Equal(d.LongestWaits, []Wait{{id(1, 1), 9 * time.Second}}) {
		t.Errorf("3.1 had to wait for %+v, want 1.1", d)
	}
}

// If two commands depend on each other, both report the instance that has delayed them most.
func TestDelayOfAComponent(t *testing.T) {
	s := newGraphTest(t)
	s.learn(1, 1, "x")
	s.learn(2, 1, "x")
	s.commit(3, 1, epaxos.Dependencies{0, 1, 0}, "x")
	s.expectExecuted("")
	s.graph.SetTime(time.Second)
	s.commit(2, 1, epaxos.Dependencies{1, 0, 1}, "x")
	s.expectExecuted("")
	s.graph.SetTime(9 * time.Second)
	s.commit(1, 1, nil, "x")
	s.delayOf(id(1, 1))
	component := s.graph.PopComponent()
	if len(component) != 2 || !slices.Equal(component[1].Delay.LongestWaits, []Wait{{id(1, 1), 9 * time.Second}}) {
		t.Errorf("executed %v, want 3.1 to have waited for 1.1", component)
	}
}

// A command that waits for very many instances, one after the other, only remembers the longest delays.
func TestDelayIsBounded(t *testing.T) {
	var d *Delay
	now := time.Duration(0)
	for slot := range 100 {
		d = d.beginWait(id(1, 1+slot), now)
		now += time.Duration(1+slot*37%100) * time.Millisecond
	}
	d.endWait(now)
	total := time.Duration(0)
	for _, h := range d.LongestWaits {
		total += h.Duration
	}
	if want := (100 + 99 + 98 + 97) * time.Millisecond; d.WaitCount != 100 || len(d.LongestWaits) != longestWaitsMax || total != want {
		t.Errorf("got %+v, want the four longest delays", d)
	}
}

// A command with a dependency that this replica does not know waits for the unknown instance.
func TestDelayByAnUnknownInstance(t *testing.T) {
	s := newGraphTest(t)
	s.commit(3, 1, epaxos.Dependencies{2, 0, 0}, "x")
	s.commit(3, 2, epaxos.Dependencies{2, 0, 1}, "x")
	s.expectExecuted("")
	s.graph.SetTime(time.Second)
	for slot := 1; slot <= 2; slot++ {
		if d := s.graph.Delay(id(3, slot)); d == nil || d.CurrentBlocker != id(1, 1) {
			t.Errorf("3.%d waits for %+v, want 1.1", slot, d)
		}
	}
}
