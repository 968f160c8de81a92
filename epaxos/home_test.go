package epaxos_test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/events"
)

// wanCluster is a cluster with a delay between its replicas. It executes commands as soon as they are committed.
type wanCluster struct {
	t               *testing.T
	now             time.Duration
	events          events.Queue
	replicas        []*epaxos.Replica
	roundTripMillis [][]int // round-trip times by pair of columns
	shouldDrop      func(epaxos.Envelope) bool
	queueDelay      func(epaxos.Envelope) time.Duration // an additional delay
	lastRequest     uint64
	answerCounts    map[epaxos.ProposalID]int
	ledByColumn     []int // commands since the last reset, by column

	configs []epaxos.Config
	paused  map[int]bool                    // the columns that get no ticks
	clock   func(i int) time.Duration       // the time on the clock of a replica
	process func(i int, ready epaxos.Ready) // handles the output of a turn, except for its messages
}

func newWAN(t *testing.T, trip [][]int) *wanCluster {
	return newWANWith(t, trip, func(*epaxos.Config) {})
}

func newWANWith(t *testing.T, trip [][]int, configure func(*epaxos.Config)) *wanCluster {
	w := &wanCluster{
		t: t, roundTripMillis: trip, shouldDrop: func(epaxos.Envelope) bool { return false },
		queueDelay:   func(epaxos.Envelope) time.Duration { return 0 },
		answerCounts: map[epaxos.ProposalID]int{}, ledByColumn: make([]int, len(trip)), paused: map[int]bool{},
	}
	w.clock, w.process = func(int) time.Duration { return w.now }, w.executeAtCommit
	var ids []epaxos.ReplicaID
	for i := range trip {
		ids = append(ids, epaxos.ReplicaID(i+1))
	}
	for i := range trip {
		config := epaxos.Config{
			ID: ids[i], Membership: epaxos.NewMembership(1, ids...), Index: deps.New(len(ids)),
			Rand: rand.New(rand.NewPCG(1, uint64(i))), Limits: epaxos.DefaultLimits(), Timing: epaxos.DefaultTiming(),
		}
		configure(&config)
		r, err := epaxos.New(config)
		require.NoError(t, err)
		w.replicas, w.configs = append(w.replicas, r), append(w.configs, config)
		w.tick(i)
	}
	return w
}

func (w *wanCluster) tick(i int) {
	if !w.paused[i] {
		w.replicas[i].Tick(w.clock(i))
		w.turn(i)
	}
	w.events.Add(w.now+20*time.Millisecond, func() { w.tick(i) })
}

func (w *wanCluster) turn(i int) {
	r := w.replicas[i]
	for r.HasReady() {
		ready := r.Ready()
		for _, e := range ready.Messages {
			if w.shouldDrop(e) {
				continue
			}
			to := int(e.To) - 1
			w.events.Add(w.now+w.queueDelay(e)+time.Duration(w.roundTripMillis[i][to])*time.Millisecond/2, func() {
				w.deliver(e)
			})
		}
		w.process(i, ready)
	}
}

func (w *wanCluster) deliver(e epaxos.Envelope) {
	to := int(e.To) - 1
	w.replicas[to].Step(w.clock(to), e)
	w.turn(to)
}

func (w *wanCluster) executeAtCommit(i int, ready epaxos.Ready) {
	r := w.replicas[i]
	for _, l := range ready.Led {
		w.ledByColumn[i]++
		for _, p := range l.Proposals {
			if p&epaxos.InternalProposal == 0 {
				w.answerCounts[p]++
			}
		}
	}
	for _, d := range ready.Committed {
		if d.Command != nil {
			for _, a := range r.FinishOwnForwards(d.ID, d.Command, func(int) bool { return false }) {
				w.answerCounts[a.Proposal]++
			}
		}
		r.NoteExecuted(w.clock(i), []epaxos.InstanceID{d.ID})
	}
}

// write proposes a write of key x.
func (w *wanCluster) write(i int) epaxos.ProposalID { return w.propose(i, writeFootprint("x")) }

// propose proposes a request. It has a session unless it only reads.
func (w *wanCluster) propose(i int, f epaxos.Footprint) epaxos.ProposalID {
	w.lastRequest++
	id := epaxos.ProposalID(w.lastRequest)
	var request epaxos.Request
	if !f.ReadsOnly() {
		request = epaxos.Request{Session: epaxos.SessionID{1}, Number: w.lastRequest}
	}
	require.NoError(w.t, w.replicas[i].Propose(w.clock(i), id, request, f))
	w.turn(i)
	return id
}

