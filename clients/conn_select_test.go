package clients

import (
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

const ms = time.Millisecond

// testTime returns the time d after an arbitrary, fixed start.
func testTime(d time.Duration) time.Time { return time.Unix(1000, 0).Add(d) }

// selectorWithRTTs returns a selector for replicas 1, 2, … with the given round trip times, which is currently using
// replica 1.
func selectorWithRTTs(rtts ...time.Duration) *replicaSelector {
	s := newSelector(Policy{})
	for i, rtt := range rtts {
		s.add(epaxos.ReplicaID(i + 1))
		if i == 0 {
			s.choose(testTime(0))
		}
		if rtt > 0 {
			s.recordRTT(epaxos.ReplicaID(i+1), rtt)
		}
	}
	return &s
}

// probe adds one measurement per replica and round.
func (s *replicaSelector) probe(rounds int, rtts ...time.Duration) {
	for range rounds {
		for i, rtt := range rtts {
			s.recordRTT(epaxos.ReplicaID(i+1), rtt)
		}
	}
}

func TestSelector(t *testing.T) {
	tests := []struct {
		name string
		play func() *replicaSelector
		when time.Duration
		want epaxos.ReplicaID
	}{
		{"no replica is connected", func() *replicaSelector { return selectorWithRTTs() }, 0, 0},
		{"the first connected serves", func() *replicaSelector { return selectorWithRTTs(80 * ms) }, 0, 1},
		{"one fast probe is not enough", func() *replicaSelector { return selectorWithRTTs(80*ms, 10*ms) }, 0, 1},
		{"three in a row are", func() *replicaSelector {
			s := selectorWithRTTs(80*ms, 10*ms)
			s.probe(2, 80*ms, 10*ms)
			return s
		}, 0, 2},
		{"the nearest of several nearer ones", func() *replicaSelector {
			s := selectorWithRTTs(80*ms, 10*ms, 5*ms)
			s.probe(2, 80*ms, 10*ms, 5*ms)
			return s
		}, 0, 3},
		{"nearer by ratio but not by margin", func() *replicaSelector {
			s := selectorWithRTTs(2*ms, 500*time.Microsecond)
			s.probe(9, 2*ms, 500*time.Microsecond)
			return s
		}, 0, 1},
		{"nearer by margin but not by ratio", func() *replicaSelector {
			s := selectorWithRTTs(100*ms, 80*ms)
			s.probe(9, 100*ms, 80*ms)
			return s
		}, 0, 1},
		{"a run is broken by the current one's good probe", func() *replicaSelector {
			s := selectorWithRTTs(50*ms, 30*ms)
			s.probe(1, 50*ms, 30*ms)
			s.recordRTT(1, 1*ms) // smoothed to 38 ms, so 30 ms is no longer clearly nearer
			s.recordRTT(2, 30*ms)
			return s
		}, 0, 1},
		{"an unmeasured replica does not attract", func() *replicaSelector { return selectorWithRTTs(80*ms, 0) }, 0, 1},
		{"the current one is lost", func() *replicaSelector {
			s := selectorWithRTTs(10*ms, 80*ms, 40*ms)
			s.remove(1)
			return s
		}, 0, 3},
		{"the current one drains", func() *replicaSelector {
			s := selectorWithRTTs(10*ms, 80*ms, 40*ms)
			s.setDraining(1, true)
			return s
		}, 0, 3},
		{"the only one drains: it can at least refuse", func() *replicaSelector {
			s := selectorWithRTTs(10 * ms)
			s.setDraining(1, true)
			return s
		}, 0, 1},
		{"the current one is silent", func() *replicaSelector {
			s := selectorWithRTTs(10*ms, 80*ms)
			s.setProbeAge(1, 1500*ms)
			return s
		}, 0, 2},
		{"a short silence is none", func() *replicaSelector {
			s := selectorWithRTTs(10*ms, 80*ms)
			s.setProbeAge(1, 60*ms)
			return s
		}, 0, 1},
		{"an open probe makes the current one look as far as it has taken", func() *replicaSelector {
			s := selectorWithRTTs(10*ms, 80*ms)
			s.setProbeAge(1, 400*ms)
			for range 3 {
				s.recordRTT(2, 80*ms)
			}
			return s
		}, 0, 2},
		{"the current one is held", func() *replicaSelector {
			s := selectorWithRTTs(10*ms, 80*ms)
			s.penalize(1, testTime(0))
			return s
		}, 1999 * ms, 2},
		{"a hold ends", func() *replicaSelector {
			s := selectorWithRTTs(10*ms, 80*ms)
			s.penalize(1, testTime(0))
			return s
		}, 2000 * ms, 1},
		{"the second hold is twice as long", func() *replicaSelector {
			s := selectorWithRTTs(10*ms, 80*ms)
			s.penalize(1, testTime(-2*time.Second))
			s.penalize(1, testTime(0))
			return s
		}, 3999 * ms, 2},
		{"a current hold is not extended", func() *replicaSelector {
			s := selectorWithRTTs(10*ms, 80*ms)
			s.penalize(1, testTime(0))
			s.penalize(1, testTime(ms))
			return s
		}, 2000 * ms, 1},
		{"service between makes the next hold short", func() *replicaSelector {
			s := selectorWithRTTs(10*ms, 80*ms)
			s.penalize(1, testTime(-2*time.Second))
			s.resetPenalty(1)
			s.penalize(1, testTime(0))
			return s
		}, 2000 * ms, 1},
		{"held is better than draining, draining than silent", func() *replicaSelector {
			s := selectorWithRTTs(10*ms, 20*ms, 30*ms)
			s.setProbeAge(1, 2*time.Second)
			s.setDraining(2, true)
			s.penalize(3, testTime(0))
			return s
		}, 0, 3},
		{"all are silent: stay", func() *replicaSelector {
			s := selectorWithRTTs(80*ms, 10*ms)
			s.setProbeAge(1, 2*time.Second)
			s.setProbeAge(2, 2*time.Second)
			return s
		}, 0, 1},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s := test.play()
			if got := s.choose(testTime(test.when)); got != test.want {
				t.Errorf("chose %d, want %d: %+v", got, test.want, s.replicas)
			}
		})
	}
}

