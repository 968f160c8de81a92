package state_test

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// countingStore counts how often a whole value is read.
type countingStore struct {
	*memstore.Store
	loadCount int
}

func (c *countingStore) Get(key []byte) ([]byte, bool, error) {
	c.loadCount++
	return c.Store.Get(key)
}

func (c *countingStore) Scan(scan storage.Scan, visit storage.Visitor) (storage.ScanResult, error) {
	return c.Store.Scan(scan, func(e storage.Entry) error {
		load := e.Load
		e.Load = func() ([]byte, error) { c.loadCount++; return load() }
		return visit(e)
	})
}

// budgetTest has a saved state with a session, a lease, and the keys big0 to big2 with 1 MiB each, a TTL and the lease.
type budgetTest struct {
	*state.State
	t     *testing.T
	store *countingStore
}

var budgetSession, budgetLease = epaxos.NewSessionID(0, [12]byte{1}), epaxos.NewSessionID(0, [12]byte{2})

func newBudgetTest(t *testing.T) *budgetTest {
	b := &budgetTest{t: t, store: &countingStore{Store: memstore.New(memstore.Options{})}}
	b.State = state.New(b.store)
	b.sessionOp(budgetSession, wire.SessionOp{Kind: wire.SessionOpen, TTLMillis: 1})
	b.sessionOp(budgetLease, wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: 1})
	for i := range 3 {
		b.do(0, 0, wire.Op{
			Kind: wire.OpPut, Key: fmt.Append(nil, "big", i), Value: make([]byte, wire.ValueBytesMax), Lease: budgetLease,
			Expiry: wire.Expiry{TTLMillis: 5},
		})
	}
	b.restart()
	return b
}

func (b *budgetTest) restart() {
	var batch storage.Batch
	for _, w := range b.TakeWrites() {
		batch.Writes = append(batch.Writes, storage.Write(w))
	}
	require.NoError(b.t, b.store.Save(batch))
	b.State, b.store.loadCount = state.New(b.store), 0
}

func (b *budgetTest) execute(r epaxos.Request) state.Result {
	b.t.Helper()
	command := &epaxos.Command{Requests: []epaxos.Request{r}, Footprint: epaxos.Footprint{{Mode: epaxos.Everything}}}
	results, err := b.Execute(state.NewMachine(kv.Machine{}), &graph.Vertex{Command: command})
	require.NoError(b.t, err)
	return results[0]
}

func (b *budgetTest) sessionOp(id epaxos.SessionID, op wire.SessionOp) state.Result {
	return b.execute(epaxos.Request{Session: id, Payload: wire.AppendSessionOp(nil, &op)})
}

// do executes an operation, in the session unless the number is 0.
func (b *budgetTest) do(number uint64, budget int, op wire.Op) state.Result {
	r := epaxos.Request{Number: number, Payload: wire.AppendOp(nil, &op), BudgetBytes: uint64(budget)}
	if number > 0 {
		r.Session = budgetSession
	}
	return b.execute(r)
}

func TestOnlyRequestedValuesAreRead(t *testing.T) {
	key := []byte("big0")
	count := wire.Compare{Target: wire.CompareCount, Relation: wire.Less, Version: 9}
	exists := wire.Compare{Key: key, Target: wire.CompareVersion, Relation: wire.Greater}
	for name, op := range map[string]wire.Op{
		"conditions":   {Kind: wire.OpTxn, Compares: []wire.Compare{count, exists}},
		"count":        {Kind: wire.OpRange, Options: wire.RangeCount},
		"reverse list": {Kind: wire.OpRange, Options: wire.RangeKeys, Reverse: true},
		"list":         {Kind: wire.OpRange, Options: wire.RangeKeys},
		"put":          {Kind: wire.OpPut, Key: key},
		"delete":       {Kind: wire.OpDelete, Key: key},
		"add":          {Kind: wire.OpAdd, Key: key},
		"append":       {Kind: wire.OpAppend, Key: key},
		"set a TTL":    {Kind: wire.OpExpire, Key: key},

		"delete a range, and read it": {Kind: wire.OpTxn, Then: []wire.Op{{Kind: wire.OpDeleteRange}, {Kind: wire.OpRange}}},
	} {
		b := newBudgetTest(t)
		if r := b.do(0, 0, op); r.Status != state.Executed || b.store.loadCount > 0 {
			t.Errorf("violation of boundedness: %s reads %d values: %v", name, b.store.loadCount, r.Status)
		}
	}
	b := newBudgetTest(t)
	err := b.Expire(state.NewMachine(kv.Machine{}), &epaxos.Request{}, epaxos.Footprint{{Mode: epaxos.Everything}}, []wire.Timer{{Key: "big0", Stamp: 1, TTLMillis: 5}})
	expired := b.TombstonesWritten()
	b.sessionOp(budgetLease, wire.SessionOp{Kind: wire.SessionClose})
	if err != nil || expired != 1 || b.TombstonesWritten() != 3 || b.store.loadCount > 0 {
		t.Errorf("violation of boundedness: %d keys expire, %d are gone after the lease, %d values are read: %v",
			expired, b.TombstonesWritten(), b.store.loadCount, err)
	}
}

