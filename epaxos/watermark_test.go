package epaxos_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
)

// trio consists of three replicas. Messages arrive at once unless they are held back by the test. All committed
// commands are also executed and saved. It should only be used to test watermarks, since the disks are not checked.
type trio struct {
	t        *testing.T
	members  epaxos.Membership
	replicas []*epaxos.Replica
	graphs   []*graph.Graph
	indexes  [3]*deps.Index
	records  [][]epaxos.Record
	now      time.Duration
	hold     func(epaxos.Envelope) bool
	held     []epaxos.Envelope
	sent     []epaxos.Envelope
	fast     map[epaxos.InstanceID]bool
	next     epaxos.ProposalID
	reads    []epaxos.ReadPoint
}

func newTrio(t *testing.T) *trio {
	tr := &trio{
		t: t, members: shape{3, 1, 1}.membership(), replicas: make([]*epaxos.Replica, 3),
		graphs: make([]*graph.Graph, 3), records: make([][]epaxos.Record, 3),
		hold: func(epaxos.Envelope) bool { return false }, fast: map[epaxos.InstanceID]bool{},
	}
	for i := range tr.replicas {
		tr.boot(i, nil)
	}
	return tr
}

// boot restarts a replica with the saved records above a floor. All other instances have already been executed.
func (tr *trio) boot(i int, floor epaxos.Dependencies) {
	tr.t.Helper()
	var err error
	tr.indexes[i] = deps.New(3)
	tr.replicas[i], err = epaxos.New(epaxos.Config{
		ID: tr.members.Voters[i], Membership: tr.members, Index: tr.indexes[i], Limits: epaxos.DefaultLimits(),
		Rand: seeded(uint64(i)), Timing: epaxos.DefaultTiming(),
	})
	if err != nil {
		tr.t.Fatal(err)
	}
	r := tr.replicas[i]
	executed := epaxos.Dependencies(nil)
	if tr.graphs[i] != nil {
		executed = tr.graphs[i].Executed()
	}
	tr.graphs[i] = graph.New(tr.members)
	tr.graphs[i].RestorePrefix(executed)
	if floor != nil {
		if err := r.RestoreTruncated(floor); err != nil {
			tr.t.Fatal(err)
		}
	}
	for _, record := range tr.records[i] {
		if err := r.Restore(record); err != nil {
			tr.t.Fatal(err)
		}
	}
	if err := r.Restored(tr.now); err != nil {
		tr.t.Fatal(err)
	}
	r.ExecutedDurably(tr.graphs[i].Executed())
	tr.settle(i)
}

func (tr *trio) settle(i int) {
	r, g := tr.replicas[i], tr.graphs[i]
	for r.HasReady() {
		ready := r.Ready()
		tr.records[i] = append(tr.records[i], ready.Records...)
		messages := slices.Clone(ready.Messages)
		for _, l := range ready.Learned {
			g.Learn(l.ID, l.Command)
		}
		for _, d := range ready.Committed {
			g.Commit(d.ID, d.Command, d.Deps)
		}
		for _, l := range ready.Led {
			tr.fast[l.ID] = l.Fast
		}
		tr.reads = append(tr.reads, ready.Reads...)
		for g.PopComponent() != nil { //nolint:revive // nothing is applied
		}
		r.Executed(tr.now, g.TakeExecuted())
		r.ExecutedDurably(g.Executed())
		for _, e := range messages {
			tr.sent = append(tr.sent, e)
			if tr.hold(e) {
				tr.held = append(tr.held, e)
				continue
			}
			tr.deliver(e)
		}
	}
}

func (tr *trio) deliver(e epaxos.Envelope) {
	column, _ := tr.members.Column(e.To)
	tr.replicas[column].Step(tr.now, e)
	tr.settle(column)
}

// put proposes a write and returns its instance.
func (tr *trio) put(i int, key string) epaxos.InstanceID {
	tr.t.Helper()
	tr.next++
	slot := tr.replicas[i].NextSlot()
	if err := tr.replicas[i].Propose(tr.now, tr.next, epaxos.Request{}, write(key)); err != nil {
		tr.t.Fatal(err)
	}
	tr.settle(i)
	return tr.members.ID(i, slot)
}