func TestSelectorReturnsAfterDraining(t *testing.T) {
	s := selectorWithRTTs(10*ms, 80*ms)
	s.setDraining(1, true)
	if got := s.choose(testTime(0)); got != 2 {
		t.Fatalf("chose %d while 1 drains, want 2", got)
	}
	s.setDraining(1, false)
	for round := range 3 {
		if got := s.choose(testTime(0)); got != 2 {
			t.Fatalf("came back after %d probes, want 3", round)
		}
		s.probe(1, 10*ms, 80*ms)
	}
	if got := s.choose(testTime(0)); got != 1 {
		t.Fatalf("chose %d, want 1 again", got)
	}
}

func TestSelectorForgetsOldMeasurements(t *testing.T) {
	s := selectorWithRTTs(10*ms, 80*ms)
	s.remove(1)
	s.choose(testTime(0))
	s.add(1)
	if got := s.choose(testTime(0)); got != 2 {
		t.Fatalf("chose %d, whose distance is no longer known, want 2", got)
	}
}

func TestSelectorDoesNotFlap(t *testing.T) {
	s := selectorWithRTTs(40*ms, 40*ms)
	moves := 0
	last := s.choose(testTime(0))
	for round := range 1000 {
		jitter := time.Duration(round%7) * ms
		s.recordRTT(1, 40*ms+jitter)
		s.recordRTT(2, 46*ms-jitter)
		if now := s.choose(testTime(0)); now != last {
			last = now
			moves++
		}
	}
	if moves > 0 {
		t.Errorf("moved %d times between equals", moves)
	}
}

func TestSelectorAlternative(t *testing.T) {
	s := selectorWithRTTs(10*ms, 80*ms, 40*ms)
	if got := s.bestHealthyExcept(1, testTime(0)); got != 3 {
		t.Errorf("instead of 1: %d, want 3", got)
	}
	if got := s.bestHealthyExcept(3, testTime(0)); got != 1 {
		t.Errorf("instead of 3: %d, want the current one, 1", got)
	}
	s.setDraining(2, true)
	s.penalize(3, testTime(0))
	if got := s.bestHealthyExcept(1, testTime(0)); got != 0 {
		t.Errorf("no other replica is healthy, but got %d", got)
	}
}
