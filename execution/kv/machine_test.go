package kv

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// kvTest is a key-value store with an empty state.
type kvTest struct {
	t     failer
	state *state.State
}

func newKVTest(t failer) *kvTest { return &kvTest{t: t, state: state.New(newTestStore())} }

func (b *kvTest) do(op wire.Op) wire.Result {
	payload := wire.AppendOp(nil, &op)
	footprint, err := Machine{}.Footprint(payload)
	if err != nil {
		b.t.Fatalf("footprint of %+v: %v", op, err)
	}
	answer, err := b.state.Run(state.NewMachine(Machine{}), footprint, payload)
	if err != nil {
		b.t.Fatalf("apply %+v: %v", op, err)
	}
	result, err := wire.DecodeResult(answer)
	if err != nil {
		b.t.Fatalf("result of %+v: %v", op, err)
	}
	return result
}

func get(key string) wire.Op    { return wire.Op{Kind: wire.OpGet, Key: []byte(key)} }
func remove(key string) wire.Op { return wire.Op{Kind: wire.OpDelete, Key: []byte(key)} }

func put(key, value string) wire.Op {
	return wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: []byte(value)}
}

func increment(key string, delta int64) wire.Op {
	return wire.Op{Kind: wire.OpIncrement, Key: []byte(key), Delta: delta}
}

func compareAndSet(key, value string, c wire.Compare) wire.Op {
	c.Key = []byte(key)
	return wire.Op{Kind: wire.OpCompareAndSet, Key: []byte(key), Value: []byte(value), Compares: []wire.Compare{c}}
}

func valueIs(key, value string) wire.Compare {
	return wire.Compare{
		Key: []byte(key), Target: wire.CompareValue, Relation: wire.Equal, Value: []byte(value),
	}
}

func add(key string, delta int64) wire.Op {
	return wire.Op{Kind: wire.OpAdd, Key: []byte(key), Delta: delta}
}

func appendTo(key, value string) wire.Op {
	return wire.Op{Kind: wire.OpAppend, Key: []byte(key), Value: []byte(value)}
}

func readRange(from, end string) wire.Op {
	return wire.Op{Kind: wire.OpRange, Key: []byte(from), End: []byte(end)}
}

func deleteRange(from, end string) wire.Op {
	return wire.Op{Kind: wire.OpDeleteRange, Key: []byte(from), End: []byte(end)}
}

func countIs(from, end string, relation wire.CompareRelation, count uint64) wire.Compare {
	return wire.Compare{
		Key: []byte(from), End: []byte(end), Target: wire.CompareCount, Relation: relation, Version: count,
	}
}

func versionIs(key string, relation wire.CompareRelation, version uint64) wire.Compare {
	return wire.Compare{Key: []byte(key), Target: wire.CompareVersion, Relation: relation, Version: version}
}

// formatResult formats a result for the tests.
func formatResult(r wire.Result) string {
	statuses := []string{"?", "ok", "failed", "wrong-type", "too-large", "limited"}
	text := fmt.Sprintf("%s v%d %q", statuses[r.Status], r.Version, r.Value)
	if !r.Found {
		text += " none"
	}
	for _, p := range r.Pairs {
		text += fmt.Sprintf(" %s=%s@%d", p.Key, p.Value, p.Version)
	}
	if r.Count > 0 {
		text += fmt.Sprintf(" %d keys", r.Count)
	}
	if r.NextKey != nil {
		text += fmt.Sprintf(" next %s", r.NextKey)
	}
	return text
}

