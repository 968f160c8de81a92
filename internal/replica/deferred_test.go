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
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/sessions"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

const documentBytes = 8 << 10

// newSmallBatchCluster returns a cluster with the key "document", whose store accepts 16 values of that size in one
// batch.
func newSmallBatchCluster(t *testing.T, budgets state.Budgets, recordBytes int) *testCluster {
	c := newTestCluster(t, 3)
	for i := range c.nodes {
		c.stores[i] = memstore.New(memstore.Options{SaveBytesMax: 16 * documentBytes})
		c.configs[i].Budgets, c.configs[i].RecordedResultBytesMax, c.configs[i].UnsavedBytesMax = budgets, recordBytes, documentBytes
		c.crash(i)
	}
	c.exchangeHellos()
	c.put(0, "document", string(make([]byte, documentBytes)))
	c.runFor(time.Second)
	return c
}

var smallBudgets = state.Budgets{PerCommand: 1 << 10, Max: 4 * documentBytes}

// proposeLargeTxn proposes a transaction that returns the document, adds to the counter of replica i, and reads that of
// another one.
func (c *testCluster) proposeLargeTxn(i int, session epaxos.SessionID, number uint64) (epaxos.ProposalID, error) {
	request := epaxos.Request{Session: session, Number: number, Payload: wire.AppendOp(nil, &wire.Op{
		Kind: wire.OpTxn, Then: []wire.Op{
			{Kind: wire.OpAdd, Key: fmt.Append(nil, i), Delta: 1}, {Kind: wire.OpGet, Key: fmt.Append(nil, 1-i)},
			{Kind: wire.OpGet, Key: []byte("document")},
		},
	})}
	f, _ := kv.Machine{}.Footprint(request.Payload)
	c.lastProposal++
	return c.lastProposal, c.nodes[i].Propose(c.now, newRequest(c.lastProposal, request, state.SessionFootprint(&request, f)))
}

// Rules X10 and X12: the results of one cycle exceed what the store saves at once.
func TestCycleLargerThanABatch(t *testing.T) {
	const each = 40
	for _, budgets := range []state.Budgets{state.DefaultBudgets(), smallBudgets} {
		c := newSmallBatchCluster(t, budgets, 0)
		session := c.openSession(0, time.Hour)
		first := c.lastProposal
		c.drop = func(e epaxos.Envelope) bool { return e.To == 3 }
		for n := range 2 * each {
			_, err := c.proposeLargeTxn(n%2, session, uint64(n+1))
			require.NoError(t, err)
		}
		c.proposeConcurrently(0, 1)
		c.runFor(3 * time.Second)
		for id := first + 1; id <= c.lastProposal; id++ {
			if a := c.mustAnswer(id); len(a.Result) < documentBytes {
				t.Fatalf("violation of progress: %+v", a)
			}
		}
		if r := c.execute(0, wire.Op{Kind: wire.OpGet, Key: []byte("1")}); string(r.Value) != fmt.Sprint(each) {
			t.Errorf("violation of once: the counter is %s after %d additions", r.Value, each)
		}
	}
}

// Rule X12: a deferred scan has the largest budget, so few are in flight.
func TestFewDeferredScansAreInFlight(t *testing.T) {
	c := newSmallBatchCluster(t, state.Budgets{PerCommand: 1 << 10, Max: execution.RequestBytesMax}, 0)
	inFlight := map[epaxos.InstanceID]bool{}
	c.drop = func(e epaxos.Envelope) bool {
		m, ok := e.Message.(epaxos.PreAccept)
		if !ok || m.Command.Requests[0].BudgetBytes == 0 {
			return false
		}
		inFlight[m.ID] = true
		return true
	}
	for i := range 3 * replica.DeferredBudgetFactor {
		payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpDeleteRange, Key: []byte{byte(i)}, End: []byte{byte(i), 1}})
		f, _ := kv.Machine{}.Footprint(payload)
		c.lastProposal++
		require.NoError(t, c.nodes[0].Propose(c.now, newRequest(c.lastProposal, epaxos.Request{Payload: payload}, f)))
	}
	c.runFor(100 * time.Millisecond)
	if len(inFlight) != replica.DeferredBudgetFactor {
		t.Fatalf("violation of boundedness: %d deferred scans are in flight", len(inFlight))
	}
}

