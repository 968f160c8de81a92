package replica_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

func (c *testCluster) snapshot(i int, ttl time.Duration) epaxos.ProposalID {
	control := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: uint64(ttl.Milliseconds())}
	return c.propose(i, epaxos.Request{Payload: wire.AppendControl(nil, &control)}, control.Footprint())
}

// snapshotID returns the ID of an executed snapshot.
func (c *testCluster) snapshotID(id epaxos.ProposalID) epaxos.InstanceID {
	c.t.Helper()
	snapshot, err := wire.DecodeSnapshotID(c.mustAnswer(id).Result)
	require.NoError(c.t, err)
	return snapshot.Instance
}

func (c *testCluster) readSnapshot(i int, snapshot epaxos.InstanceID) epaxos.ProposalID {
	c.t.Helper()
	c.lastProposal++
	read := replica.Request{Proposal: c.lastProposal, Consistency: wire.SnapshotConsistency, Snapshot: snapshot}
	require.NoError(c.t, c.nodes[i].Read(c.now, read))
	return c.lastProposal
}

// dumpSnapshot reads a complete state and closes it.
func dumpSnapshot(t *testing.T, past storage.Snapshot) string {
	t.Helper()
	defer past.Close()
	var all strings.Builder
	err := storage.ScanValues(past, nil, nil, func(key, value []byte) error {
		fmt.Fprintf(&all, "%q=%q;", key, value)
		return nil
	})
	if err != nil {
		t.Fatalf("violation of durability: the state at a snapshot: %v", err)
	}
	return all.String()
}

// stateAtSnapshot reads the state at a snapshot from a replica.
func (c *testCluster) stateAtSnapshot(i int, snapshot epaxos.InstanceID) (string, error) {
	c.t.Helper()
	id := c.readSnapshot(i, snapshot)
	c.runFor(0)
	a := c.mustAnswer(id)
	if a.SnapshotErr != nil {
		return "", a.SnapshotErr
	}
	return dumpSnapshot(c.t, a.Snapshot), nil
}

func (c *testCluster) checkSnapshotGone(i int, snapshot epaxos.InstanceID, reason string) {
	c.t.Helper()
	content, err := c.stateAtSnapshot(i, snapshot)
	if !errors.Is(err, snapshots.ErrGone) || !strings.Contains(err.Error(), reason) {
		c.t.Errorf("replica %d shows %q, %v; want it gone: %s", i+1, content, err, reason)
	}
}

// A snapshot must include all writes that were confirmed before it, but no writes that were requested after it. Each
// replica that has executed it must keep its state until it expires.
func TestSnapshot(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(0, "a", "before")
	c.runFor(time.Second)
	asked := c.snapshot(1, 10*time.Second)
	c.runFor(0)
	snapshot := c.snapshotID(asked)
	c.put(2, "a", "after")
	c.put(2, "b", "after")
	c.runFor(2 * time.Second)
	first, err := c.stateAtSnapshot(0, snapshot)
	if err != nil || !strings.Contains(first, "before") || strings.Contains(first, "after") {
		t.Fatalf("violation of linearizability: the snapshot shows %s, %v", first, err)
	}
	for i := range c.nodes {
		if content, err := c.stateAtSnapshot(i, snapshot); err != nil || content != first {
			t.Errorf("violation of agreement: replica %d shows %s, %v", i+1, content, err)
		}
		if s := c.nodes[i].Status().Snapshots; len(s) != 1 || s[0].ID != snapshot || s[0].TimeLeft <= 0 || s[0].BytesSavedSince == 0 {
			t.Errorf("replica %d reports %+v", i+1, s)
		}
	}
	c.releaseSnapshot(2, snapshot)
	c.releaseSnapshot(2, snapshot)
	c.checkSnapshotGone(2, snapshot, "released")
	c.crash(0)
	c.exchangeHellos()
	c.runFor(time.Second)
	c.checkSnapshotGone(0, snapshot, "has restarted since")
	if content, err := c.stateAtSnapshot(1, snapshot); err != nil || content != first {
		t.Errorf("violation of durability: it shows %s, %v", content, err)
	}
	c.runFor(10 * time.Second)
	c.checkSnapshotGone(1, snapshot, "it has expired")
	c.checkSnapshotGone(1, epaxos.InstanceID{Epoch: 1, Replica: 9, Slot: 1}, "does not exist")
}