func TestOperations(t *testing.T) {
	steps := []struct {
		op   wire.Op
		want string
	}{
		{get("k"), `ok v0 "" none`},
		{put("k", "a"), `ok v1 ""`},
		{put("k", "b"), `ok v2 ""`},
		{get("k"), `ok v2 "b"`},
		{compareAndSet("k", "c", valueIs("k", "x")), `failed v2 "b"`},
		{compareAndSet("k", "c", valueIs("k", "b")), `ok v3 ""`},
		{compareAndSet("k", "d", versionIs("k", wire.Greater, 3)), `failed v3 "c"`},
		{compareAndSet("k", "d", versionIs("k", wire.Less, 4)), `ok v4 ""`},
		{increment("k", 1), `wrong-type v4 ""`},
		{get("k"), `ok v4 "d"`},
		{remove("k"), `ok v5 ""`}, // existed before
		{get("k"), `ok v0 "" none`},
		{remove("k"), `ok v0 "" none`},
		{compareAndSet("k", "x", versionIs("k", wire.Equal, 5)), `failed v0 "" none`},
		{put("k", ""), `ok v6 ""`}, // versions are not used again
		{get("k"), `ok v6 ""`},
		{remove("k"), `ok v7 ""`},
		{compareAndSet("k", "x", versionIs("k", wire.Equal, 0)), `ok v8 ""`},
		{increment("n", -5), `ok v1 "-5"`},
		{increment("n", 7), `ok v2 "2"`},
		{compareAndSet("absent", "x", valueIs("absent", "")), `failed v0 "" none`},
		{compareAndSet("absent", "x", versionIs("absent", wire.Equal, 0)), `ok v1 ""`},
	}
	b := newKVTest(t)
	for i, step := range steps {
		if got := formatResult(b.do(step.op)); got != step.want {
			t.Errorf("step %d: got %s, want %s", i, got, step.want)
		}
	}
}

func TestIncrementRejectsNonNumbers(t *testing.T) {
	for _, value := range []string{"", "x", "1.5", " 1", "0x10", "1_000", "9223372036854775808"} {
		b := newKVTest(t)
		b.do(put("n", value))
		if got := b.do(increment("n", 1)); got.Status != wire.OpWrongType {
			t.Errorf("increment of %q: %s", value, formatResult(got))
		}
		if got := b.do(get("n")); string(got.Value) != value || got.Version != 1 {
			t.Errorf("a refused increment of %q wrote %s", value, formatResult(got))
		}
	}
}

// If a key is missing, only the relation NotEqual must be true.
func TestMissingKeyIsOnlyNotEqual(t *testing.T) {
	for relation := wire.Equal; relation <= wire.GreaterOrEqual; relation++ {
		b := newKVTest(t)
		c := wire.Compare{Target: wire.CompareValue, Relation: relation, Value: []byte("m")}
		want := relation == wire.NotEqual
		if got := b.do(compareAndSet("k", "v", c)); (got.Status == wire.OpOK) != want {
			t.Errorf("relation %d: %s", relation, formatResult(got))
		}
	}
}

// Numbers must be compared by value and not bytewise. A missing key counts as 0, like for additions.
func TestCompareNumber(t *testing.T) {
	b := newKVTest(t)
	b.do(put("ten", "10"))
	for _, c := range []struct {
		key      string
		relation wire.CompareRelation
		number   int64
		want     bool
	}{
		{"ten", wire.Greater, 9, true}, {"ten", wire.GreaterOrEqual, 10, true}, {"ten", wire.GreaterOrEqual, 11, false},
		{"ten", wire.LessOrEqual, 10, true}, {"ten", wire.LessOrEqual, 9, false}, {"ten", wire.Less, 10, false},
		{"ten", wire.Equal, 10, true}, {"ten", wire.NotEqual, 10, false}, {"ten", wire.Greater, -11, true},
		{"none", wire.Equal, 0, true}, {"none", wire.Greater, 0, false}, {"none", wire.GreaterOrEqual, -1, true},
	} {
		got := b.do(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{get("ten")}, Compares: []wire.Compare{
			{Key: []byte(c.key), Target: wire.CompareNumber, Relation: c.relation, Number: c.number},
		}})
		if got.Succeeded != c.want {
			t.Errorf("%+v: %v", c, got.Succeeded)
		}
	}
}

