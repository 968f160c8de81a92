package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// writtenDisk is the disk of one of three voters, whose log a test writes.
type writtenDisk struct {
	t *testing.T
	replica.Disk
}

func newWrittenDisk(t *testing.T, id epaxos.ReplicaID) *writtenDisk {
	config := configOf(id, memstore.New(memstore.Options{}), 3)
	return &writtenDisk{t, replica.Disk{Name: fmt.Sprintf("r%d", id), Config: config}}
}

func (d *writtenDisk) save(g wire.Group, writes ...storage.Write) *writtenDisk {
	require.NoError(d.t, d.Config.Store.Save(storage.Batch{Group: wire.AppendGroup(nil, &g), Writes: writes}))
	return d
}

func (d *writtenDisk) log(records ...epaxos.Record) *writtenDisk {
	return d.save(wire.Group{Records: records})
}

// execute logs decisions, and saves their writes and marks.
func (d *writtenDisk) execute(records ...epaxos.Record) *writtenDisk {
	return d.log(records...).executeUnlogged(records...)
}

// executeUnlogged is like execute, followed by a truncation of the records.
func (d *writtenDisk) executeUnlogged(records ...epaxos.Record) *writtenDisk {
	for _, r := range records {
		applied := state.New(d.Config.Store)
		_, err := applied.Execute(d.Config.Machine, &graph.Vertex{ID: r.ID, Command: r.Command})
		require.NoError(d.t, err)
		var writes []storage.Write
		for _, w := range applied.TakeWrites() {
			writes = append(writes, storage.Write(w))
		}
		d.save(wire.Group{Executed: []epaxos.InstanceID{r.ID}}, writes...)
	}
	return d
}

// appended returns the decision of an instance that appends a text to a key.
func appended(t *testing.T, leader epaxos.ReplicaID, slot epaxos.Slot, key, text string, deps ...epaxos.Slot) epaxos.Record {
	payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpAppend, Key: []byte(key), Value: []byte(text)})
	footprint, err := kv.Machine{}.Footprint(payload)
	require.NoError(t, err)
	vector := make(epaxos.Dependencies, 3)
	copy(vector, deps)
	return epaxos.Record{
		ID: epaxos.InstanceID{Epoch: 1, Replica: leader, Slot: slot}, Phase: epaxos.Committed, Initial: vector, Deps: vector,
		Command: &epaxos.Command{Requests: []epaxos.Request{{Payload: payload}}, Footprint: footprint},
	}
}

func asVote(r epaxos.Record) epaxos.Record {
	r.Phase = epaxos.PreAccepted
	return r
}

func mergeWritten(disks ...*writtenDisk) (*replica.Merged, error) {
	var all []replica.Disk
	for _, d := range disks {
		all = append(all, d.Disk)
	}
	return replica.Merge(all)
}

// requireValues checks the end of each stored value, which begins with its version. "" means that the key is missing.
func requireValues(t *testing.T, m *replica.Merged, want map[string]string) {
	t.Helper()
	for key, text := range want {
		value, found, err := m.Store.Get(append([]byte{byte(epaxos.SpaceState)}, key...))
		require.NoError(t, err)
		require.Equal(t, text != "", found, "violation of durability: key %s", key)
		require.Equal(t, text, string(value[max(0, len(value)-len(text)):]), "violation of order: key %s", key)
	}
}

func leftOutOf(m *replica.Merged) (all []string) {
	for _, w := range m.LeftOut {
		all = append(all, fmt.Sprintf("%s %s", w.Keys[0].Key, w.Status))
	}
	return all
}

// Rule Z2: neither disk can execute the last append by itself.
func TestMergeKeepsTheWritesOfBothVoters(t *testing.T) {
	a, b := appended(t, 1, 1, "k", "a"), appended(t, 2, 1, "other", "b")
	c := appended(t, 2, 2, "k", "c", 1, 1)
	m, err := mergeWritten(newWrittenDisk(t, 1).execute(a), newWrittenDisk(t, 2).execute(b).log(c))
	require.NoError(t, err)
	requireValues(t, m, map[string]string{"k": "ac", "other": "b"})
	require.Empty(t, m.LeftOut)
	require.False(t, m.HasLaterEpoch)
}