// If a read of a snapshot has to wait for another turn, it must not keep the state after the snapshot has expired.
func TestSnapshotIsReleased(t *testing.T) {
	c := newTestCluster(t, 1)
	c.configs[0].TurnWork = 1
	c.crash(0)
	asked := c.snapshot(0, time.Minute)
	c.runFor(0)
	snapshot, group := c.snapshotID(asked), c.stores[0].LastGroup()
	c.put(0, "a", "after")
	c.runFor(time.Second)
	c.read(0, "a", wire.Stale, wire.ReadToken{})
	read := c.readSnapshot(0, snapshot)
	c.turn(0)
	if _, answered := c.answers[read]; answered {
		t.Fatal("one turn serves both reads: the test shows nothing")
	}
	c.runFor(0)
	dumpSnapshot(t, c.mustAnswer(read).Snapshot)
	c.releaseSnapshot(0, snapshot)
	if past, err := c.stores[0].At(group); !errors.Is(err, storage.ErrGone) {
		past.Close()
		t.Errorf("violation of bounds: the state at a snapshot that was released stays readable: %v", err)
	}
}

// If a replica has not executed a snapshot yet, its reads must wait. After a while, the clients must be sent to other
// replicas.
func TestReadWaitsForSnapshot(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(0, "a", "before")
	c.runFor(time.Second)
	c.drop = func(e epaxos.Envelope) bool {
		_, commit := e.Message.(epaxos.Commit)
		_, gossip := e.Message.(epaxos.Gossip)
		return (commit || gossip) && e.To == 3
	}
	asked := c.snapshot(0, time.Minute)
	c.runFor(0)
	snapshot := c.snapshotID(asked)
	read := c.readSnapshot(2, snapshot)
	c.runFor(0)
	if a, early := c.answers[read]; early {
		t.Fatalf("replica 3 answers %+v before it has executed the snapshot", a)
	}
	c.drop = nil
	c.runFor(time.Second / 2)
	c.drop = func(e epaxos.Envelope) bool { return e.To == 3 }
	if a, answered := c.answers[read]; !answered {
		c.runFor(2 * time.Second)
		a = c.mustAnswer(read)
		if !errors.Is(a.SnapshotErr, snapshots.ErrNotExecuted) {
			t.Errorf("it is answered with %+v", a)
		}
	} else if a.Snapshot != nil {
		a.Snapshot.Close()
	}
	again := c.snapshot(1, time.Minute)
	c.runFor(0)
	read = c.readSnapshot(2, c.snapshotID(again))
	c.runFor(3 * time.Second)
	if a := c.mustAnswer(read); !errors.Is(a.SnapshotErr, snapshots.ErrNotExecuted) {
		t.Errorf("replica 3 cannot know of the snapshot, and answers %+v", a)
	}
	if err := c.nodes[2].Read(c.now, replica.Request{
		Proposal: 1 << 40, Consistency: wire.SnapshotConsistency, Snapshot: epaxos.InstanceID{Epoch: 2, Replica: 1, Slot: 1},
	}); !errors.Is(err, replica.ErrBehind) {
		t.Errorf("a snapshot of an epoch to come: %v", err)
	}
}

// proposeConcurrently lets two replicas propose their pending requests before either receives the other's messages.
func (c *testCluster) proposeConcurrently(member, other int) {
	c.t.Helper()
	var sent []epaxos.Envelope
	for _, i := range []int{member, other} {
		messages, err := c.nodes[i].Save(c.now)
		require.NoError(c.t, err)
		sent = append(sent, slices.Clone(messages)...)
	}
	for _, e := range sent {
		if !c.drop(e) {
			header := wire.FrameHeader(c.nodes[e.From-1].LogPosition())
			c.nodes[e.To-1].Deliver(c.now, e.From, header, []epaxos.Message{e.Message})
		}
	}
}

