package epaxos_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
)

// instantCluster consists of three replicas. Messages arrive at once unless they are held back by the test. All
// committed commands are also executed and saved. The disks are not checked.
type instantCluster struct {
	t            *testing.T
	members      epaxos.Membership
	replicas     []*epaxos.Replica
	graphs       []*graph.Graph
	indexes      [3]*deps.Index
	records      [][]epaxos.Record
	now          time.Duration
	shouldHold   func(epaxos.Envelope) bool
	held         []epaxos.Envelope
	sent         []epaxos.Envelope
	tookFastPath map[epaxos.InstanceID]bool
	lastProposal epaxos.ProposalID
	reads        []epaxos.ReadPoint
}

func newInstantCluster(t *testing.T) *instantCluster {
	c := &instantCluster{
		t: t, members: quorumConfig{3, 1, 1}.membership(), replicas: make([]*epaxos.Replica, 3),
		graphs: make([]*graph.Graph, 3), records: make([][]epaxos.Record, 3),
		shouldHold: func(epaxos.Envelope) bool { return false }, tookFastPath: map[epaxos.InstanceID]bool{},
	}
	for i := range c.replicas {
		c.boot(i, nil)
	}
	return c
}

// boot restarts a replica with the saved records above a floor. All other instances have already been executed.
func (c *instantCluster) boot(i int, floor epaxos.Dependencies) {
	c.t.Helper()
	var err error
	c.indexes[i] = deps.New(3)
	c.replicas[i], err = epaxos.New(epaxos.Config{
		ID: c.members.Voters[i], Membership: c.members, Index: c.indexes[i], Limits: epaxos.DefaultLimits(),
		Rand: newRand(uint64(i)), Timing: epaxos.DefaultTiming(),
	})
	require.NoError(c.t, err)
	r := c.replicas[i]
	executed := epaxos.Dependencies(nil)
	if c.graphs[i] != nil {
		executed = c.graphs[i].Executed()
	}
	c.graphs[i] = graph.New(c.members)
	c.graphs[i].RestorePrefix(executed)
	if floor != nil {
		require.NoError(c.t, r.RestoreTruncated(floor))
	}
	for _, record := range c.records[i] {
		require.NoError(c.t, r.Restore(record))
	}
	require.NoError(c.t, r.Restored(c.now))
	r.NoteExecutedDurably(c.graphs[i].Executed())
	c.processReady(i)
}

func (c *instantCluster) processReady(i int) {
	r, g := c.replicas[i], c.graphs[i]
	for r.HasReady() {
		ready := r.Ready()
		c.records[i] = append(c.records[i], ready.Records...)
		messages := slices.Clone(ready.Messages)
		for _, l := range ready.Learned {
			g.Learn(l.ID, l.Command)
		}
		for _, d := range ready.Committed {
			g.Commit(d.ID, d.Command, d.Deps)
		}
		for _, l := range ready.Led {
			c.tookFastPath[l.ID] = l.Fast
		}
		c.reads = append(c.reads, ready.Reads...)
		for g.Pop() != nil { // nothing is applied
		}
		r.NoteExecuted(c.now, g.TakeExecuted())
		r.NoteExecutedDurably(g.Executed())
		for _, e := range messages {
			c.sent = append(c.sent, e)
			if c.shouldHold(e) {
				c.held = append(c.held, e)
				continue
			}
			c.deliver(e)
		}
	}
}

func (c *instantCluster) deliver(e epaxos.Envelope) {
	column, _ := c.members.Column(e.To)
	c.replicas[column].Step(c.now, e)
	c.processReady(column)
}

// put proposes a write and returns its instance.
func (c *instantCluster) put(i int, key string) epaxos.InstanceID {
	c.t.Helper()
	c.lastProposal++
	slot := c.replicas[i].NextSlot()
	require.NoError(c.t, c.replicas[i].Propose(c.now, c.lastProposal, epaxos.Request{}, writeFootprint(key)))
	c.processReady(i)
	return c.members.ID(i, slot)
}