// pass lets all replicas send gossip and delete instances this number of times.
func (tr *trio) pass(rounds int) {
	for range rounds {
		tr.now += 300 * time.Millisecond
		for i := range tr.replicas {
			tr.replicas[i].Tick(tr.now)
			tr.settle(i)
		}
	}
}

func (tr *trio) wantTruncated(i int, want ...epaxos.Slot) {
	tr.t.Helper()
	w := tr.replicas[i].Watermarks()
	if !w.Truncated.Equal(want) {
		tr.t.Fatalf("r%d has executed %v, stable %v, truncated %v, not %v", i+1, w.Executed, w.Stable, w.Truncated, want)
	}
}

func (tr *trio) wantFast(id epaxos.InstanceID, want bool) {
	tr.t.Helper()
	if got, led := tr.fast[id]; !led || got != want {
		tr.t.Fatalf("%v is decided fast: %v, want %v", id, got, want)
	}
}

func gossipFrom(from int) func(epaxos.Envelope) bool {
	return func(e epaxos.Envelope) bool {
		_, gossip := e.Message.(epaxos.Gossip)
		return gossip && e.From == epaxos.ReplicaID(from)
	}
}

// Rules K3 and K5: instances should be deleted as soon as all replicas have executed them and are aware of this, but
// not before.
func TestK3ForgetsWhatAllHaveExecuted(t *testing.T) {
	tr := newTrio(t)
	tr.hold = gossipFrom(3)
	for i := range 200 {
		tr.put(i%2, fmt.Sprint("k", i%7))
	}
	tr.pass(4)
	for i := range tr.replicas {
		tr.wantTruncated(i, 0, 0, 0)
	}
	if lags := tr.replicas[0].Watermarks().Lags; lags[1].Replica != 3 || lags[1].Instances != 200 || lags[1].Duration == 0 {
		t.Fatalf("no replica reports that r3 is behind: %+v", lags)
	}
	tr.hold = func(epaxos.Envelope) bool { return false }
	tr.pass(12) // r3 seldom repeats gossip that contains nothing new
	for i, r := range tr.replicas {
		tr.wantTruncated(i, 100, 100, 0)
		if s := r.Stats(); s.Truncated != 200 {
			t.Errorf("r%d has dropped %d instances of 200", i+1, s.Truncated)
		}
		if !r.Quiet() {
			t.Errorf("r%d still has something to do", i+1)
		}
	}
	for _, e := range tr.held { // late messages contain older values and have no effect
		tr.deliver(e)
	}
	tr.wantTruncated(0, 100, 100, 0)
}

// The index must not hold the keys of forgetRound ticks, which take seconds under load.
func TestK3ForgetsKeysAsFastAsTheyCome(t *testing.T) {
	const keys = 2000
	tr := newTrio(t)
	for round := range 20 {
		var f epaxos.Footprint
		for i := range keys {
			f = append(f, write(fmt.Sprint(round, "/", i))...)
		}
		if err := tr.replicas[0].Propose(tr.now, epaxos.ProposalID(round+1), epaxos.Request{}, f); err != nil {
			t.Fatal(err)
		}
		tr.settle(0)
		tr.pass(1)
	}
	if n := tr.indexes[0].Len(); n > 6*keys {
		t.Errorf("the index holds the keys of %d ticks", n/keys)
	}
}

// Rule K1: commands should be committed on the fast path even if only some of the replicas have deleted the history
// of the key.
func TestK1FastPathSurvives(t *testing.T) {
	tr := newTrio(t)
	for i := range 30 {
		tr.put(i%3, "x")
	}
	tr.hold = func(e epaxos.Envelope) bool { // r2 receives nothing, so its S is lower than that of the others
		_, gossip := e.Message.(epaxos.Gossip)
		return gossip && e.To == 2
	}
	tr.pass(3)
	if tr.replicas[0].Watermarks().Stable.Equal(tr.replicas[1].Watermarks().Stable) {
		t.Fatal("r2 knows what r1 knows")
	}
	for i := range 3 {
		tr.wantFast(tr.put(i, "x"), true)
		tr.wantFast(tr.put(i, fmt.Sprint("never used before ", i)), true)
	}
	tr.hold = func(epaxos.Envelope) bool { return false }
	tr.pass(12)
	tr.wantTruncated(0, 12, 12, 12)
	for i := range 3 {
		tr.wantFast(tr.put(i, "x"), true)
	}
}