// Rule Z4: a vote is not executed, and neither is a commit that waits for it, or for a slot that nobody knows.
func TestMergeListsWhatItCannotExecute(t *testing.T) {
	vote := asVote(appended(t, 3, 1, "k", "vote"))
	blocked, unrelated := appended(t, 1, 1, "k", "blocked", 0, 0, 1), appended(t, 1, 2, "unrelated", "x", 0, 0, 1)
	afterGap := appended(t, 1, 3, "late", "x", 0, 0, 2)
	m, err := mergeWritten(newWrittenDisk(t, 1).log(blocked, unrelated, afterGap), newWrittenDisk(t, 2).log(vote))
	require.NoError(t, err)
	requireValues(t, m, map[string]string{"k": "", "unrelated": "x", "late": ""})
	require.Equal(t, []string{"k committed", "k undecided", "late committed"}, leftOutOf(m))
}

// A node stops executing when it has too many unsaved writes. A merge must save them, and continue.
func TestMergeExecutesMoreThanFitsIntoOneSave(t *testing.T) {
	d, want := newWrittenDisk(t, 1), map[string]string{}
	for slot := range epaxos.Slot(20) {
		key := fmt.Sprint("k", slot)
		d.log(appended(t, 2, slot+1, key, "v"))
		want[key] = "v"
	}
	d.Config.UnsavedBytesMax = 1
	m, err := mergeWritten(d)
	require.NoError(t, err)
	requireValues(t, m, want)
}

// Rule Z3. The old copy has executed more than the other disk, so it is the first choice.
func TestMergeDoesNotContinueFromAnOldCopy(t *testing.T) {
	oldCopy := func() *writtenDisk {
		return newWrittenDisk(t, 1).execute(
			appended(t, 1, 1, "own", "1"), appended(t, 1, 2, "own", "2", 1), appended(t, 1, 3, "own", "3", 2))
	}
	first := appended(t, 3, 1, "k", "first ")
	m, err := mergeWritten(oldCopy(), newWrittenDisk(t, 2).executeUnlogged(first))
	require.NoError(t, err)
	requireValues(t, m, map[string]string{"k": "first ", "own": "123"})

	// All voters had executed the first append when the second was recovered, so that does not depend on it (rule K4).
	second := appended(t, 2, 1, "k", "second")
	m, err = mergeWritten(oldCopy(), newWrittenDisk(t, 2).log(second).execute(first))
	require.NoError(t, err)
	requireValues(t, m, map[string]string{"k": "first second", "own": "123"})

	_, err = mergeWritten(newWrittenDisk(t, 1).executeUnlogged(second), newWrittenDisk(t, 2).executeUnlogged(first))
	require.ErrorIs(t, err, replica.ErrCannotMerge)
	require.ErrorContains(t, err, "lacks commands that r2 has executed")
}

// Rule Z1.
func TestMergeRefusesDisksThatContradictEachOther(t *testing.T) {
	_, err := mergeWritten(
		newWrittenDisk(t, 1).log(appended(t, 3, 1, "k", "v")), newWrittenDisk(t, 2).log(appended(t, 3, 1, "k", "v", 1)))
	require.ErrorContains(t, err, "r1 and r2 have different decisions")

	restored := newWrittenDisk(t, 2)
	restored.Config.Members.LineageID++
	_, err = mergeWritten(newWrittenDisk(t, 1), restored)
	require.ErrorContains(t, err, "the lineage that you want to keep")

	_, err = mergeWritten(newWrittenDisk(t, 9))
	require.ErrorContains(t, err, "none of them has received a state")
}

// Rules Z2 and Z6: a Reconfigure ends the merge if it can execute, and otherwise shows that a later epoch is missing.
func TestMergeStopsAtTheEndOfTheEpoch(t *testing.T) {
	next := newWrittenDisk(t, 1).Config.Members.Clone()
	next.Epoch++
	control := wire.Control{Kind: wire.ControlReconfigure, Members: &next}
	before, end := appended(t, 2, 1, "before", "x"), appended(t, 3, 1, "unused", "x", 0, 1)
	end.Command = &epaxos.Command{
		Requests: []epaxos.Request{{Payload: wire.AppendControl(nil, &control)}}, Footprint: control.Footprint(),
	}
	after := appended(t, 2, 2, "after", "x", 0, 0, 1)

	m, err := mergeWritten(newWrittenDisk(t, 1).log(end, after), newWrittenDisk(t, 2).log(before))
	require.NoError(t, err)
	requireValues(t, m, map[string]string{"before": "x", "after": ""})
	require.Equal(t, []string{"after aborted"}, leftOutOf(m))
	require.Equal(t, next.Epoch, m.Members.Epoch)
	require.False(t, m.HasLaterEpoch)

	m, err = mergeWritten(newWrittenDisk(t, 1).log(end))
	require.NoError(t, err)
	require.True(t, m.HasLaterEpoch)
}