// gossipRounds lets all replicas send gossip and delete instances this number of times.
func (c *instantCluster) gossipRounds(rounds int) {
	for range rounds {
		c.now += 300 * time.Millisecond
		for i := range c.replicas {
			c.replicas[i].Tick(c.now)
			c.processReady(i)
		}
	}
}

func (c *instantCluster) wantTruncated(i int, want ...epaxos.Slot) {
	c.t.Helper()
	w := c.replicas[i].Watermarks()
	if !w.Truncated.Equal(want) {
		c.t.Fatalf("r%d has executed %v, stable %v, truncated %v, not %v", i+1, w.Executed, w.Stable, w.Truncated, want)
	}
}

func (c *instantCluster) wantFast(id epaxos.InstanceID, want bool) {
	c.t.Helper()
	if got, led := c.tookFastPath[id]; !led || got != want {
		c.t.Fatalf("%v is decided fast: %v, want %v", id, got, want)
	}
}

func gossipFrom(from int) func(epaxos.Envelope) bool {
	return func(e epaxos.Envelope) bool {
		_, gossip := e.Message.(epaxos.Gossip)
		return gossip && e.From == epaxos.ReplicaID(from)
	}
}

// Rules K3 and K5: instances must be deleted as soon as all replicas have executed them and are aware of this, but not
// before.
func TestK3TruncatesWhatAllHaveExecuted(t *testing.T) {
	c := newInstantCluster(t)
	c.shouldHold = gossipFrom(3)
	for i := range 200 {
		c.put(i%2, fmt.Sprint("k", i%7))
	}
	c.gossipRounds(4)
	for i := range c.replicas {
		c.wantTruncated(i, 0, 0, 0)
	}
	if lags := c.replicas[0].Watermarks().Lags; lags[1].Replica != 3 || lags[1].Instances != 200 || lags[1].Duration == 0 {
		t.Fatalf("no replica reports that r3 is behind: %+v", lags)
	}
	c.shouldHold = func(epaxos.Envelope) bool { return false }
	c.gossipRounds(12) // r3 seldom repeats gossip that contains nothing new
	for i, r := range c.replicas {
		c.wantTruncated(i, 100, 100, 0)
		if s := r.Stats(); s.Truncated != 200 {
			t.Errorf("r%d has dropped %d instances of 200", i+1, s.Truncated)
		}
		if !r.Quiet() {
			t.Errorf("r%d still has something to do", i+1)
		}
	}
	for _, e := range c.held { // late messages contain older values and have no effect
		c.deliver(e)
	}
	c.wantTruncated(0, 100, 100, 0)
}

// The index must delete keys as fast as they are inserted. Otherwise, it would hold those of ticksPerIndexSweep ticks, which
// take seconds under load.
func TestK3IndexTruncationKeepsUp(t *testing.T) {
	const keys = 2000
	c := newInstantCluster(t)
	for round := range 20 {
		var f epaxos.Footprint
		for i := range keys {
			f = append(f, writeFootprint(fmt.Sprint(round, "/", i))...)
		}
		require.NoError(t, c.replicas[0].Propose(c.now, epaxos.ProposalID(round+1), epaxos.Request{}, f))
		c.processReady(0)
		c.gossipRounds(1)
	}
	if n := c.indexes[0].Weight(); n > 6*keys {
		t.Errorf("the index holds the keys of %d ticks", n/keys)
	}
}