// Rule X11: nothing is left of a request above its budget, whether the keys were saved, being saved, or pending.
func TestRequestOverBudgetIsUndone(t *testing.T) {
	put := func(key string) wire.Op {
		return wire.Op{Kind: wire.OpPut, Key: []byte(key), Lease: budgetLease, Expiry: wire.Expiry{TTLMillis: 7}}
	}
	observe := func(txn ...wire.Op) (seen []any) {
		b := newBudgetTest(t)
		b.RecordChanges()
		b.OnTimer(func(timer wire.Timer) { seen = append(seen, timer) })
		b.sessionOp(budgetLease, wire.SessionOp{Kind: wire.SessionCheckpoint}) // caches the lease
		b.do(0, 0, put("taken"))
		b.TakeWrites()
		b.do(0, 0, put("dirty"))
		if r := b.do(0, 0, wire.Op{Kind: wire.OpTxn, Then: txn}); (r.Status == state.Deferred) != (txn != nil) {
			t.Fatal(r.Status)
		}
		lease, _, _ := b.Session(budgetLease)
		return append(seen, lease, b.do(0, 0, wire.Op{Kind: wire.OpRange, Options: wire.RangeKeys}), b.store.loadCount,
			b.do(0, 0, put("big1")), b.PendingBytes(), b.TakeChanges(), b.TakeWrites())
	}
	got := observe(put("new"), put("new"), put("taken"), put("dirty"), wire.Op{Kind: wire.OpDelete, Key: []byte("big1")},
		wire.Op{Kind: wire.OpGet, Key: []byte("big0")})
	if want := observe(); !reflect.DeepEqual(got, want) {
		t.Errorf("violation of atomicity:\n%v, want\n%v", got, want)
	}
}

// Loading a window reads all records of the session, and no budget pays for that.
func TestUndoneRequestKeepsTheWindowOfItsLease(t *testing.T) {
	b := newBudgetTest(t)
	b.sessionOp(budgetLease, wire.SessionOp{Kind: wire.SessionCheckpoint}) // caches the lease
	r := b.do(0, 0, wire.Op{Kind: wire.OpTxn, Then: []wire.Op{
		{Kind: wire.OpPut, Key: []byte("new"), Lease: budgetLease}, {Kind: wire.OpGet, Key: []byte("big0")},
	}})
	require.Equal(t, state.Deferred, r.Status)
	before := b.Work()
	_, err := b.IsRecorded(&epaxos.Request{Session: budgetLease, Number: 1})
	require.NoError(t, err)
	require.Equal(t, before, b.Work(), "violation of boundedness: the window was loaded again")
	require.NoError(t, b.CheckWindows([]epaxos.SessionID{budgetLease}))
}

// Rules X12 and O2: the third attempt is the last, and its failure is final for all copies.
func TestBudgetGrowsUntilTheRequestFails(t *testing.T) {
	b := newBudgetTest(t)
	differs := wire.Compare{Key: []byte("big0"), Target: wire.CompareValue, Relation: wire.NotEqual}
	op := wire.Op{Kind: wire.OpTxn, Compares: slices.Repeat([]wire.Compare{differs}, 8)}
	var r state.Result
	for _, want := range []state.Status{state.Deferred, state.Deferred, state.OverBudget} {
		r = b.do(1, r.NextBudget, op)
		if r.Status != want {
			t.Fatalf("%v, want: %v", r.Status, want)
		}
	}
	b.do(0, 0, wire.Op{Kind: wire.OpDelete, Key: differs.Key})
	r = b.do(1, 0, op)
	if r.Status != state.OverBudget {
		t.Errorf("violation of once: a copy of the failed request: %v", r.Status)
	}
}

// Rule X12: a large payload does not pay for a long scan.
func TestLongScansNeedTheLargestBudget(t *testing.T) {
	b := newBudgetTest(t)
	for i := range 257 {
		b.do(0, 0, wire.Op{Kind: wire.OpPut, Key: fmt.Appendf(nil, "k%03d", i)})
	}
	scan := func(end string) wire.Op {
		return wire.Op{Kind: wire.OpTxn, Then: []wire.Op{
			{Kind: wire.OpRange, Key: []byte("k"), End: []byte(end), Options: wire.RangeCount},
			{Kind: wire.OpPut, Key: []byte("padding"), Value: make([]byte, wire.ValueBytesMax)},
			{Kind: wire.OpPut, Key: []byte("padding"), Value: make([]byte, wire.ValueBytesMax)},
		}}
	}
	for _, test := range []struct {
		end    string
		budget int
		want   state.Status
	}{{"k256", 0, state.Executed}, {"l", 0, state.Deferred}, {"l", state.DefaultBudgets().Max, state.Executed}} {
		if r := b.do(0, test.budget, scan(test.end)); r.Status != test.want {
			t.Errorf("violation of boundedness: %+v: %v", test, r.Status)
		}
	}
}