// newLearnerDisk returns the disk of a learner whose state is a copy of the newest one of a voter.
func newLearnerDisk(source *writtenDisk, executed epaxos.ExecutedSlots) *writtenDisk {
	d := newWrittenDisk(source.t, 4)
	d.Config.Store = source.Config.Store.(*memstore.Store).Clone()
	members := d.Config.Members.Clone()
	members.Learners, members.NextReplica = []wire.Member{{Replica: 4, Incarnation: d.Config.Incarnation}}, 5
	origin := wire.Origin{
		Replica: source.Config.ID, Incarnation: source.Config.Incarnation, Group: source.Config.Store.LastGroup(),
		Executed: executed,
	}
	key := append([]byte{byte(epaxos.SpaceControl)}, "members"...)
	return d.save(wire.Group{Origin: &origin}, storage.Write{Key: key, Value: wire.AppendMembers(nil, &members)})
}

// Rule Z5. The learner has copied the first voter.
func TestMergeTakesTheStateThatIncludesTheOthers(t *testing.T) {
	a, b := appended(t, 1, 1, "a", "x"), appended(t, 1, 2, "b", "x")
	c := appended(t, 2, 1, "c", "x")
	two := epaxos.Dependencies{2, 0, 0}
	learner := func(executed epaxos.ExecutedSlots) *writtenDisk {
		return newLearnerDisk(newWrittenDisk(t, 1).execute(a, b), executed)
	}
	known, unknown := epaxos.ExecutedSlots{Prefix: two, Highest: two}, epaxos.ExecutedSlots{}

	m, err := mergeWritten(newWrittenDisk(t, 2).execute(a).log(asVote(b), asVote(c)), learner(known))
	require.NoError(t, err)
	requireValues(t, m, map[string]string{"a": "x", "b": "x", "c": ""})
	require.Equal(t, []string{"c undecided"}, leftOutOf(m))

	m, err = mergeWritten(newWrittenDisk(t, 2).execute(a, c).log(b), learner(known))
	require.NoError(t, err)
	requireValues(t, m, map[string]string{"a": "x", "b": "x", "c": "x"})

	_, err = mergeWritten(newWrittenDisk(t, 2).execute(a, c), learner(known))
	require.ErrorIs(t, err, replica.ErrCannotMerge)
	require.ErrorContains(t, err, "r2 may lack commands of r4: the slots 2 to 2 of replica 1")
	require.ErrorContains(t, err, "r4 may lack commands of r2: the slots 1 to 1 of replica 2")

	// A learner of an earlier program only knows its source.
	_, err = mergeWritten(newWrittenDisk(t, 2).execute(a), learner(unknown))
	require.ErrorContains(t, err, "has not recorded")
	m, err = mergeWritten(newWrittenDisk(t, 1).execute(a, b, c), learner(unknown))
	require.NoError(t, err)
	requireValues(t, m, map[string]string{"c": "x"})
}

// A learner has no requests in its log, but its source has told it the time of the newest one.
func TestMergeKnowsTheTimeOfALearner(t *testing.T) {
	learner := newLearnerDisk(newWrittenDisk(t, 1), epaxos.NothingExecuted(3))
	m, err := mergeWritten(learner.save(wire.Group{NewestRequestMillis: 5000}))
	require.NoError(t, err)
	require.Equal(t, 5*time.Second, m.NewestRequestAt)
}

// mergeCopies merges copies of the disks of some replicas.
func (c *testCluster) mergeCopies(replicas ...int) (*replica.Merged, error) {
	var disks []replica.Disk
	for _, i := range replicas {
		config := c.configs[i]
		config.Store = c.stores[i].Clone()
		disks = append(disks, replica.Disk{Name: fmt.Sprintf("r%d", i+1), Config: config})
	}
	return replica.Merge(disks)
}

// Rule Z1: the first replica has executed more commands than the second, but in an earlier epoch.
func TestMergeOnlyUsesTheNewestEpoch(t *testing.T) {
	c := newTestCluster(t, 3).withoutHomes()
	for range 10 {
		c.awaitResult(c.put(0, "k", "old"))
	}
	c.runFor(time.Second)
	c.nodes[0] = nil
	c.reconfigure(1, func(*wire.Members) {})
	c.runFor(2 * time.Second)
	c.put(1, "k", "new")
	c.runFor(2 * time.Second)
	m, err := c.mergeCopies(0, 1)
	require.NoError(t, err)
	requireValues(t, m, map[string]string{"k": "new"})
}