// A burst of cheap keys must not make one tick remove thousands of ranges, each of which takes far longer.
func TestK3IndexTruncationIsSpreadOverTicks(t *testing.T) {
	const ranges, keys = 4000, 4000
	c := newInstantCluster(t)
	propose := func(id epaxos.ProposalID, count int, isRange bool) {
		var f epaxos.Footprint
		for i := range count {
			f = append(f, writeFootprint(fmt.Sprintf("%d/%05d", id, i))...)
			if isRange {
				f[i].Range, f[i].End = true, f[i].Key+"0"
			}
		}
		require.NoError(t, c.replicas[0].Propose(c.now, id, epaxos.Request{}, f))
		c.processReady(0)
	}
	c.shouldHold = func(e epaxos.Envelope) bool { _, gossip := e.Message.(epaxos.Gossip); return gossip }
	propose(1, ranges, true)
	rangeWeight := c.indexes[0].Weight() / ranges
	c.gossipRounds(30)
	c.shouldHold = func(epaxos.Envelope) bool { return false }
	for c.indexes[0].Weight() == ranges*rangeWeight {
		c.gossipRounds(1)
	}
	propose(2, keys, false)
	before := c.indexes[0].Weight()
	c.gossipRounds(1)
	removed := (before - c.indexes[0].Weight()) / rangeWeight
	require.Positive(t, removed)
	require.Less(t, removed, keys/16, "violation of boundedness: ranges removed in one tick")
}

// Rule K1: commands must be committed on the fast path even if only some of the replicas have deleted the history of
// the key.
func TestK1FastPathSurvivesTruncation(t *testing.T) {
	c := newInstantCluster(t)
	for i := range 30 {
		c.put(i%3, "x")
	}
	c.shouldHold = func(e epaxos.Envelope) bool { // r2 receives nothing, so its S is lower than that of the others
		_, gossip := e.Message.(epaxos.Gossip)
		return gossip && e.To == 2
	}
	c.gossipRounds(3)
	if c.replicas[0].Watermarks().Stable.Equal(c.replicas[1].Watermarks().Stable) {
		t.Fatal("r2 knows what r1 knows")
	}
	for i := range 3 {
		c.wantFast(c.put(i, "x"), true)
		c.wantFast(c.put(i, fmt.Sprint("never used before ", i)), true)
	}
	c.shouldHold = func(epaxos.Envelope) bool { return false }
	c.gossipRounds(12)
	c.wantTruncated(0, 12, 12, 12)
	for i := range 3 {
		c.wantFast(c.put(i, "x"), true)
	}
}

// Rules K2 and K5: after a restart, a replica must learn which instances its peers have deleted. Until then, its
// commands take the slow path, but they must have all dependencies.
func TestK2VotesIncludeTruncatedInstances(t *testing.T) {
	c := newInstantCluster(t)
	c.put(1, "x")
	c.put(2, "x")
	c.gossipRounds(3)
	c.wantTruncated(0, 0, 1, 1)
	c.boot(0, nil)
	c.wantFast(c.put(0, "y"), false)
	c.gossipRounds(2)
	c.wantFast(c.put(0, "y"), true)

	// If a replica has deleted instances, all of them must be reported in its vote.
	late := epaxos.PreAccept{
		ID: c.members.ID(0, 9), Command: &epaxos.Command{Footprint: writeFootprint("x")}, Initial: epaxos.Dependencies{2, 0, 0},
	}
	c.sent = nil
	c.deliver(epaxos.Envelope{From: 1, To: 2, Message: late})
	vote, ok := c.sent[0].Message.(epaxos.PreAcceptReply)
	if !ok || !vote.Deps.Equal(epaxos.Dependencies{2, 1, 1}) {
		t.Fatalf("r2 answers %+v", c.sent[0])
	}
}

// Rule K4: instances that all replicas have executed are never conflicts, even if they are reported in response to a
// Validate.
func TestK4ValidateOmitsStableInstances(t *testing.T) {
	c := newInstantCluster(t)
	c.put(1, "x")
	c.gossipRounds(1) // r2's instance is stable and not deleted yet
	if w := c.replicas[2].Watermarks(); w.Stable[1] != 1 || w.Truncated[1] != 0 {
		t.Fatalf("stable %v, truncated %v", w.Stable, w.Truncated)
	}
	ballot := epaxos.Ballot{Number: 1, Replica: 2}
	id, command := c.members.ID(0, 1), &epaxos.Command{Footprint: writeFootprint("x")}
	c.sent = nil
	c.deliver(epaxos.Envelope{From: 2, To: 3, Message: epaxos.Recover{ID: id, Ballot: ballot}})
	c.deliver(epaxos.Envelope{From: 2, To: 3, Message: epaxos.Validate{
		ID: id, Ballot: ballot, Command: command, Initial: epaxos.Dependencies{0, 0, 0},
	}})
	reply, ok := c.sent[len(c.sent)-1].Message.(epaxos.ValidateReply)
	if !ok || len(reply.Conflicts) > 0 {
		t.Fatalf("r3 answers %+v", c.sent[len(c.sent)-1])
	}
}