func TestCompareSizeAndClaim(t *testing.T) {
	b := newKVTest(t)
	holds := func(target wire.CompareTarget, operand uint64) bool {
		c := wire.Compare{Key: []byte("k"), Target: target, Relation: wire.Equal, Version: operand}
		return b.do(wire.Op{Kind: wire.OpTxn, Compares: []wire.Compare{c}}).Succeeded
	}
	const unclaimed = 1<<64 - 1
	require.True(t, holds(wire.CompareSize, 0) && holds(wire.CompareClaim, unclaimed))
	expiring := put("k", strings.Repeat("x", 1000))
	expiring.Expiry = wire.Expiry{TTLMillis: 5, AtUnixMillis: 9}
	b.do(expiring)
	for _, rank := range []uint64{8, 7, 9} {
		b.do(wire.Op{Kind: wire.OpClaim, Key: []byte("k"), ClaimRank: rank})
	}
	require.True(t, holds(wire.CompareSize, 1000) && holds(wire.CompareClaim, 7))
	got := b.do(get("k"))
	require.Equal(t, []uint64{7, 9, 1}, []uint64{got.Claim, got.ExpiresAt, got.Version})
	b.do(put("k", "v"))
	require.True(t, holds(wire.CompareClaim, unclaimed))
}

// Then must be executed only if all comparisons are true. Its operations see each other's effects, and the other branch
// must have no effect.
func TestTransactionBranches(t *testing.T) {
	b := newKVTest(t)
	b.do(put("a", "1"))
	txn := wire.Op{
		Kind:     wire.OpTxn,
		Compares: []wire.Compare{valueIs("a", "1"), versionIs("b", wire.Equal, 0)},
		Then:     []wire.Op{increment("a", 1), put("b", "new"), get("a"), get("b"), remove("a"), get("a")},
		Else:     []wire.Op{get("b"), increment("b", 1), put("c", "else")},
	}
	got := b.do(txn)
	var texts []string
	for _, r := range got.Results {
		texts = append(texts, formatResult(r))
	}
	want := []string{`ok v2 "2"`, `ok v1 ""`, `ok v2 "2"`, `ok v1 "new"`, `ok v3 ""`, `ok v0 "" none`}
	if !got.Succeeded || !reflect.DeepEqual(texts, want) {
		t.Errorf("succeeded %t: %q, want %q", got.Succeeded, texts, want)
	}
	require.Equal(t, wire.UndoneTxnResult(wire.OpWrongType, false, 1), b.do(txn))
}

