package replica_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

// One of three replicas must be able to continue alone with all commands that it has executed. It must report the
// commands that it has seen but cannot execute.
func TestForceContinuesAloneAndReportsLosses(t *testing.T) {
	c := newTestCluster(t, 3).withoutHomes()
	c.put(0, "a", "kept")
	c.runFor(2 * time.Second)
	// The second replica receives the PreAccept of a command, but never its decision.
	c.drop = func(e epaxos.Envelope) bool {
		_, proposal := e.Message.(epaxos.PreAccept)
		return e.To == 2 && !proposal
	}
	c.put(0, "a", "lost")
	c.runFor(2 * time.Second)
	for i := range c.nodes {
		c.stores[i] = c.stores[i].Crash(false)
	}
	config := c.configs[1]
	config.Store = c.stores[1]
	s, err := replica.OpenSurvivor(config)
	require.NoError(t, err)
	if len(s.LostCommands) != 3 || s.LostCommands[0].Replica != 1 || s.LostCommands[0].Missing != 1 || s.LostCommands[0].From != s.LostCommands[0].To ||
		s.LostCommands[1].Missing != 0 || s.LostCommands[2].Missing != 0 || s.NewestEpoch != 1 || s.Role != replica.Voter {
		t.Errorf("the losses: %+v", s)
	}
	before := c.stores[1].LastGroup()
	if again, err := replica.OpenSurvivor(config); err != nil || c.stores[1].LastGroup() != before {
		t.Errorf("to look has changed something: %+v, %v", again, err)
	}
	const lineage = 7 << 11 // its versions begin at 7
	members, err := s.ForceNewEpoch(lineage)
	if err != nil || members.Epoch != 2 || len(members.Voters) != 1 || members.F != 0 || members.NextReplica != 4 ||
		members.LineageID != lineage {
		t.Fatalf("%+v, %v", members, err)
	}
	c.nodes = []*replica.Node{nil, nil, nil}
	c.stores[1] = c.stores[1].Crash(false) // the new epoch must survive a crash
	c.configs[1].Store = c.stores[1]
	c.start(1)
	if m, role := c.nodes[1].Members(); m.Epoch != 2 || role != replica.Voter || !c.nodes[1].ProbationOver() {
		t.Fatalf("alone: %+v, %v", m, role)
	}
	get := func(key string) wire.Result {
		return c.awaitResult(c.submitOp(1, wire.Op{Kind: wire.OpGet, Key: []byte(key)}, wire.Linearizable))
	}
	require.Equal(t, wire.Result{Status: wire.OpOK, Found: true, Value: []byte("kept"), Version: 7}, get("a"))
	for _, key := range []string{"a", "unknown to the survivor"} {
		c.awaitResult(c.put(1, key, "new"))
		require.EqualValues(t, 8, get(key).Version, "the version of a lost write must not occur again")
	}
}

// A replica that continues alone must execute as many commands as possible, regardless of how long this takes.
func TestForceKeepsWhatWasDecided(t *testing.T) {
	c := newTestCluster(t, 3)
	for _, value := range []string{"first", "second", "third"} {
		w := c.put(0, "a", value)
		c.runFor(0)
		c.mustAnswer(w)
	}
	c.nodes = []*replica.Node{nil, nil, nil}
	c.stores[0] = c.stores[0].Crash(false)
	c.configs[0].Store, c.configs[0].TurnWork, c.configs[0].UnsavedWritesMax = c.stores[0], 1, 1
	s, err := replica.OpenSurvivor(c.configs[0])
	require.NoError(t, err)
	if s.LostCommands[0].Missing != 0 {
		t.Errorf("violation of durability: %d writes are said to be lost", s.LostCommands[0].Missing)
	}
	_, err = s.ForceNewEpoch(7)
	require.NoError(t, err)
	c.start(0)
	if got := c.resultValue(c.readAndRun(0, "a", wire.Stale, wire.ReadToken{})); got != "third" {
		t.Errorf("violation of durability: a is %q", got)
	}
}