// Rule K4: a recovery must ignore stable conflicts, even if the instances have already been deleted.
func TestK4RecoveryIgnoresStableConflicts(t *testing.T) {
	if accept := recoverWithExecutedConflict(t, 3); accept.Value.Kind != epaxos.Full {
		t.Fatalf("r3 sends %+v", accept)
	}
}

// Rule K4: a conflict counts until the recovering replica knows that all voters have executed it.
func TestK4LocallyExecutedConflictCounts(t *testing.T) {
	if accept := recoverWithExecutedConflict(t, 0); accept.Value.Kind != epaxos.NoOp {
		t.Fatalf("violation of visibility: r3 ignores a conflict that is not stable, and sends %+v", accept)
	}
}

// recoverWithExecutedConflict returns what r3 proposes if its validation finds a conflict that r3 has executed.
func recoverWithExecutedConflict(t *testing.T, gossipRounds int) epaxos.Accept {
	c := newInstantCluster(t)
	x := c.put(1, "x")
	c.gossipRounds(gossipRounds)
	c.shouldHold = func(e epaxos.Envelope) bool {
		_, reply := e.Message.(epaxos.ValidateReply)
		return e.From == 1 || e.To == 1 || reply
	}
	a := c.put(0, "y") // only r3 receives it before its leader crashes
	for _, e := range slices.Clone(c.held) {
		if _, isPreAccept := e.Message.(epaxos.PreAccept); isPreAccept && e.To == 3 {
			c.deliver(e)
		}
	}
	c.replicas[2].Suspect(c.now, 1, true)
	c.now += 5 * time.Second
	c.replicas[2].Tick(c.now)
	c.held = nil
	c.processReady(2)
	var reply epaxos.ValidateReply
	for _, e := range c.held {
		if m, is := e.Message.(epaxos.ValidateReply); is {
			reply = m
		}
	}
	if reply.ID != a {
		t.Fatalf("r3 does not validate %v: %+v", a, c.held)
	}
	reply.Conflicts = []epaxos.Conflict{{ID: x}}
	c.sent = nil
	c.deliver(epaxos.Envelope{From: 2, To: 3, Message: reply})
	for _, e := range c.sent {
		if accept, is := e.Message.(epaxos.Accept); is {
			return accept
		}
	}
	t.Fatalf("r3 sends no Accept: %+v", c.sent)
	return epaxos.Accept{}
}