// Rule O10: the results that the sessions of a user record must be limited.
func TestRecordedResultsAreLimited(t *testing.T) {
	const limit, burst = 5, 30 // documents
	c := newSmallBatchCluster(t, smallBudgets, limit*documentBytes)
	session := c.openSession(0, time.Hour)
	for n := range uint64(burst) {
		_, err := c.proposeLargeTxn(0, session, n+2)
		require.NoError(t, err)
	}
	c.runFor(time.Second)
	answered := 0
	for id := c.lastProposal - burst + 1; id <= c.lastProposal; id++ {
		if a := c.mustAnswer(id); !a.Aborted || !errors.Is(a.Cause, sessions.ErrTooManyRecords) {
			answered++
		}
	}
	if answered < limit || answered > limit+replica.DeferredBudgetFactor {
		t.Fatalf("violation of boundedness: %d results are recorded", answered)
	}
	c.crash(1)
	c.exchangeHellos()
	for i := range 2 {
		if _, err := c.proposeLargeTxn(i, session, burst+2); !errors.Is(err, sessions.ErrTooManyRecords) {
			t.Errorf("violation of boundedness: replica %d: %v", i+1, err)
		}
	}
	unknown := sessionOf(c.lastProposal + 100) // another replica may just have opened it
	if _, err := c.proposeLargeTxn(0, unknown, 2); !errors.Is(err, sessions.ErrTooManyRecords) {
		t.Errorf("violation of boundedness: a session that is not known yet: %v", err)
	}
	if _, err := c.proposeLargeTxn(0, unknown, 1); err != nil {
		t.Errorf("violation of progress: the first request of a session that is not known yet: %v", err)
	}
	if _, err := c.proposeLargeTxn(0, session, 2); err != nil {
		t.Errorf("violation of progress: the retry of a recorded request: %v", err)
	}
	oldest, err := c.proposeLargeTxn(0, session, 1)
	if err != nil {
		t.Fatalf("violation of progress: the request at the floor: %v", err)
	}
	c.runFor(time.Second)
	c.mustAnswer(oldest)
	c.proposeSessionOp(0, session, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: uint64(answered) + 2})
	c.runFor(time.Second)
	if _, err := c.proposeLargeTxn(0, session, burst+2); err != nil {
		t.Errorf("violation of progress: after a checkpoint: %v", err)
	}
}

// Rule X12 also covers what a replica proposes itself.
func TestDeferredExpiryOfASession(t *testing.T) {
	c := newSmallBatchCluster(t, state.Budgets{PerCommand: 1, Max: smallBudgets.Max}, 0)
	session := c.openSession(0, time.Second)
	_, err := c.proposeLargeTxn(0, session, 1)
	require.NoError(t, err)
	c.runFor(3 * time.Second)
	late := c.increment(1, session, 2)
	c.runFor(0)
	if c.mustAnswer(late).Status != state.SessionGone {
		t.Error("violation of progress: the session has not expired")
	}
}

// Rule X12: a forwarded request cannot be cancelled, so it must get an answer when its home refuses it.
func TestForwardedRequestsAtTheRecordLimit(t *testing.T) {
	c := newSmallBatchCluster(t, smallBudgets, 2*documentBytes)
	session := c.openSession(0, time.Hour)
	c.drop = func(epaxos.Envelope) bool { return false }
	for range 20 {
		c.put(0, "0", "0")
		c.put(1, "0", "0")
		c.proposeConcurrently(0, 1)
		c.runFor(100 * time.Millisecond)
	}
	first := c.lastProposal + 1
	for n := range 30 {
		request := epaxos.Request{Session: session, Number: uint64(n + 2), Payload: wire.AppendOp(nil, &wire.Op{
			Kind: wire.OpTxn, Then: []wire.Op{{Kind: wire.OpPut, Key: []byte("0")}, {Kind: wire.OpGet, Key: []byte("document")}},
		})}
		f, _ := kv.Machine{}.Footprint(request.Payload)
		c.propose(n%3, request, state.SessionFootprint(&request, f))
	}
	c.runFor(10 * time.Second)
	unknown := 0
	for id := first; id <= c.lastProposal; id++ {
		if a := c.mustAnswer(id); a.Unknown && errors.Is(a.Cause, sessions.ErrTooManyRecords) {
			unknown++
		}
	}
	if unknown == 0 {
		t.Error("no forwarded request was refused: the test shows nothing")
	}
}