func TestFootprints(t *testing.T) {
	const read, write = epaxos.Read, epaxos.Write
	tests := []struct {
		name string
		op   wire.Op
		want epaxos.Footprint
	}{
		{"get", get("k"), accesses(read, "k")},
		{"put", put("k", "v"), accesses(write, "k")},
		{"delete", remove("k"), accesses(write, "k")},
		{"increment", increment("k", 1), accesses(write, "k")},
		{"compare and set", compareAndSet("k", "v", versionIs("k", wire.Equal, 0)), accesses(write, "k")},
		{"transaction", wire.Op{
			Kind:     wire.OpTxn,
			Compares: []wire.Compare{valueIs("z", "1"), valueIs("b", "1"), valueIs("z", "2")},
			Then:     []wire.Op{get("b"), put("c", "")},
			Else:     []wire.Op{get("c"), put("b", ""), get("a")},
		}, append(append(accesses(read, "a"), accesses(write, "b", "c")...), accesses(read, "z")...)},
		{"append", appendTo("k", "v"), accesses(write, "k")},
		{"swap", wire.Op{Kind: wire.OpSwap, Key: []byte("k")}, accesses(write, "k")},
		{"take", wire.Op{Kind: wire.OpTake, Key: []byte("k")}, accesses(write, "k")},
		{"add", add("k", 1), accesses(epaxos.Add, "k")},
		{"range", readRange("a", "b"), epaxos.Footprint{{Mode: read, Range: true, Key: "a", End: "b"}}},
		{"all", readRange("", ""), epaxos.Footprint{{Mode: read, Range: true}}},
		{"delete range", deleteRange("a", ""), epaxos.Footprint{{Mode: write, Range: true, Key: "a"}}},
		{"adds in a transaction", wire.Op{
			Kind: wire.OpTxn, Compares: []wire.Compare{versionIs("v", wire.Equal, 1)},
			Then: []wire.Op{add("a", 1), add("b", 1), add("a", 2), get("b")}, Else: []wire.Op{add("v", 1)},
		}, append(accesses(epaxos.Add, "a"), accesses(write, "b", "v")...)},
		{"ranges in a transaction", wire.Op{
			Kind: wire.OpTxn, Compares: []wire.Compare{countIs("a", "c", wire.Equal, 0), countIs("a", "b", wire.Less, 9)},
			Then: []wire.Op{readRange("a", "c"), put("x", "")}, Else: []wire.Op{deleteRange("a", "b"), get("a")},
		}, append(append(accesses(read, "a"), accesses(write, "x")...),
			epaxos.Access{Mode: write, Range: true, Key: "a", End: "b"},
			epaxos.Access{Mode: read, Range: true, Key: "a", End: "c"})},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got, err := Machine{}.Footprint(wire.AppendOp(nil, &test.op))
			if err != nil || !reflect.DeepEqual(got, test.want) {
				t.Errorf("got %v %v, want %v", got, err, test.want)
			}
		})
	}
}

// Footprint must reject operations that are invalid or exceed a limit.
func TestFootprintRejectsInvalidOperations(t *testing.T) {
	long := strings.Repeat("x", wire.KeyBytesMax+1)
	tests := []struct {
		name string
		op   wire.Op
	}{
		{"empty key", put("", "v")},
		{"long key", get(long)},
		{"large value", put("k", strings.Repeat("x", wire.ValueBytesMax+1))},
		{"unknown kind", wire.Op{Kind: 99, Key: []byte("k")}},
		{"no compare", wire.Op{Kind: wire.OpCompareAndSet, Key: []byte("k")}},
		{"unknown target", compareAndSet("k", "v", wire.Compare{Target: 9, Relation: wire.Equal})},
		{"unknown relation", compareAndSet("k", "v", wire.Compare{Target: wire.CompareValue, Relation: 9})},
		{"large operand", compareAndSet("k", "v", valueIs("k", strings.Repeat("x", wire.ValueBytesMax+1)))},
		{"compares another key", wire.Op{
			Kind: wire.OpCompareAndSet, Key: []byte("k"), Compares: []wire.Compare{valueIs("l", "")},
		}},
		{"many operations", wire.Op{Kind: wire.OpTxn, Then: make([]wire.Op, wire.OpsMax+1)}},
		{"many ranges", wire.Op{Kind: wire.OpTxn, Else: slices.Repeat([]wire.Op{readRange("a", "b")}, wire.RangesMax+1)}},
		{"many leases", wire.Op{Kind: wire.OpTxn, Then: leasedPuts(wire.TxnLeaseOpsMax+1, "k")}},
		{"long keys in many lists", wire.Op{Kind: wire.OpTxn, Else: slices.Concat(
			leasedPuts(wire.TxnLeaseBytesMax/wire.KeyBytesMax, strings.Repeat("k", wire.KeyBytesMax)), leasedPuts(1, "l"))}},
		{"empty key to compare", wire.Op{Kind: wire.OpTxn, Compares: []wire.Compare{valueIs("", "")}}},
		{"unknown target in a transaction", wire.Op{Kind: wire.OpTxn, Compares: []wire.Compare{{Key: []byte("k")}}}},
		{"bad operation inside", wire.Op{Kind: wire.OpTxn, Else: []wire.Op{put("", "")}}},
		{"transaction inside", wire.Op{Kind: wire.OpTxn, Then: []wire.Op{{Kind: wire.OpTxn}}}},
		{"empty key to add to", wire.Op{Kind: wire.OpAdd}},
		{"large value to append", wire.Op{Kind: wire.OpAppend, Key: []byte("k"), Value: make([]byte, wire.ValueBytesMax+1)}},
		{"empty range", readRange("b", "b")},
		{"range backwards", wire.Op{Kind: wire.OpDeleteRange, Key: []byte("b"), End: []byte("a")}},
		{"range from a long key", readRange(long, "")},
		{"range to a long key", readRange("", long)},
		{"range options", wire.Op{Kind: wire.OpRange, Options: 3}},
		{"count of an empty range", wire.Op{Kind: wire.OpTxn, Compares: []wire.Compare{countIs("b", "a", wire.Equal, 0)}}},
		{"count outside a transaction", compareAndSet("k", "v", wire.Compare{
			Target: wire.CompareCount, Relation: wire.Equal,
		})},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			if err := validate(&test.op); err == nil {
				t.Error("valid")
			}
			// The operation of this one case cannot be encoded, so it never reaches Footprint. Footprint must reject all others.
			if test.name == "compares another key" {
				return
			}
			if f, err := (Machine{}).Footprint(wire.AppendOp(nil, &test.op)); err == nil {
				t.Errorf("admitted with %v", f)
			}
		})
	}
	if _, err := (Machine{}).Footprint([]byte("\xc1garbage")); err == nil {
		t.Error("garbage was admitted")
	}
	if _, err := (Machine{}).Apply(nil, []byte("\xc1garbage")); err == nil {
		t.Error("garbage was applied")
	}
}