func TestManyScansAndLongKeysNeedTheLargestBudget(t *testing.T) {
	b := newBudgetTest(t)
	for i := range 10 {
		b.do(0, 0, wire.Op{Kind: wire.OpPut, Key: fmt.Appendf(nil, "long%04000d", i)})
	}
	count := func(prefix string) wire.Op {
		return wire.Op{Kind: wire.OpRange, Key: []byte(prefix), End: []byte(prefix + "z"), Options: wire.RangeCount}
	}
	padding := wire.Op{Kind: wire.OpPut, Key: []byte("padding"), Value: make([]byte, wire.ValueBytesMax)}
	for _, test := range []struct {
		prefix string
		scans  int
		want   state.Status
	}{{"none", 17, state.Executed}, {"none", 18, state.Deferred}, {"long", 1, state.Deferred}} {
		txn := wire.Op{Kind: wire.OpTxn, Then: append(slices.Repeat([]wire.Op{count(test.prefix)}, test.scans), padding, padding)}
		if r := b.do(0, 0, txn); r.Status != test.want {
			t.Errorf("violation of boundedness: %+v: %v", test, r.Status)
		}
	}
}

func TestRecordedResultsCountTowardsTheBudget(t *testing.T) {
	b := newBudgetTest(t)
	take := wire.Op{Kind: wire.OpTake, Key: []byte("big0")}
	first := b.do(1, b.do(1, 0, take).NextBudget, take)
	b.restart()
	again, settle := b.do(1, 0, take), b.sessionOp(budgetSession, wire.SessionOp{Kind: wire.SessionSettle, Number: 1})
	if again.Status != state.Deferred || settle.Status != state.Deferred || b.store.loadCount > 0 {
		t.Errorf("violation of boundedness: %v; %v; %d values are read", again.Status, settle.Status, b.store.loadCount)
	}
	again = b.do(1, again.NextBudget, take)
	if len(first.Value) < wire.ValueBytesMax || !slices.Equal(again.Value, first.Value) {
		t.Errorf("violation of once: results of %d and %d bytes", len(first.Value), len(again.Value))
	}
	recorded := first.RecordedBytes + b.do(2, 0, take).RecordedBytes
	if r := b.sessionOp(budgetSession, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: 16}); r.RecordedBytes != -recorded {
		t.Errorf("a checkpoint frees %d of %d bytes", -r.RecordedBytes, recorded)
	}
}

type applyFunc func(execution.View) []byte

func (applyFunc) Footprint([]byte) (epaxos.Footprint, error)         { return nil, nil }
func (f applyFunc) Apply(v execution.View, _ []byte) ([]byte, error) { return f(v), nil }

// An embedded state machine cannot produce anything that the store refuses.
func TestBudgetLimitsAnyStateMachine(t *testing.T) {
	huge := make([]byte, storage.ValueBytesMax+1)
	b := newBudgetTest(t)
	for name, m := range map[string]applyFunc{
		"value":  func(v execution.View) []byte { v.Put("k", huge); return nil },
		"key":    func(v execution.View) []byte { v.Delete(string(huge[:storage.KeyBytesMax])); return nil },
		"result": func(v execution.View) []byte { v.Put("k", nil); return huge },
		"loop": func(v execution.View) []byte {
			for {
				v.Scan("", "", func(string, []byte) bool { return true })
			}
		},
	} {
		_, err := b.Run(state.NewMachine(m), epaxos.Footprint{{Mode: epaxos.Everything}}, nil)
		if !errors.Is(err, state.OverBudget) || b.PendingBytes() > 0 {
			t.Errorf("violation of boundedness: %s: %v, with %d bytes to save", name, err, b.PendingBytes())
		}
	}
	if execution.HeadBytes > storage.HeadBytes {
		t.Error("the store keeps shorter heads than requests see")
	}
}

// Rule X11: deleted records must count towards the budget. A request of a few bytes can end a session with a thousand
// records, and thousands of such requests can be committed at once.
func TestDeletedRecordsCountTowardsTheBudget(t *testing.T) {
	swap := wire.Op{Kind: wire.OpSwap, Key: []byte("k"), Value: make([]byte, state.PackedResultBytesMax)}
	for _, kind := range []wire.SessionOpKind{wire.SessionCheckpoint, wire.SessionClose, wire.SessionExpire} {
		b := newBudgetTest(t)
		for number := range uint64(wire.SessionWindow) {
			b.do(number, 0, swap)
		}
		if r := b.sessionOp(budgetSession, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: 9}); r.Status != state.Executed {
			t.Errorf("a short checkpoint: %v", r.Status)
		}
		b.restart()
		op := wire.SessionOp{Kind: kind, Number: wire.SessionWindow}
		r := b.sessionOp(budgetSession, op)
		if r.Status != state.Deferred || b.PendingBytes() > 0 {
			t.Fatalf("violation of boundedness: operation %d writes %d keys with its first budget", kind, len(b.TakeWrites()))
		}
		r = b.execute(epaxos.Request{
			Session: budgetSession, Payload: wire.AppendSessionOp(nil, &op), BudgetBytes: uint64(r.NextBudget),
		})
		if r.Status != state.Executed || len(b.TakeWrites()) < wire.SessionWindow-9 {
			t.Errorf("violation of progress: the second attempt of operation %d: %v", kind, r.Status)
		}
	}
}