func (w *wanCluster) runFor(d time.Duration) {
	until := w.now + d
	for {
		at, run := w.events.PopDue(until)
		if run == nil {
			w.now = until
			return
		}
		w.now = at
		run()
	}
}

// runWriteLoad writes the key every 20 ms, from each of the replicas in turn.
func (w *wanCluster) runWriteLoad(d time.Duration, from ...int) {
	for i := 0; d > 0; i, d = i+1, d-20*time.Millisecond {
		w.write(from[i%len(from)])
		w.runFor(20 * time.Millisecond)
	}
}

// lineTopology is a cluster with its replicas on a line, so that the one in the middle is the best home.
var lineTopology = [][]int{
	{0, 60, 120, 180, 240}, {60, 0, 60, 120, 180}, {120, 60, 0, 60, 120}, {180, 120, 60, 0, 60}, {240, 180, 120, 60, 0},
}

// newContendedWAN returns a cluster in which replica 3 is the home of x.
func newContendedWAN(t *testing.T) *wanCluster {
	w := newWAN(t, lineTopology)
	w.runWriteLoad(2*time.Second, 0, 1, 2, 3, 4)
	clear(w.ledByColumn)
	w.runWriteLoad(time.Second, 0, 1, 2, 3, 4)
	if w.ledByColumn[0]+w.ledByColumn[1]+w.ledByColumn[3]+w.ledByColumn[4] > 0 || w.ledByColumn[2] < 40 {
		t.Fatalf("the replicas have led %v commands, but replica 3 should be the home", w.ledByColumn)
	}
	w.runFor(time.Second)
	return w
}

// leaderOf proposes a request at a replica, and returns the column that leads it. It takes a quarter of the time for
// which a key of lineTopology stays contended.
func (w *wanCluster) leaderOf(i int, f epaxos.Footprint) int {
	clear(w.ledByColumn)
	w.propose(i, f)
	w.runFor(480 * time.Millisecond)
	return slices.Index(w.ledByColumn, 1)
}

func TestN1KeyIsContendedForAWhileAfterAnotherLeaderHasUsedIt(t *testing.T) {
	w := newContendedWAN(t)
	y := writeFootprint("y")
	require.Equal(t, 0, w.leaderOf(0, y), "a new key")
	require.Equal(t, 0, w.leaderOf(0, y), "a key of only this leader")
	require.Equal(t, 2, w.leaderOf(4, y), "a key of another leader")
	require.Equal(t, 2, w.leaderOf(4, y), "a key of the home")
	require.Equal(t, 4, w.leaderOf(4, writeFootprint("z")), "another key")
	w.runFor(1200 * time.Millisecond) // eight round trips of 240 ms have passed
	require.Equal(t, 4, w.leaderOf(4, y), "violation of progress: a key that is no longer used")
	w.checkAnswers()
}

func TestN1KeyIsContendedUntilItsCommandIsExecuted(t *testing.T) {
	w := newWAN(t, lineTopology)
	w.shouldDrop = func(e epaxos.Envelope) bool { return kindName(e.Message) == "PreAcceptReply" }
	w.write(0)
	w.runFor(3 * time.Second)
	require.True(t, w.replicas[4].IsContended(writeFootprint("x")))
}

func TestN1CommandsThatCommuteAreNotContended(t *testing.T) {
	w := newContendedWAN(t)
	add := epaxos.Footprint{{Mode: epaxos.Add, Key: "sum"}}
	require.Equal(t, 0, w.leaderOf(0, add))
	require.Equal(t, 4, w.leaderOf(4, add))
	require.Equal(t, 2, w.leaderOf(4, writeFootprint("sum")))
}

// Otherwise, each snapshot or change of a user would send all writes to the home.
func TestN1ControlCommandsMakeNoKeyContended(t *testing.T) {
	w := newContendedWAN(t)
	require.Equal(t, 0, w.leaderOf(0, epaxos.Footprint{{Mode: epaxos.Everything, Space: epaxos.SpaceControl}}))
	require.Equal(t, 4, w.leaderOf(4, writeFootprint("y")))
}

func TestN1HomeDoesNotFollowTheRequests(t *testing.T) {
	w := newContendedWAN(t)
	clear(w.ledByColumn)
	w.runWriteLoad(3*time.Second, 4, 4, 4, 4, 4, 4, 4, 4, 4, 0)
	w.runFor(time.Second)
	w.checkAnswers()
	require.Equal(t, []int{0, 0, 150, 0, 0}, w.ledByColumn)
}

