package replica_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// restoreAlone replaces the cluster by one replica in a new lineage, with the state that the disk of this replica has.
func (c *testCluster) restoreAlone(i int, lineage epaxos.LineageID) {
	merged, err := c.mergeCopies(i)
	require.NoError(c.t, err)
	clear(c.nodes)
	c.stores[i] = memstore.New(memstore.Options{})
	config := &c.configs[i]
	self, _, _ := merged.Members.Find(config.ID)
	config.Store = c.stores[i]
	config.Members = wire.Members{
		Epoch: 1, Format: merged.Members.Format, Voters: []wire.Member{self}, NextReplica: config.ID + 1, LineageID: lineage,
	}
	first := replica.NewFirstState(config.Store, config.Machine, lineage, replica.FirstAccess{Admin: wire.FirstUser})
	require.NoError(c.t, storage.ScanValues(merged.Store, nil, nil, func(key, value []byte) error {
		return first.Add(bytes.Clone(key), bytes.Clone(value))
	}))
	require.NoError(c.t, first.Finish())
	c.start(i)
}

// Rule J9.
func TestVersionsOfALostWriteDoNotOccurAgain(t *testing.T) {
	c := newTestCluster(t, 3).withoutHomes()
	c.put(0, "a", "kept")
	c.runFor(2 * time.Second)
	c.nodes[1] = nil
	c.put(0, "a", "lost")
	c.put(0, "b", "lost")
	c.runFor(2 * time.Second)
	c.restoreAlone(1, 7<<11) // its versions begin at 7
	get := func(key string) wire.Result {
		return c.awaitResult(c.submitOp(1, wire.Op{Kind: wire.OpGet, Key: []byte(key)}, wire.Linearizable))
	}
	require.Equal(t, wire.Result{Status: wire.OpOK, Found: true, Value: []byte("kept"), Version: 7}, get("a"))
	for _, key := range []string{"a", "b"} {
		c.awaitResult(c.put(1, key, "new"))
		require.EqualValues(t, 8, get(key).Version)
	}
}

// Tokens that clients stored refer to the old lineage, whose last writes may be lost. So they must be rejected (rules
// H7, O8 and Q8).
func TestRestoreBeginsALineage(t *testing.T) {
	c := newTestCluster(t, 3).withoutHomes()
	session, lease := c.openSession(0, time.Hour), c.grantLease(0, time.Hour)
	c.execute(0, putWithLease("leased", lease))
	before := c.put(0, "a", "1")
	c.runFor(time.Second)
	token := c.mustAnswer(before).Token
	watched := c.poll(1, nil)
	left := c.nodes[0]
	c.restoreAlone(1, 7)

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
	lost.Delivered = wire.InstanceSet{Epoch: 1, Columns: []wire.InstanceColumn{{Replica: 2, Prefix: 1000}}}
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

// Some keys of such a directory have the versions of the next lineage, and the others those of the old one.
func TestHalfForcedDirectoryIsRefused(t *testing.T) {
	mark := storage.Write{Key: append([]byte{byte(epaxos.SpaceControl)}, "forcing"...), Value: []byte{1}}
	d := newWrittenDisk(t, 1).save(wire.Group{}, mark)
	_, err := replica.New(d.Config)
	require.ErrorIs(t, err, storage.ErrFormat)
	_, err = mergeWritten(d)
	require.ErrorIs(t, err, storage.ErrFormat)
}