// Rule N7: few copies of forwarded requests wait for a larger budget, and the others still get an answer.
func TestDeferredCopiesAreLimited(t *testing.T) {
	const requests = 200
	c := newSmallBatchCluster(t, smallBudgets, 0)
	session := c.openSession(0, time.Hour)
	c.drop = func(epaxos.Envelope) bool { return false }
	for range 20 {
		c.put(0, "0", "0")
		c.put(1, "0", "0")
		c.proposeConcurrently(0, 1)
		c.runFor(100 * time.Millisecond)
	}
	first := c.lastProposal + 1
	for n := range requests {
		request := epaxos.Request{Session: session, Number: uint64(n + 2), Payload: wire.AppendOp(nil, &wire.Op{
			Kind: wire.OpTxn, Then: []wire.Op{{Kind: wire.OpPut, Key: []byte("0")}, {Kind: wire.OpGet, Key: []byte("document")}},
		})}
		f, _ := kv.Machine{}.Footprint(request.Payload)
		c.propose(n%3, request, state.SessionFootprint(&request, f))
	}
	c.runFor(10 * time.Second)
	for id := first; id <= c.lastProposal; id++ {
		if a := c.mustAnswer(id); a.Aborted {
			t.Errorf("violation of honesty: proposal %d is aborted: %v", id, a.Cause)
		}
	}
	dropped := uint64(0)
	for _, n := range c.nodes {
		dropped += n.Status().Stats.ForwardTimeouts
	}
	if dropped == 0 {
		t.Error("violation of boundedness: the home has kept all copies")
	}
}

// A deferred request that waits can be cancelled, and is aborted if its leader stops voting.
func TestDeferredRequestsEnd(t *testing.T) {
	c := newSmallBatchCluster(t, smallBudgets, 0)
	session := c.openSession(0, time.Hour)
	c.drop = func(e epaxos.Envelope) bool {
		m, ok := e.Message.(epaxos.PreAccept)
		return ok && m.Command.Requests[0].BudgetBytes > 0
	}
	for n := range uint64(10) {
		_, err := c.proposeLargeTxn(0, session, n+1)
		require.NoError(t, err)
	}
	last := c.lastProposal
	c.runFor(0)
	if !c.nodes[0].Cancel(last) {
		t.Error("the last request cannot be cancelled")
	}
	c.reconfigure(1, func(m *wire.Members) { m.Voters, m.F, m.E = m.Voters[1:], 0, 0 })
	c.runFor(0)
	c.drop = nil
	c.runFor(5 * time.Second)
	if _, answered := c.answers[last]; answered || !c.mustAnswer(last-1).Aborted {
		t.Errorf("violation of once: %+v and %+v", c.answers[last], c.answers[last-1])
	}
}

// Rule X10: without its first command, the rest of this cycle has no cycle, and its dependencies give another order.
func TestRestOfComponentKeepsItsOrderAfterRestart(t *testing.T) {
	c := newTestCluster(t, 5)
	c.drop = func(epaxos.Envelope) bool { return true }
	c.configs[4].TurnWork, c.configs[4].UnsavedBytesMax = 1, 1
	c.crash(4)
	c.exchangeHellos()
	for i, deps := range []epaxos.Dependencies{{0, 1, 0, 0, 0}, {0, 0, 1, 0, 0}, {1, 0, 0, 0, 0}} {
		leader := epaxos.ReplicaID(i + 1)
		payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpAppend, Key: []byte("k"), Value: []byte{'1' + byte(i)}})
		c.nodes[4].Deliver(c.now, leader, wire.FrameHeader{}, []epaxos.Message{epaxos.Commit{
			ID: epaxos.InstanceID{Epoch: 1, Replica: leader, Slot: 1}, Deps: deps,
			Value: epaxos.Value{Kind: epaxos.Full, Command: &epaxos.Command{
				Requests: []epaxos.Request{{Payload: payload}}, Footprint: epaxos.Footprint{{Mode: epaxos.Write, Key: "k"}},
			}},
		}})
	}
	c.turn(4)
	require.Equal(t, epaxos.Dependencies{1, 0, 0, 0, 0}, c.nodes[4].Status().Executed)
	c.turn(4) // saves the first command
	c.crash(4)
	c.exchangeHellos()
	c.runFor(100 * time.Millisecond)
	read := c.read(4, "k", wire.Stale, wire.ReadToken{})
	c.runFor(0)
	require.Equal(t, "123", c.resultValue(read), "violation of order: the rest of the component was sorted again")
}