// A snapshot before a Reconfigure in the same component shows the state without the new members.
func TestSnapshotBeforeTheEndOfAnEpoch(t *testing.T) {
	c := newTestCluster(t, 3)
	for range 5 { // the lowest slots of a component are executed first
		c.put(1, "a", "before")
		c.runFor(0)
	}
	c.runFor(time.Second)
	c.drop = func(e epaxos.Envelope) bool { // so that each fast quorum includes a voter that knows the other command
		_, ok := e.Message.(epaxos.PreAccept)
		return ok && e.To == 3
	}
	snapshot := c.snapshot(0, time.Minute)
	end := c.reconfigure(1, func(m *wire.Members) { m.E = 0 })
	c.proposeConcurrently(0, 1)
	c.runFor(time.Second)
	c.drop = nil
	late := c.snapshot(2, time.Minute)
	c.runFor(2 * time.Second)
	c.mustAnswer(end)
	if got := c.epochs(); got[0] != 2 {
		t.Fatalf("epochs %v", got)
	}
	first, second := c.snapshotID(snapshot), c.snapshotID(late)
	if first.Epoch != 1 || second.Epoch != 2 {
		t.Fatalf("the snapshots are %v and %v: the test shows nothing", first, second)
	}
	c.put(0, "a", "after")
	c.runFor(time.Second)
	for _, snapshot := range []epaxos.InstanceID{first, second} {
		want, err := c.stateAtSnapshot(0, snapshot)
		if err != nil || strings.Contains(want, "members") != (snapshot == second) || strings.Contains(want, "after") {
			t.Fatalf("snapshot %v shows %s, %v", snapshot, want, err)
		}
		for i := range c.nodes {
			if content, err := c.stateAtSnapshot(i, snapshot); err != nil || content != want {
				t.Errorf("violation of agreement: at %v replica %d shows %s, %v, want %s", snapshot, i+1, content, err, want)
			}
		}
	}
}

// A client must be able to keep a snapshot for as long as it is needed, even if a lot is written in the meantime.
func TestExtendSnapshot(t *testing.T) {
	c := newTestCluster(t, 3)
	for i := range c.nodes {
		c.configs[i].Snapshots = snapshots.Config{SavedBytesMax: 200 << 10}
		c.crash(i)
	}
	c.exchangeHellos()
	c.runFor(time.Second)
	asked := c.snapshot(0, time.Second)
	c.runFor(0)
	snapshot := c.snapshotID(asked)
	for range 10 {
		c.put(0, "a", strings.Repeat("x", 60<<10))
		c.runFor(500 * time.Millisecond)
		require.NoError(t, c.nodes[0].ExtendSnapshot(c.now, snapshot, time.Second))
	}
	if _, err := c.stateAtSnapshot(0, snapshot); err != nil {
		t.Errorf("a snapshot that was extended: %v", err)
	}
	c.checkSnapshotGone(1, snapshot, "too much has been written")
	if err := c.nodes[1].ExtendSnapshot(c.now, snapshot, time.Second); !errors.Is(err, snapshots.ErrGone) {
		t.Errorf("a snapshot that is gone is extended: %v", err)
	}
	c.runFor(2 * time.Second)
	c.checkSnapshotGone(0, snapshot, "it has expired")
}

// The number of snapshots must be limited, as well as their size and the disk space that has to remain free.
func TestSnapshotsAreBounded(t *testing.T) {
	c := newTestCluster(t, 3)
	for i := range c.nodes {
		c.configs[i].Snapshots = snapshots.Config{CountMax: 2, SavedBytesMax: 200 << 10}
		c.crash(i)
	}
	c.configs[1].Snapshots.CountMax = 1
	c.crash(1)
	c.exchangeHellos()
	c.runFor(time.Second)
	ask := func() epaxos.InstanceID {
		t.Helper()
		asked := c.snapshot(0, time.Minute)
		c.runFor(0)
		return c.snapshotID(asked)
	}
	first, second := ask(), ask()
	c.checkSnapshotGone(1, second, "maximum number of snapshots")
	for _, i := range []int{0, 2} {
		if _, err := c.stateAtSnapshot(i, second); err != nil {
			t.Errorf("replica %d: %v", i+1, err)
		}
	}
	control := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: 1000}
	request := epaxos.Request{Payload: wire.AppendControl(nil, &control)}
	if err := c.nodes[0].Propose(c.now, newRequest(1<<40, request, control.Footprint())); !errors.Is(err, snapshots.ErrTooMany) {
		t.Errorf("a third snapshot: %v", err)
	}
	c.stores[2].SetFull(true)
	full := c.put(0, "a", strings.Repeat("x", 60<<10))
	c.runFor(time.Second)
	c.mustAnswer(full)
	if c.nodes[2].DiskFull() == nil {
		t.Fatal("the disk of replica 3 is not full: the test shows nothing")
	}
	read := replica.Request{Consistency: wire.SnapshotConsistency, Snapshot: first}
	if err := c.nodes[2].Read(c.now, read); !errors.Is(err, replica.ErrDiskFull) {
		t.Errorf("a read at a replica with a full disk: %v", err)
	}
	c.stores[2].SetFull(false)
	c.runFor(time.Second)
	c.checkSnapshotGone(2, first, "disk is too full")
	if _, err := c.stateAtSnapshot(0, first); err != nil {
		t.Errorf("replica 1: %v", err)
	}
	c.put(0, "a", strings.Repeat("y", 60<<10))
	c.runFor(2 * time.Second)
	c.checkSnapshotGone(1, first, "too much has been written") // the read has renewed the limit at replica 1
}