// A damaged value must stop the replica and must never be returned as a result.
func TestDamagedValueIsAnError(t *testing.T) {
	b := newKVTest(t)
	b.state.Put(epaxos.SpaceState, "k", []byte("short"))
	op := get("k")
	if _, err := b.state.Run(state.NewMachine(Machine{}), accesses(epaxos.Read, "k"), wire.AppendOp(nil, &op)); err == nil {
		t.Error("a value shorter than its version was read")
	}
	both := binary.BigEndian.AppendUint64(nil, deletedBit|leasedBit|1)
	for name, saved := range map[string][]byte{
		"deleted, with a value": append(encodeTombstone(1), "value"...), "deleted, with a lease": append(both, make([]byte, 16)...),
		"with a part of a lease": append(binary.BigEndian.AppendUint64(nil, leasedBit|1), "fifteen bytes.."...),
	} {
		b.state.Put(epaxos.SpaceState, "k", saved)
		for _, op := range []wire.Op{get("k"), add("k", 1), readRange("", "")} {
			payload := wire.AppendOp(nil, &op)
			if _, err := b.state.Run(state.NewMachine(Machine{}), epaxos.Footprint{{Mode: epaxos.Everything}}, payload); !errors.Is(err, errMalformedValue) {
				t.Errorf("%+v of a key that is saved as %s: %v", op, name, err)
			}
		}
		if _, _, err := (Machine{}).LeaseEnded(saved, epaxos.SessionID{}); !errors.Is(err, errMalformedValue) {
			t.Errorf("end of a lease of a key that is saved as %s: %v", name, err)
		}
	}
}