func (w *wanCluster) checkAnswers() {
	for id := range epaxos.ProposalID(w.lastRequest) {
		if n := w.answerCounts[id+1]; n != 1 {
			w.t.Errorf("violation of once: request %d has %d responses", id+1, n)
		}
	}
}

// A forwarded request may take effect at any time, so it must not be possible to cancel it.
func TestForwardedRequestsCannotBeCancelled(t *testing.T) {
	w := newContendedWAN(t)
	w.shouldDrop = func(e epaxos.Envelope) bool { _, forward := e.Message.(epaxos.Forward); return forward }
	id := w.write(0)
	for range 10 {
		if w.replicas[0].Cancel(id) {
			t.Fatal("a forwarded request was cancelled")
		}
		w.runFor(100 * time.Millisecond)
	}
}

func TestSenderLeadsIfHomeIsLate(t *testing.T) {
	for _, silent := range []string{"suspected", "lost"} {
		w := newContendedWAN(t)
		w.shouldDrop = func(e epaxos.Envelope) bool { _, forward := e.Message.(epaxos.Forward); return forward }
		id := w.write(0)
		if silent == "suspected" {
			w.replicas[0].Suspect(w.now, 3, true)
			w.runFor(300 * time.Millisecond)
		} else {
			w.runFor(epaxos.DefaultTiming().Resend + 300*time.Millisecond)
		}
		if w.answerCounts[id] != 1 || w.replicas[0].Stats().ForwardTimeouts != 1 {
			t.Errorf("violation of progress: %s: %d responses, %+v", silent, w.answerCounts[id], w.replicas[0].Stats())
		}
	}
}

// Nothing that was forwarded takes effect after the end of the epoch, because only the sender proposes it again. So the
// sender may report that it was aborted.
func TestForwardedRequestsAtTheEndOfAnEpoch(t *testing.T) {
	w := newContendedWAN(t)
	id := w.write(0)
	w.runFor(61 * time.Millisecond)
	left := w.replicas[0].EndEpoch(w.now, nil)
	if len(left) != 1 || len(left[0].Proposals) != 1 || left[0].Proposals[0] != id {
		t.Errorf("violation of once: the sender still has %+v, want request %d", left, id)
	}
	if left := w.replicas[2].EndEpoch(w.now, nil); len(left) != 0 {
		t.Errorf("violation of once: the home still has %+v", left)
	}
}

// If a client uses the ID of a forwarded request for another one, this must not count as its result.
func TestReusedRequestIDDoesNotCompleteForward(t *testing.T) {
	w := newContendedWAN(t)
	id := w.write(0)
	name := epaxos.Request{Session: epaxos.SessionID{1}, Number: w.lastRequest}
	for _, other := range []epaxos.Request{
		{Session: name.Session, Number: name.Number, Payload: []byte("other")},
		{Session: name.Session, Number: name.Number, User: "other"},
	} {
		if a := w.replicas[0].FinishOwnForwards(epaxos.InstanceID{}, &epaxos.Command{Requests: []epaxos.Request{other}},
			func(int) bool { return false }); len(a) > 0 {
			t.Errorf("violation of once: %+v counts as the request of proposal %d", other, a[0].Proposal)
		}
	}
	w.runFor(time.Second)
	if w.answerCounts[id] != 1 {
		t.Errorf("the request has %d responses", w.answerCounts[id])
	}
}

func TestHomesAreOnlyForRequestsOfSessions(t *testing.T) {
	w := newContendedWAN(t)
	clear(w.ledByColumn)
	require.NoError(t, w.replicas[0].Propose(w.now, 1<<40, epaxos.Request{}, writeFootprint("x")))
	w.turn(0)
	w.runFor(time.Second)
	require.Equal(t, []int{1, 0, 0, 0, 0}, w.ledByColumn)
}

func TestRequestsAreForwardedOnce(t *testing.T) {
	w := newContendedWAN(t)
	command := &epaxos.Command{
		Requests: []epaxos.Request{{Session: epaxos.SessionID{2}, Number: 1}}, Footprint: writeFootprint("x"),
	}
	w.replicas[1].Step(w.now, epaxos.Envelope{From: 1, To: 2, Message: epaxos.Forward{Epoch: 1, Command: command}})
	if len(w.replicas[1].Ready().Proposed) != 1 {
		t.Error("violation of progress: replica 2 does not lead a request that was forwarded to it")
	}
}