// If a replica installs a whole state, its snapshots must be dropped.
func TestStateTransferDropsSnapshots(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.put(0, "a", "1")
	c.runFor(time.Second)
	asked := c.snapshot(0, time.Hour)
	c.runFor(time.Second)
	snapshot := c.snapshotID(asked)
	c.isolate(3)
	c.overwrite(300, 1)
	c.drop = nil
	c.exchangeHellos()
	c.runFor(time.Minute)
	if got := c.epochs(); got[2] != got[0] || c.nodes[2].Status().Transfer.CompletedRounds == 0 {
		t.Fatalf("epochs %v, %+v: the test shows nothing", got, c.nodes[2].Status().Transfer)
	}
	c.checkSnapshotGone(2, snapshot, "received a new state")
}

func (c *testCluster) releaseSnapshot(i int, snapshot epaxos.InstanceID) {
	c.t.Helper()
	require.NoError(c.t, c.nodes[i].ExtendSnapshot(c.now, snapshot, 0))
}

// Installing changes must end all snapshots, like a full copy. Neither their byte limit nor a revocation would see what
// these changes write (rules Q6 and U13).
func TestInstalledChangesEndSnapshots(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(3, "before") // an empty store has no base
	c.snapshot(0, 10*time.Minute)
	c.runFor(time.Second)
	require.Len(t, c.nodes[2].Status().Snapshots, 1)
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) {
		m.Voters, m.Learners, m.F, m.E = m.Voters[:2], m.Voters[2:], 0, 0
	}))
	c.put(0, "a", "after")
	c.runFor(5 * time.Second)
	c.checkSameState(0, 2)
	require.Empty(t, c.nodes[2].Status().Snapshots)
}

func TestFastWriterDoesNotEndABackup(t *testing.T) {
	c := newTestCluster(t, 1)
	c.configs[0].Snapshots.SavedBytesMax = 100 << 10
	c.crash(0)
	created := c.snapshot(0, time.Minute)
	for range 20 {
		c.put(0, "k", string(make([]byte, 10<<10)))
		c.runFor(200 * time.Millisecond)
		_, err := c.stateAtSnapshot(0, c.snapshotID(created))
		require.NoError(t, err, "violation of progress: the backup fails")
	}
}

func TestDeniedBackupDoesNotRenewASnapshot(t *testing.T) {
	c := newTestCluster(t, 1)
	c.configs[0].Snapshots.SavedBytesMax = 100 << 10
	c.crash(0)
	c.setUser(wire.User{Name: "shop", Write: []string{"shop/"}})
	created := c.snapshot(0, time.Minute)
	for range 40 {
		c.put(0, "k", string(make([]byte, 10<<10)))
		c.runFor(200 * time.Millisecond)
		c.lastProposal++
		require.NoError(t, c.nodes[0].Read(c.now, replica.Request{
			Proposal: c.lastProposal, User: "shop", Consistency: wire.SnapshotConsistency, Snapshot: c.snapshotID(created),
		}))
		c.runFor(0)
		require.Equal(t, state.Forbidden, c.mustAnswer(c.lastProposal).Status)
	}
	require.Empty(t, c.nodes[0].Status().Snapshots, "violation of boundedness: a restricted user keeps the snapshot")
}