// Rules K2 and K5: after a restart, a replica needs to learn which instances its peers have deleted. Until then, its
// commands take the slow path, but they must have all dependencies.
func TestK2VotersReportWhatTheyForgot(t *testing.T) {
	tr := newTrio(t)
	tr.put(1, "x")
	tr.put(2, "x")
	tr.pass(3)
	tr.wantTruncated(0, 0, 1, 1)
	tr.boot(0, nil)
	tr.wantFast(tr.put(0, "y"), false)
	tr.pass(2)
	tr.wantFast(tr.put(0, "y"), true)

	// If a replica has deleted instances, all of them should be reported in its vote.
	late := epaxos.PreAccept{
		ID: tr.members.ID(0, 9), Command: &epaxos.Command{Footprint: write("x")}, Initial: epaxos.Dependencies{2, 0, 0},
	}
	tr.sent = nil
	tr.deliver(epaxos.Envelope{From: 1, To: 2, Message: late})
	vote, ok := tr.sent[0].Message.(epaxos.PreAcceptReply)
	if !ok || !vote.Deps.Equal(epaxos.Dependencies{2, 1, 1}) {
		t.Fatalf("r2 answers %+v", tr.sent[0])
	}
}

// Rule K4: instances that all replicas have executed are never conflicts, even if they are reported in response to a
// Validate.
func TestK4StableIsHarmless(t *testing.T) {
	tr := newTrio(t)
	tr.put(1, "x")
	tr.pass(1) // r2's instance is stable and not deleted yet
	if w := tr.replicas[2].Watermarks(); w.Stable[1] != 1 || w.Truncated[1] != 0 {
		t.Fatalf("stable %v, truncated %v", w.Stable, w.Truncated)
	}
	ballot := epaxos.Ballot{Number: 1, Replica: 2}
	id, command := tr.members.ID(0, 1), &epaxos.Command{Footprint: write("x")}
	tr.sent = nil
	tr.deliver(epaxos.Envelope{From: 2, To: 3, Message: epaxos.Recover{ID: id, Ballot: ballot}})
	tr.deliver(epaxos.Envelope{From: 2, To: 3, Message: epaxos.Validate{
		ID: id, Ballot: ballot, Command: command, Initial: epaxos.Dependencies{0, 0, 0},
	}})
	reply, ok := tr.sent[len(tr.sent)-1].Message.(epaxos.ValidateReply)
	if !ok || len(reply.Conflicts) > 0 {
		t.Fatalf("r3 answers %+v", tr.sent[len(tr.sent)-1])
	}
}

// Rule K4: a recovery should ignore stable conflicts, even if the instances have already been deleted.
func TestK4RecovererStrikesOffTheStable(t *testing.T) {
	tr := newTrio(t)
	x := tr.put(1, "x")
	tr.pass(3)
	tr.hold = func(e epaxos.Envelope) bool {
		_, reply := e.Message.(epaxos.ValidateReply)
		return e.From == 1 || e.To == 1 || reply
	}
	a := tr.put(0, "y") // only r3 receives it before its leader crashes
	for _, e := range slices.Clone(tr.held) {
		if _, isPreAccept := e.Message.(epaxos.PreAccept); isPreAccept && e.To == 3 {
			tr.deliver(e)
		}
	}
	tr.replicas[2].Suspect(tr.now, 1, true)
	tr.now += 5 * time.Second
	tr.replicas[2].Tick(tr.now)
	tr.held = nil
	tr.settle(2)
	var reply epaxos.ValidateReply
	for _, e := range tr.held {
		if m, is := e.Message.(epaxos.ValidateReply); is {
			reply = m
		}
	}
	if reply.ID != a {
		t.Fatalf("r3 does not validate %v: %+v", a, tr.held)
	}
	reply.Conflicts = []epaxos.Conflict{{ID: x}}
	tr.sent = nil
	tr.deliver(epaxos.Envelope{From: 2, To: 3, Message: reply})
	accept, is := tr.sent[0].Message.(epaxos.Accept)
	if !is || accept.Value.Kind != epaxos.Full {
		t.Fatalf("r3 sends %+v", tr.sent[0])
	}
}