// Rule K6: a deleted instance must not be created again by any message, and the sender must be informed.
func TestK6TruncatedInstanceIsNotRecreated(t *testing.T) {
	c := newInstantCluster(t)
	a := c.put(0, "x")
	c.gossipRounds(3)
	c.wantTruncated(2, 1, 0, 0)
	ballot := epaxos.Ballot{Number: 5, Replica: 2}
	full := epaxos.Value{Kind: epaxos.Full, Command: &epaxos.Command{Footprint: writeFootprint("x")}}
	zero := make(epaxos.Dependencies, 3)
	ids := []epaxos.InstanceID{a}
	for _, test := range []struct {
		message  epaxos.Message
		from     epaxos.ReplicaID
		answered bool
	}{
		{epaxos.PreAccept{ID: a, Command: full.Command, Initial: zero}, 1, true},
		{epaxos.PreAcceptReply{ID: a, Deps: zero}, 1, false},
		{epaxos.Accept{ID: a, Ballot: ballot, Value: full, Deps: zero}, 2, true},
		{epaxos.AcceptReply{ID: a, Ballot: ballot}, 2, false},
		{epaxos.Commit{ID: a, Value: full, Deps: zero}, 2, false},
		{epaxos.Recover{ID: a, Ballot: ballot}, 2, true},
		{epaxos.RecoverReply{ID: a, Ballot: ballot}, 2, false},
		{epaxos.Validate{ID: a, Ballot: ballot, Command: full.Command, Initial: zero}, 2, true},
		{epaxos.ValidateReply{ID: a, Ballot: ballot}, 2, false},
		{epaxos.Refusal{ID: a, Promised: ballot}, 2, false},
		{epaxos.TryRecover{IDs: ids}, 2, true},
		{epaxos.Fetch{IDs: ids}, 2, true},
		{epaxos.Truncated{ID: a}, 2, false},
	} {
		t.Run(fmt.Sprintf("%T", test.message), func(t *testing.T) {
			c.sent = nil
			saved := len(c.records[2])
			c.deliver(epaxos.Envelope{From: test.from, To: 3, Message: test.message})
			answered := len(c.sent) == 1 && c.sent[0].Message == epaxos.Message(epaxos.Truncated{ID: a})
			if answered != test.answered || !answered && len(c.sent) > 0 || len(c.records[2]) > saved {
				t.Errorf("sends %+v and saves %d records", c.sent, len(c.records[2])-saved)
			}
			if c.replicas[2].RewriteRecord(a) || c.replicas[2].Stats().Malformed > 0 {
				t.Error("it is known again, or the message was called malformed")
			}
			if _, lost := c.replicas[2].LostInstance(); lost {
				t.Error("a replica that has executed it should not stop")
			}
		})
	}
}

// Rules K6 and S8: if a replica requests an instance that all replicas have executed, it must have lost data.
func TestK6TruncatedRepliesRevealDataLoss(t *testing.T) {
	c := newInstantCluster(t)
	none := make(epaxos.Dependencies, 3)
	reported := epaxos.Gossip{Epoch: 1, Executed: none, Stable: none, HighestSlots: epaxos.Dependencies{0, 4, 0}}
	c.deliver(epaxos.Envelope{From: 2, To: 1, Message: reported})
	c.deliver(epaxos.Envelope{From: 2, To: 1, Message: epaxos.Truncated{ID: c.members.ID(1, 4)}})
	if _, lost := c.replicas[0].LostInstance(); lost {
		t.Fatal("one peer alone ends r1")
	}
	c.deliver(epaxos.Envelope{From: 3, To: 1, Message: epaxos.Truncated{ID: c.members.ID(1, 4)}})
	if id, lost := c.replicas[0].LostInstance(); !lost || id != c.members.ID(1, 4) {
		t.Fatalf("r1 does not notice: %v", id)
	}
}

// Rule K7: after a restart with the records above the truncation vector, a replica must continue with new slots.
func TestK7RestartFromTruncatedLog(t *testing.T) {
	c := newInstantCluster(t)
	for i := range 9 {
		c.put(i%3, "x")
	}
	c.gossipRounds(3)
	floor := c.replicas[0].Watermarks().Truncated
	c.put(0, "x")
	c.put(1, "x")
	for i := range c.replicas {
		c.records[i] = slices.DeleteFunc(c.records[i], func(r epaxos.Record) bool {
			column, _ := c.members.Column(r.ID.Replica)
			return floor.Covers(column, r.ID.Slot)
		})
		c.boot(i, floor)
		c.wantTruncated(i, floor...)
	}
	if id := c.put(0, "x"); id.Slot != 37 { // slots 5 to 36 may have been used (rule S9)
		t.Fatalf("r1 leads on with %v, want slot 37", id)
	}
	if id := c.put(2, "x"); id.Slot != 36 { // no record of its column is left
		t.Fatalf("violation of agreement: r3 leads on with %v, want slot 36", id)
	}
	c.gossipRounds(8)
	for i, r := range c.replicas {
		c.wantTruncated(i, 37, 36, 36)
		if !r.Decided().Equal(r.HighestSlots()) {
			t.Errorf("r%d has decided %v of %v", i+1, r.Decided(), r.HighestSlots())
		}
	}
	if err := c.replicas[0].RestoreTruncated(epaxos.Dependencies{1}); err == nil {
		t.Error("a vector of one voter is restored among three")
	}
	if err := c.replicas[0].RestoreTruncated(epaxos.Dependencies{1<<64 - 2, 0, 0}); err == nil {
		t.Error("a slot that overflows is restored")
	}
}

