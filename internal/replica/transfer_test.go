package replica_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// addReplica starts another replica, which is not a member yet. It is configured with the current members of the
// first replica.
func (c *testCluster) addReplica() wire.Member {
	c.t.Helper()
	i := len(c.nodes)
	store := memstore.New(memstore.Options{})
	config := configOf(epaxos.ReplicaID(i+1), store, i)
	config.WriteBackDelay = 100 * time.Millisecond
	config.Members, _ = c.nodes[0].Members()
	c.stores, c.configs, c.nodes = append(c.stores, store), append(c.configs, config), append(c.nodes, nil)
	c.start(i)
	return wire.Member{Replica: config.ID, Incarnation: 1}
}

// addVoter adds a voter and sets the largest possible quorums.
func addVoter(m *wire.Members, member wire.Member) {
	m.Learners = slices.DeleteFunc(slices.Clone(m.Learners), func(l wire.Member) bool {
		return l.Replica == member.Replica
	})
	m.Voters = append(slices.Clone(m.Voters), member)
	m.F = (len(m.Voters) - 1) / 2
	m.E = epaxos.LargestE(len(m.Voters), m.F)
	m.NextReplica = max(m.NextReplica, member.Replica+1)
}

func addLearner(m *wire.Members, member wire.Member) {
	m.Learners = append(slices.Clone(m.Learners), member)
	m.NextReplica = max(m.NextReplica, member.Replica+1)
}

func (c *testCluster) role(i int) replica.Role {
	_, role := c.nodes[i].Members()
	return role
}

// checkSameState checks that all states are equal, byte for byte.
func (c *testCluster) checkSameState(stores ...int) {
	c.t.Helper()
	for _, i := range stores {
		require.NoError(c.t, c.nodes[i].Flush())
	}
	want := dumpStore(c.t, c.stores[stores[0]])
	for _, i := range stores[1:] {
		if got := dumpStore(c.t, c.stores[i]); !slices.Equal(got, want) {
			c.t.Fatalf("violation of order: the states of replicas %d and %d differ:\n%q\n%q", stores[0]+1, i+1, want, got)
		}
	}
}

func dumpStore(t *testing.T, s *memstore.Store) (all []string) {
	t.Helper()
	err := storage.ScanValues(s, nil, nil, func(key, value []byte) error {
		all = append(all, fmt.Sprintf("%q=%x", key, value))
		return nil
	})
	require.NoError(t, err)
	return all
}

// putKeys writes some keys at each voter.
func (c *testCluster) putKeys(count int, value string) {
	for k := range count {
		c.put(k%3, fmt.Sprintf("key%03d", k), value)
	}
	c.runFor(time.Second)
}

// If a replica is added as a voter, it must receive the state at the beginning of the epoch, and then be able to vote.
func TestJoinAsVoter(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(30, "before")
	member := c.addReplica()
	change := c.reconfigure(0, func(m *wire.Members) { addVoter(m, member) })
	c.runFor(time.Second)
	c.mustAnswer(change)
	c.putKeys(30, "after")
	c.exchangeHellos()
	c.runFor(5 * time.Second)
	c.exchangeHellos()
	c.runFor(5 * time.Second)
	if c.role(3) != replica.Voter || !c.nodes[3].ProbationOver() {
		t.Fatalf("it is a %v, admitted: %v; %+v", c.role(3), c.nodes[3].ProbationOver(), c.nodes[3].Status().Transfer)
	}
	id := c.put(3, "own", "value")
	c.runFor(3 * time.Second)
	c.mustAnswer(id)
	c.checkSameState(0, 1, 2, 3)
	for i, store := range c.stores {
		if held := store.Held(); held > 0 {
			t.Errorf("replica %d holds group %d though all have begun", i+1, held)
		}
	}
}

// A learner must follow its source, stop at the beginning of the epoch that promotes it, and vote in it.
func TestLearnerFollowsAndIsPromoted(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(30, "before")
	member := c.addReplica()
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, member) }))
	c.exchangeHellos()
	c.runFor(3 * time.Second)
	c.exchangeHellos()
	if c.role(3) != replica.Learner || !c.nodes[3].ProbationOver() {
		t.Fatalf("it is a %v, admitted: %v; %+v", c.role(3), c.nodes[3].ProbationOver(), c.nodes[3].Status().Transfer)
	}
	c.putKeys(60, "later")
	c.runFor(3 * time.Second)
	c.checkSameState(0, 3)
	c.awaitReconfigure(c.reconfigure(1, func(m *wire.Members) { addVoter(m, member) }))
	c.putKeys(20, "promoted")
	c.runFor(5 * time.Second)
	if c.role(3) != replica.Voter {
		t.Fatalf("it is a %v; %+v", c.role(3), c.nodes[3].Status().Transfer)
	}
	id := c.put(3, "own", "value")
	c.runFor(time.Second)
	c.mustAnswer(id)
	c.checkSameState(0, 1, 2, 3)
}

// awaitReconfigure waits until a change has taken effect.
func (c *testCluster) awaitReconfigure(id epaxos.ProposalID) {
	c.t.Helper()
	c.runFor(time.Second)
	result, err := wire.DecodeControlResult(c.mustAnswer(id).Result)
	if err != nil || result.RefusalReason != "" {
		c.t.Fatalf("%+v, %v", result, err)
	}
}