// stuckScanStore pretends that scans of user keys skip an endless run of deleted keys, as long as stuck is set.
type stuckScanStore struct {
	storage.Store
	stuck  bool
	space  epaxos.Space // of the scans that are stuck; the zero value is epaxos.SpaceState
	prefix string       // of the keys at which they begin
}

func (s *stuckScanStore) Scan(scan storage.Scan, visit storage.Visitor) (storage.ScanResult, error) {
	from := scan.From
	if s.stuck && scan.SkipsLeft != nil && from[0] == byte(s.space) && strings.HasPrefix(string(from[1:]), s.prefix) {
		return storage.ScanResult{Rest: append(slices.Clone(from), 0)}, nil
	}
	return s.Store.Scan(scan, visit)
}

// Rule X14: a watch gets the state in further pages if its scan skips many deleted keys.
func TestWatchContinuesALongScanInTheNextPage(t *testing.T) {
	c := newTestCluster(t, 1)
	c.configs[0].Store = &stuckScanStore{Store: c.stores[0], stuck: true}
	c.start(0)
	c.runFor(time.Second)
	c.lastProposal++
	require.NoError(t, c.nodes[0].Watch(c.now, replica.Poll{Proposal: c.lastProposal, Request: wire.WatchRequest{
		From: []byte("a"), End: []byte("b"), WithState: true,
	}}))
	c.runFor(0)
	page, err := wire.DecodeWatchResult(c.mustAnswer(c.lastProposal).Result)
	require.NoError(t, err)
	require.True(t, page.More && !page.StateComplete, "violation of boundedness: %+v", page)
}

// singleStepStore ends each partial scan after one key, and after an empty part before it.
type singleStepStore struct{ storage.Store }

func (s singleStepStore) Scan(scan storage.Scan, visit storage.Visitor) (result storage.ScanResult, err error) {
	errPartEnds := errors.New("the part ends")
	_, err = s.Store.Scan(scan, func(e storage.Entry) error {
		if scan.SkipsLeft == nil || string(e.Key) == string(scan.From) {
			return visit(e)
		}
		result.Rest = slices.Clone(e.Key)
		return errPartEnds
	})
	if result.Rest != nil {
		err = nil
	}
	return result, err
}

// Rule X14: the scans of the service continue where they were interrupted.
func TestInterruptedScansOfTheServiceMissNothing(t *testing.T) {
	const keys = 20
	c := newTestCluster(t, 1)
	c.setUser(wire.User{Name: "bob", Write: []string{"b/"}, Quota: 1 << 20})
	for i := range keys {
		c.execute(0, withTTL(wire.OpPut, fmt.Sprint("b/", i), 10*time.Second))
	}
	c.runFor(time.Second)
	usage := c.nodes[0].State().Usage("bob")
	require.Positive(t, usage)
	require.NoError(t, c.nodes[0].Flush())
	c.configs[0].Store, c.configs[0].TombstonesMax = singleStepStore{c.stores[0]}, keys/2
	c.start(0)
	c.runFor(3 * time.Second)
	require.Equal(t, usage, c.nodes[0].State().Usage("bob"))
	require.Equal(t, keys, c.nodes[0].Status().ExpiringKeys)
	c.runFor(time.Minute)
	require.Zero(t, c.nodes[0].Status().ExpiringKeys)
	require.Zero(t, c.countTombstones(0))
}