// Rule K7: a rewritten record must be complete, because it replaces all earlier ones.
func TestK7RewrittenRecordIsComplete(t *testing.T) {
	c := newInstantCluster(t)
	c.shouldHold = func(e epaxos.Envelope) bool { return e.To == 3 }
	a := c.put(0, "x")
	r := c.replicas[0]
	if !r.RewriteRecord(a) {
		t.Fatal("an instance that is known is not rewritten")
	}
	old := len(c.records[0])
	c.processReady(0)
	rewritten := c.records[0][old:]
	if len(rewritten) != 1 || rewritten[0].Command == nil || rewritten[0].Phase != epaxos.Committed ||
		rewritten[0].Initial == nil {
		t.Fatalf("saved %+v", rewritten)
	}
	// The first record, which contains the command, has been deleted. The next one has no command, and the complete one
	// follows.
	c.records[0] = c.records[0][old-1:]
	c.boot(0, nil)
	c.records[0] = c.records[0][:1]
	replica, err := epaxos.New(epaxos.Config{
		ID: 1, Membership: c.members, Index: deps.New(3), Limits: epaxos.DefaultLimits(), Rand: newRand(1),
		Timing: epaxos.DefaultTiming(),
	})
	if err == nil {
		err = replica.Restore(c.records[0][0])
	}
	require.NoError(t, err)
	if err := replica.Restored(0); err == nil {
		t.Error("a decision without its command is taken")
	}
}

// Rule K5: if a replica is restarted while another one is down, it must be able to use the fast path again, because it
// learns from its peers which instances all replicas have executed.
func TestK5RestartWhileAnotherIsDown(t *testing.T) {
	c := newInstantCluster(t)
	for i := range 20 {
		c.put(i%3, fmt.Sprint(i))
	}
	c.gossipRounds(6)
	floor := c.replicas[0].Watermarks().Truncated
	for i := range 20 {
		c.put(i%3, fmt.Sprint("later", i))
	}
	c.gossipRounds(6)
	c.shouldHold = func(e epaxos.Envelope) bool { return e.To == 3 || e.From == 3 }
	c.replicas[0].Suspect(c.now, 3, true)
	c.replicas[1].Suspect(c.now, 3, true)
	c.boot(0, floor)
	c.replicas[0].Suspect(c.now, 3, true)
	c.gossipRounds(20)
	id := c.put(0, "x")
	c.gossipRounds(20)
	if !c.tookFastPath[id] {
		t.Fatalf("%v took the slow path: r1 has %+v, r2 %+v", id,
			c.replicas[0].Watermarks(), c.replicas[1].Watermarks())
	}
}

// Rule K6: a single peer must not be able to stop a replica by reporting that it has deleted an instance which no other
// replica has seen.
func TestK6TruncatedBeyondWhatIsKnown(t *testing.T) {
	c := newInstantCluster(t)
	unknown := epaxos.Truncated{ID: epaxos.InstanceID{Epoch: 1, Replica: 2, Slot: 77}}
	c.replicas[0].Step(c.now, epaxos.Envelope{From: 2, To: 1, Message: unknown})
	if id, lost := c.replicas[0].LostInstance(); lost {
		t.Fatalf("believes that it has forgotten %v", id)
	}
}