// The format of saved values must not change.
func TestValueEncodingIsStable(t *testing.T) {
	b := newKVTest(t)
	b.do(put("k", "old"))
	b.do(put("k", "new"))
	saved, _, _ := b.state.Get(epaxos.SpaceState, "k")
	if want := string(binary.BigEndian.AppendUint64(nil, 2)) + "new"; string(saved) != want {
		t.Errorf("got %q, want %q", saved, want)
	}
	b.do(remove("k"))
	saved, _, _ = b.state.Get(epaxos.SpaceTombstones, "k")
	if want := string(binary.BigEndian.AppendUint64(nil, 1<<63+3)); string(saved) != want {
		t.Errorf("deleted: got %q, want %q", saved, want)
	}
	lease := epaxos.NewSessionID(1, [12]byte{2, 3})
	rec := keyState{found: true, version: 5, value: []byte("v"), lease: lease}
	want := string(binary.BigEndian.AppendUint64(nil, 1<<62+5)) + lease.Key() + "v"
	if string(rec.encode()) != want {
		t.Errorf("leased: got %q, want %q", rec.encode(), want)
	}
	if read, err := parseKeyState([]byte(want)); err != nil || !reflect.DeepEqual(read, rec) {
		t.Errorf("leased: %+v, %v, want %+v", read, err, rec)
	}
}

// BenchmarkPut executes puts on 100,000 keys, and saves after every 1,000.
func BenchmarkPut(b *testing.B) {
	store := newTestStore()
	st := state.New(store)
	commands := make([]*epaxos.Command, 100_000)
	for i := range commands {
		op := put(fmt.Sprintf("key-%d", i*7919%len(commands)), "0123456789abcdef0123456789abcdef")
		payload := wire.AppendOp(nil, &op)
		footprint, err := Machine{}.Footprint(payload)
		if err != nil {
			b.Fatal(err)
		}
		commands[i] = &epaxos.Command{Requests: []epaxos.Request{{Payload: payload}}, Footprint: footprint}
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		c := commands[i%len(commands)]
		if _, err := st.Run(state.NewMachine(Machine{}), c.Footprint, c.Requests[0].Payload); err != nil {
			b.Fatal(err)
		}
		if i%1000 == 999 {
			st.TakeWrites()
			st.MarkSaved()
		}
	}
}

// If the results of a transaction don't fit into a frame, the largest ones must be omitted, with a status that says so.
// The effects must be the same.
func TestTransactionResultIsBounded(t *testing.T) {
	b := newKVTest(t)
	value := strings.Repeat("x", wire.ResultBytesMax/2)
	var ops []wire.Op
	for _, key := range []string{"a", "b", "c", "d"} {
		b.do(put(key, value))
		ops = append(ops, get(key))
	}
	ops = append(ops, put("a", "y"))
	result := b.do(wire.Op{Kind: wire.OpTxn, Then: ops})
	total, omitted := 0, 0
	for _, r := range result.Results {
		total += len(r.Value)
		if r.Status == wire.OpResultTooLarge {
			omitted++
		}
	}
	if total > wire.ResultBytesMax || omitted != 2 || result.Results[4].Version != 2 {
		t.Errorf("%d bytes of values, %d left out, last version %d", total, omitted, result.Results[4].Version)
	}
}

// Nobody could read the value of a take or swap later. Replicas of format level 1 did not undo anything.
func TestTransactionLosesNoValue(t *testing.T) {
	for _, kind := range []wire.OpKind{wire.OpTake, wire.OpSwap} {
		for level, want := range map[uint32]wire.OpStatus{wire.FormatFirst: wire.OpOK, wire.Format: wire.OpLimitExceeded} {
			b := newKVTest(t)
			b.state.SetFormat(level)
			value := strings.Repeat("x", wire.ResultBytesMax/2)
			var ops []wire.Op
			for _, key := range []string{"a", "b", "c"} {
				b.do(put(key, value))
				ops = append(ops, wire.Op{Kind: kind, Key: []byte(key)})
			}
			require.Equal(t, want, b.do(wire.Op{Kind: wire.OpTxn, Then: ops}).Status)
			for _, op := range ops {
				isKept := string(b.do(get(string(op.Key))).Value) == value
				require.Equal(t, want != wire.OpOK, isKept, "key %s at level %d", op.Key, level)
			}
		}
	}
}

