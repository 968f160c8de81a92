package replica_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
)

const comparePeriod = 4 * time.Second

// newComparingCluster starts one replica for each letter. Replicas with the same letter have the same state.
func newComparingCluster(t *testing.T, states string) *testCluster {
	c := newTestCluster(t, len(states))
	for i := range states {
		c.configs[i].ComparePeriod = comparePeriod
		c.crash(i)
		c.nodes[i].State().Put(epaxos.SpaceControl, "letter", []byte{states[i]})
	}
	c.exchangeHellos()
	return c
}

// runComparison lets time pass, and returns what each replica has concluded.
func (c *testCluster) runComparison(d time.Duration) string {
	outcomes := make([]string, len(c.nodes))
	for end := c.now + d; c.now < end; c.now += 50 * time.Millisecond {
		for i, n := range c.nodes {
			if n == nil {
				continue
			}
			n.Tick(c.now)
			switch r := n.Status().Comparison; {
			case errors.Is(n.Flush(), replica.ErrDiverged):
				outcomes[i], c.nodes[i] = "retired", nil
			case r.InMajority:
				outcomes[i] = fmt.Sprintf("%d:%d", len(r.EqualVoters), len(r.DifferentVoters))
			case len(r.DifferentVoters) > 0:
				outcomes[i] = "alarm"
			default:
				outcomes[i] = "none"
			}
		}
		c.runFor(0)
	}
	return fmt.Sprint(outcomes)
}

func TestDivergedMinorityRetires(t *testing.T) {
	for _, test := range []struct{ states, want string }{
		{"a", "[1:0]"},
		{"aaa", "[3:0 3:0 3:0]"},
		{"baa", "[retired 2:1 2:1]"},
		{"abc", "[alarm alarm alarm]"},
		{"aabb", "[alarm alarm alarm alarm]"},
		{"ababa", "[3:2 retired 3:2 retired 3:2]"},
	} {
		if got := newComparingCluster(t, test.states).runComparison(comparePeriod); got != test.want {
			t.Errorf("violation of agreement: states %s: got %s, want %s", test.states, got, test.want)
		}
	}
}

// Replica 3 misses its peers' checksums for the second snapshot, and must not use those for the first one instead.
// Snapshots that clients keep must not prevent a comparison.
func TestCompareOnlyAtTheSameSnapshot(t *testing.T) {
	c := newComparingCluster(t, "aaa")
	for range snapshots.DefaultCountMax {
		c.snapshot(0, time.Hour)
		c.runFor(0)
	}
	c.runComparison(time.Second)
	first := c.nodes[0].Status().Comparison.Sum
	c.put(0, "key", "value")
	c.drop = func(e epaxos.Envelope) bool { _, ok := e.Message.(epaxos.Checksum); return ok && e.To == 3 }
	if got := c.runComparison(comparePeriod); got != "[3:0 3:0 3:0]" {
		t.Fatalf("violation of agreement: got %s", got)
	}
	if c.nodes[0].Status().Comparison.Sum == first || c.nodes[2].Status().Comparison.Sum != first {
		t.Error("want a new result at replica 1, and the old one at replica 3")
	}
}