// Rule K6: a deleted instance must not be created again by any message, and the sender should be informed.
func TestK6ForgottenStaysForgotten(t *testing.T) {
	tr := newTrio(t)
	a := tr.put(0, "x")
	tr.pass(3)
	tr.wantTruncated(2, 1, 0, 0)
	ballot := epaxos.Ballot{Number: 5, Replica: 2}
	full := epaxos.Value{Kind: epaxos.Full, Command: &epaxos.Command{Footprint: write("x")}}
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
		{epaxos.Waiting{ID: a, Count: 1}, 2, false},
		{epaxos.Refusal{ID: a, Promised: ballot}, 2, false},
		{epaxos.TryRecover{IDs: ids}, 2, true},
		{epaxos.Fetch{IDs: ids}, 2, true},
		{epaxos.Truncated{ID: a}, 2, false},
	} {
		t.Run(fmt.Sprintf("%T", test.message), func(t *testing.T) {
			tr.sent = nil
			saved := len(tr.records[2])
			tr.deliver(epaxos.Envelope{From: test.from, To: 3, Message: test.message})
			answered := len(tr.sent) == 1 && tr.sent[0].Message == epaxos.Message(epaxos.Truncated{ID: a})
			if answered != test.answered || !answered && len(tr.sent) > 0 || len(tr.records[2]) > saved {
				t.Errorf("sends %+v and saves %d records", tr.sent, len(tr.records[2])-saved)
			}
			if tr.replicas[2].RewriteRecord(a) || tr.replicas[2].Stats().Malformed > 0 {
				t.Error("it is known again, or the message was called malformed")
			}
			if _, forgot := tr.replicas[2].LostInstance(); forgot {
				t.Error("a replica that has executed it should not stop")
			}
		})
	}
}

// Rules K6 and S8: if a replica requests an instance that all replicas have executed, it must have lost data.
func TestK6LostWhatItExecuted(t *testing.T) {
	tr := newTrio(t)
	none := make(epaxos.Dependencies, 3)
	told := epaxos.Gossip{Epoch: 1, Executed: none, Stable: none, HighestSlots: epaxos.Dependencies{0, 4, 0}}
	tr.deliver(epaxos.Envelope{From: 2, To: 1, Message: told})
	tr.deliver(epaxos.Envelope{From: 2, To: 1, Message: epaxos.Truncated{ID: tr.members.ID(1, 4)}})
	if _, forgot := tr.replicas[0].LostInstance(); forgot {
		t.Fatal("one peer alone ends r1")
	}
	tr.deliver(epaxos.Envelope{From: 3, To: 1, Message: epaxos.Truncated{ID: tr.members.ID(1, 4)}})
	if id, forgot := tr.replicas[0].LostInstance(); !forgot || id != tr.members.ID(1, 4) {
		t.Fatalf("r1 does not notice: %v", id)
	}
}