// Rule N7.
func TestForwardedRequestsAreLimitedInBytes(t *testing.T) {
	r, payload := newContendedWAN(t).replicas[1], make([]byte, 32<<10)
	number := uint64(0)
	forward := func() (queued int) {
		number++
		command := &epaxos.Command{
			Requests:  []epaxos.Request{{Session: epaxos.SessionID{2}, Number: number, Payload: payload}},
			Footprint: writeFootprint("x"),
		}
		r.Step(0, epaxos.Envelope{From: 1, To: 2, Message: epaxos.Forward{Epoch: 1, Command: command}})
		return r.Stats().Queued
	}
	queued := 0
	for range 3000 {
		queued = forward()
	}
	if queued*len(payload) > 5*epaxos.DefaultLimits().InFlightBytes {
		t.Errorf("violation of boundedness: %d forwarded requests wait", queued)
	}
}

// Rule N7: copies may fill half of the queue, and also count when they return to it.
func TestCopiesCountAfterANoOp(t *testing.T) {
	limits := epaxos.DefaultLimits()
	limits.Queue = 16
	r, err := epaxos.New(epaxos.Config{
		ID: 1, Membership: epaxos.NewMembership(1, 1, 2, 3), Index: deps.New(3), Limits: limits,
		Timing: epaxos.DefaultTiming(), Rand: rand.New(rand.NewPCG(1, 1)),
	})
	require.NoError(t, err)
	deliver := func(m epaxos.Message) { r.Step(0, epaxos.Envelope{From: 2, To: 1, Message: m}) }
	number := uint64(0)
	forward := func(count int) (queued int) {
		before := r.Stats().Queued
		for range count {
			number++
			deliver(epaxos.Forward{Epoch: 1, Command: &epaxos.Command{
				Requests:  []epaxos.Request{{Session: epaxos.SessionID{1}, Number: number}},
				Footprint: writeFootprint("x"),
			}})
		}
		return r.Stats().Queued - before
	}
	const copiesPerInstance, share = 4, 8
	var noOps []epaxos.Commit
	for range 2 {
		forward(copiesPerInstance)
		noOps = append(noOps, epaxos.Commit{
			ID: r.Ready().Proposed[0].ID, Ballot: epaxos.Ballot{Number: 1, Replica: 2},
			Value: epaxos.Value{Kind: epaxos.NoOp}, Deps: make(epaxos.Dependencies, 3),
		})
	}
	r.SuspendProposals(0, true)
	deliver(noOps[0])
	require.Equal(t, share-copiesPerInstance, forward(share), "violation of boundedness: they do not count")
	deliver(noOps[1])
	require.Zero(t, forward(1), "violation of boundedness: the share grows")
	r.SuspendProposals(0, false)
	r.SuspendProposals(0, true)
	require.Equal(t, share, forward(limits.Queue), "the share is not released")
}

// Rule X12: a deferred request must be accepted even if the queue is full, because it has been admitted before.
func TestDeferredRequestsPassAFullQueue(t *testing.T) {
	limits := epaxos.DefaultLimits()
	limits.InFlight, limits.Queue = 1, 1
	r, err := epaxos.New(epaxos.Config{
		ID: 1, Membership: epaxos.NewMembership(1, 1, 2, 3), Index: deps.New(3), Limits: limits,
		Timing: epaxos.DefaultTiming(), Rand: rand.New(rand.NewPCG(1, 1)),
	})
	require.NoError(t, err)
	id := epaxos.ProposalID(1)
	for r.Propose(0, id, epaxos.Request{}, writeFootprint("x")) == nil {
		id++
	}
	if err := r.Propose(0, id, epaxos.Request{BudgetBytes: 1}, writeFootprint("x")); err != nil {
		t.Errorf("violation of progress: %v", err)
	}
}

// Rule L5: the home leads for all voters, so their requests must not wait for one window.
func TestL5HomeHasTheWindowsOfAllVoters(t *testing.T) {
	w := newContendedWAN(t)
	perKey := epaxos.DefaultLimits().InFlightPerKey
	for range 6 * perKey {
		w.write(2)
	}
	require.Equal(t, 5*perKey, w.replicas[2].Stats().InFlight)
	w.runFor(time.Second)
	for range 2 * perKey {
		w.propose(1, writeFootprint("not contended"))
	}
	require.Equal(t, perKey, w.replicas[1].Stats().InFlight)
	w.runFor(time.Second)
	w.checkAnswers()
}