// Tokens that clients stored refer to the old lineage, whose last writes may be lost. So they must be rejected (rules
// H7, O8 and Q8).
func TestForceBeginsALineage(t *testing.T) {
	c := newTestCluster(t, 3).withoutHomes()
	session, lease := c.openSession(0, time.Hour), c.grantLease(0, time.Hour)
	c.execute(0, putWithLease("leased", lease))
	before := c.put(0, "a", "1")
	c.runFor(time.Second)
	token := c.mustAnswer(before).Token
	watched := c.poll(1, nil)
	for i := range c.nodes {
		c.stores[i] = c.stores[i].Crash(false)
	}
	c.configs[1].Store = c.stores[1]
	s, err := replica.OpenSurvivor(c.configs[1])
	require.NoError(t, err)
	_, err = s.ForceNewEpoch(7)
	require.NoError(t, err)
	left := c.nodes[0]
	c.nodes = []*replica.Node{nil, nil, nil}
	c.start(1)

	if err := c.nodes[1].HandleHello(c.now, left.Hello(2)); err == nil || !strings.Contains(err.Error(), "lineage") {
		t.Errorf("a replica that was left behind: %v", err)
	}
	read := replica.Request{
		Footprint: epaxos.Footprint{{Mode: epaxos.Read, Key: "a"}}, Consistency: wire.SessionConsistency, Token: token,
	}
	if err := c.nodes[1].Read(c.now, read); !errors.Is(err, replica.ErrOtherLineage) {
		t.Errorf("violation of linearizability: a read by a token of the lineage before: %v", err)
	}
	lost, err := wire.DecodeWatchToken(watched.Token)
	require.NoError(t, err)
	// More commands may have been executed in the lost cluster, so the token may contain instance IDs that are used again.
	lost.Delivered = wire.InstanceSet{Epoch: 2, Columns: []wire.InstanceColumn{{Replica: 2, Prefix: 1000}}}
	if r := c.poll(1, wire.AppendWatchToken(nil, &lost)); !r.Resync {
		t.Errorf("violation of linearizability: a watch by a token of the lineage before: %+v", r)
	}
	c.put(1, "a", "2")
	if again := c.poll(1, c.poll(1, watched.Token).Token); len(again.Events) != 2 || !again.StateComplete {
		t.Errorf("after resync comes the state, not %+v", again)
	}
	late := c.increment(1, session, 1)
	c.runFor(0)
	if a := c.mustAnswer(late); a.Status != state.SessionGone {
		t.Errorf("a request of a session of the lineage before: %+v", a)
	}
	if !c.exists(1, "leased") {
		t.Error("the key is gone before its lease")
	}
	c.runFor(5 * time.Second)
	if c.exists(1, "leased") {
		t.Error("violation of progress: a lease of the lineage before does not end, and nobody can keep it alive")
	}
}

// poll requests the changes of all keys. If there are none yet, an empty result is returned.
func (c *testCluster) poll(i int, token []byte) wire.WatchResult {
	c.t.Helper()
	return c.pollWith(i, wire.WatchRequest{Token: token})
}

func (c *testCluster) pollWith(i int, request wire.WatchRequest) wire.WatchResult {
	c.t.Helper()
	c.lastProposal++
	poll := replica.Poll{Proposal: c.lastProposal, Request: request}
	require.NoError(c.t, c.nodes[i].Watch(c.now, poll))
	c.runFor(0)
	answer, answered := c.answers[c.lastProposal]
	if !answered {
		return wire.WatchResult{}
	}
	result, err := wire.DecodeWatchResult(answer.Result)
	require.NoError(c.t, err)
	return result
}

// A directory without a state must not be used to continue a cluster.
func TestForceRefusesNonMembers(t *testing.T) {
	config := configOf(9, memstore.New(memstore.Options{}), 3)
	if _, err := replica.OpenSurvivor(config); !errors.Is(err, replica.ErrNoSurvivor) {
		t.Errorf("a replica without a state: %v", err)
	}
	// This replica was removed, so its state is outdated.
	c := newTestCluster(t, 3)
	c.reconfigure(0, func(m *wire.Members) { m.Voters, m.F, m.E = m.Voters[:2], 0, 0 })
	c.runFor(2 * time.Second)
	config = c.configs[2]
	config.Store = c.stores[2].Crash(false)
	if _, err := replica.OpenSurvivor(config); !errors.Is(err, replica.ErrNoSurvivor) {
		t.Errorf("a replica that was removed: %v", err)
	}
}

// The survivor had received a state of the lost cluster, and crashed before it had installed it. This state must not
// bring back the old members.
func TestForceIsNotUndoneByAStagedState(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.isolate(3)
	c.overwrite(100, 100)
	c.drop = nil
	c.exchangeHellos()
	for n := c.nodes[2]; !c.hasStagedAll(2); {
		_, err := n.Execute(c.now)
		require.NoError(t, err)
		c.now += 10 * time.Millisecond
		n.Tick(c.now)
		c.turn(0)
		c.turn(1)
		messages, err := n.Save(c.now)
		require.NoError(t, err)
		c.send(2, messages)
	}
	c.nodes = []*replica.Node{nil, nil, nil}
	c.stores[2] = c.stores[2].Crash(false)
	c.configs[2].Store = c.stores[2]
	s, err := replica.OpenSurvivor(c.configs[2])
	require.NoError(t, err)
	forced, err := s.ForceNewEpoch(7)
	require.NoError(t, err)
	c.start(2)
	id := c.put(2, "alone", "yes")
	c.runFor(time.Second)
	c.mustAnswer(id)
	members, _ := c.nodes[2].Members()
	require.Equal(t, forced, members, "violation of durability: a state of the lost cluster has replaced a write")
	require.True(t, c.exists(2, "alone"))
}

// hasStagedAll reports whether a replica has staged a complete transfer.
func (c *testCluster) hasStagedAll(i int) bool {
	note, err := c.stores[i].Staged()
	require.NoError(c.t, err)
	progress, err := wire.DecodeStagingProgress(note)
	return err == nil && progress.Complete
}