// Rule K7: after a restart with the records above the truncation vector, a replica should continue with new slots.
func TestK7RestartOnWhatIsKept(t *testing.T) {
	tr := newTrio(t)
	for i := range 9 {
		tr.put(i%3, "x")
	}
	tr.pass(3)
	floor := tr.replicas[0].Watermarks().Truncated
	tr.put(0, "x")
	tr.put(1, "x")
	for i := range tr.replicas {
		tr.records[i] = slices.DeleteFunc(tr.records[i], func(r epaxos.Record) bool {
			column, _ := tr.members.Column(r.ID.Replica)
			return floor.Covers(column, r.ID.Slot)
		})
		tr.boot(i, floor)
		tr.wantTruncated(i, floor...)
	}
	if id := tr.put(0, "x"); id.Slot != 6 { // slot 5 may have been used (rule S9)
		t.Fatalf("r1 leads on with %v, want slot 6", id)
	}
	if id := tr.put(2, "x"); id.Slot != 5 { // no record of its column is left
		t.Fatalf("r3 leads on with %v, want slot 5", id)
	}
	tr.pass(8)
	for i, r := range tr.replicas {
		tr.wantTruncated(i, 6, 5, 5)
		if !r.Decided().Equal(r.HighestSlots()) {
			t.Errorf("r%d has decided %v of %v", i+1, r.Decided(), r.HighestSlots())
		}
	}
	if err := tr.replicas[0].RestoreTruncated(epaxos.Dependencies{1}); err == nil {
		t.Error("a vector of one voter is restored among three")
	}
}

// Rule K7: a rewritten record must be complete, because it replaces all earlier ones.
func TestK7RewrittenRecordIsWhole(t *testing.T) {
	tr := newTrio(t)
	tr.hold = func(e epaxos.Envelope) bool { return e.To == 3 }
	a := tr.put(0, "x")
	r := tr.replicas[0]
	if !r.RewriteRecord(a) {
		t.Fatal("an instance that is known is not rewritten")
	}
	old := len(tr.records[0])
	tr.settle(0)
	rewritten := tr.records[0][old:]
	if len(rewritten) != 1 || rewritten[0].Command == nil || rewritten[0].Phase != epaxos.Committed || rewritten[0].Initial == nil {
		t.Fatalf("saved %+v", rewritten)
	}
	// The first record, which contains the command, has been deleted. The next one has no command, and the complete one
	// follows.
	tr.records[0] = tr.records[0][old-1:]
	tr.boot(0, nil)
	tr.records[0] = tr.records[0][:1]
	replica, err := epaxos.New(epaxos.Config{
		ID: 1, Membership: tr.members, Index: deps.New(3), Limits: epaxos.DefaultLimits(), Rand: seeded(1),
		Timing: epaxos.DefaultTiming(),
	})
	if err == nil {
		err = replica.Restore(tr.records[0][0])
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := replica.Restored(0); err == nil {
		t.Error("a decision without its command is taken")
	}
}

// Rule K5: if a replica is restarted while another one is down, it should be able to use the fast path again, because
// it learns from its peers which instances all replicas have executed.
func TestK5RestartWhileAnotherIsDown(t *testing.T) {
	tr := newTrio(t)
	for i := range 20 {
		tr.put(i%3, fmt.Sprint(i))
	}
	tr.pass(6)
	floor := tr.replicas[0].Watermarks().Truncated
	for i := range 20 {
		tr.put(i%3, fmt.Sprint("later", i))
	}
	tr.pass(6)
	tr.hold = func(e epaxos.Envelope) bool { return e.To == 3 || e.From == 3 }
	tr.replicas[0].Suspect(tr.now, 3, true)
	tr.replicas[1].Suspect(tr.now, 3, true)
	tr.boot(0, floor)
	tr.replicas[0].Suspect(tr.now, 3, true)
	tr.pass(20)
	id := tr.put(0, "x")
	tr.pass(20)
	if !tr.fast[id] {
		t.Fatalf("%v took the slow path: r1 has %+v, r2 %+v", id,
			tr.replicas[0].Watermarks(), tr.replicas[1].Watermarks())
	}
}

// Rule K6: a single peer should not be able to stop a replica by reporting that it has deleted an instance which no
// other replica has seen.
func TestK6TruncatedBeyondWhatIsKnown(t *testing.T) {
	tr := newTrio(t)
	unknown := epaxos.Truncated{ID: epaxos.InstanceID{Epoch: 1, Replica: 2, Slot: 77}}
	tr.replicas[0].Step(tr.now, epaxos.Envelope{From: 2, To: 1, Message: unknown})
	if id, forgot := tr.replicas[0].LostInstance(); forgot {
		t.Fatalf("believes that it has forgotten %v", id)
	}
}