// A restored cluster must never reuse a version that clients of the old cluster may have seen.
func TestRaiseVersion(t *testing.T) {
	lease := epaxos.SessionID{1}
	for _, rec := range []keyState{
		{found: true, version: 5, value: []byte("v"), lease: lease}, {found: true, version: 5, value: []byte{}}, {version: 5}, {},
	} {
		saved := encodeTombstone(rec.version)
		switch {
		case rec.found:
			saved = rec.encode()
		case rec.version == 0:
			saved = nil
		}
		after, err := Machine{}.RaiseVersion(saved, 1000)
		require.NoError(t, err)
		rec.version = 1000
		if got, err := parseKeyState(after); err != nil || !reflect.DeepEqual(got, rec) {
			t.Errorf("%+v became %+v, %v", rec, got, err)
		}
	}
	if _, err := (Machine{}).RaiseVersion([]byte("short"), 1000); !errors.Is(err, errMalformedValue) {
		t.Errorf("nonsense: %v", err)
	}
}

// failer is implemented by both *testing.T and *rapid.T.
type failer interface {
	Fatalf(format string, args ...any)
}

// testStore holds the saved state of a test.
type testStore struct{ *memstore.Store }

func newTestStore() testStore { return testStore{memstore.New(memstore.Options{})} }

func (s testStore) save(writes []state.Write) {
	var batch storage.Batch
	for _, w := range writes {
		batch.Writes = append(batch.Writes, storage.Write(w))
	}
	if err := s.Save(batch); err != nil {
		panic(err)
	}
}

func accesses(mode epaxos.Mode, keys ...string) (f epaxos.Footprint) {
	for _, key := range keys {
		f = append(f, epaxos.Access{Mode: mode, Key: key})
	}
	return f
}

func TestFootprintOfRepeatedKeysIsSmall(t *testing.T) {
	op := wire.Op{Kind: wire.OpTxn, Then: slices.Repeat([]wire.Op{{Kind: wire.OpGet, Key: []byte("k")}}, wire.OpsMax)}
	footprint, err := Machine{}.Footprint(wire.AppendOp(nil, &op))
	require.NoError(t, err)
	require.Less(t, cap(footprint), 4)
}

// leasedPuts returns puts of one key, each with another lease.
func leasedPuts(count int, key string) (ops []wire.Op) {
	for i := range count {
		op := put(key, "")
		op.Lease[0], op.Lease[1] = byte(1+i>>8), byte(i)
		ops = append(ops, op)
	}
	return ops
}

// A log can contain such an add, so the machine must still describe and execute it, and an undo must take it back.
func TestHugeAddIsUnacceptableButExecuted(t *testing.T) {
	add := func(delta int64) wire.Op { return wire.Op{Kind: wire.OpAdd, Key: []byte("n"), Delta: delta} }
	isAcceptable := func(op wire.Op) bool {
		d, err := Machine{}.Describe(wire.AppendOp(nil, &op))
		require.NoError(t, err)
		return d.Unacceptable == nil
	}
	for delta, want := range map[int64]bool{
		wire.AddDeltaMax: true, -wire.AddDeltaMax: true,
		wire.AddDeltaMax + 1: false, -wire.AddDeltaMax - 1: false, math.MaxInt64: false, math.MinInt64: false,
	} {
		ops := []wire.Op{add(delta)}
		require.Equal(t, want, isAcceptable(ops[0]), delta)
		require.Equal(t, want, isAcceptable(wire.Op{Kind: wire.OpTxn, Then: ops}), delta)
		require.Equal(t, want, isAcceptable(wire.Op{Kind: wire.OpTxn, Else: ops}), delta)
		mark := wire.UndoMark{Undoes: wire.ChangeID{Instance: epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}}}
		require.True(t, isAcceptable(wire.Op{Kind: wire.OpTxn, Then: ops, Marks: []wire.UndoMark{mark}}), delta)

		b := newKVTest(t)
		b.do(ops[0])
		require.Equal(t, fmt.Sprint(delta), string(b.do(get("n")).Value))
	}
}
