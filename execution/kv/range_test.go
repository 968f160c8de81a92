package kv

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
)

func TestRanges(t *testing.T) {
	limited := func(op wire.Op, limit uint64, options wire.RangeOptions) wire.Op {
		op.Limit, op.Options = limit, options
		return op
	}
	b := newKVTest(t)
	for _, key := range []string{"a1", "a2", "a3", "b"} {
		b.do(put(key, "of "+key))
	}
	b.do(put("a2", "again"))
	b.do(remove("b"))
	for i, step := range []struct {
		op   wire.Op
		want string
	}{
		{readRange("a", "b"), `ok v0 "" none a1=of a1@1 a2=again@2 a3=of a3@1 3 keys`},
		{readRange("", ""), `ok v0 "" none a1=of a1@1 a2=again@2 a3=of a3@1 3 keys`},
		{limited(readRange("a", "b"), 2, 0), `ok v0 "" none a1=of a1@1 a2=again@2 2 keys next a3`},
		{limited(readRange("a", "b"), 3, 0), `ok v0 "" none a1=of a1@1 a2=again@2 a3=of a3@1 3 keys`},
		{limited(readRange("a3", "b"), 2, wire.RangeKeys), `ok v0 "" none a3=@1 1 keys`},
		{limited(readRange("a", ""), 0, wire.RangeCount), `ok v0 "" none 3 keys`},
		{readRange("b", ""), `ok v0 "" none`}, // deleted keys are missing
		{limited(deleteRange("a", "b"), 1, 0), `ok v0 "" none 1 keys next a2`},
		{deleteRange("a", "a3"), `ok v0 "" none 1 keys`},
		{deleteRange("a", "a3"), `ok v0 "" none`},
		{put("a2", "third life"), `ok v4 ""`},
		{readRange("", ""), `ok v0 "" none a2=third life@4 a3=of a3@1 2 keys`},
		{put("a1", "second life"), `ok v3 ""`},
		{put("a2", "goes on"), `ok v5 ""`},
	} {
		if got := formatResult(b.do(step.op)); got != step.want {
			t.Errorf("step %d: got %s, want %s", i, got, step.want)
		}
	}
}

func TestConditionsOnRanges(t *testing.T) {
	b := newKVTest(t)
	b.do(put("q/1", ""))
	b.do(put("q/2", ""))
	b.do(put("q/3", ""))
	b.do(remove("q/3"))
	for _, c := range []struct {
		compare wire.Compare
		want    bool
	}{
		{countIs("q/", "q0", wire.Equal, 2), true},
		{countIs("q/", "q0", wire.Equal, 1), false},
		{countIs("q/", "q0", wire.NotEqual, 2), false},
		{countIs("q/", "q0", wire.NotEqual, 3), true},
		{countIs("q/", "q0", wire.Less, 3), true},
		{countIs("q/", "q0", wire.Less, 2), false},
		{countIs("q/", "q0", wire.Greater, 1), true},
		{countIs("q/", "q0", wire.Greater, 2), false},
		{countIs("r/", "", wire.Equal, 0), true},
		{countIs("", "", wire.Equal, 0), false},
		{countIs("q/", "q0", wire.Less, math.MaxUint64), true},
	} {
		txn := wire.Op{Kind: wire.OpTxn, Compares: []wire.Compare{c.compare}, Then: []wire.Op{get("q/1")}}
		if got := b.do(txn); got.Succeeded != c.want {
			t.Errorf("%+v: %t", c.compare, got.Succeeded)
		}
	}
}

// In a transaction, range operations must see the effects of the previous operations.
func TestRangesInTransactions(t *testing.T) {
	b := newKVTest(t)
	b.do(put("a", "1"))
	got := b.do(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{
		put("b", "2"), readRange("", ""), deleteRange("a", "b"), put("c", "3"), readRange("a", ""),
		add("n", 2), readRange("n", ""),
	}})
	want := []string{
		`ok v1 ""`, `ok v0 "" none a=1@1 b=2@1 2 keys`, `ok v0 "" none 1 keys`, `ok v1 ""`,
		`ok v0 "" none b=2@1 c=3@1 2 keys`, `ok v0 ""`, `ok v0 "" none n=2@1 1 keys`,
	}
	for i := range got.Results {
		if text := formatResult(got.Results[i]); text != want[i] {
			t.Errorf("operation %d: got %s, want %s", i, text, want[i])
		}
	}
}

// If a range is read in several pages, each key must be returned once, and each page must fit into a frame.
func TestRangeAnswersAreBounded(t *testing.T) {
	b := newKVTest(t)
	value := strings.Repeat("x", wire.ResultBytesMax/2)
	for i := range 5 {
		b.do(put(fmt.Sprintf("k%d", i), value))
	}
	var keys []string
	pages := 0
	for op := readRange("k", "l"); ; pages++ {
		r := b.do(op)
		size := 0
		for _, p := range r.Pairs {
			keys = append(keys, string(p.Key))
			size += len(p.Key) + len(p.Value)
		}
		if size > wire.ReadResultBytesMax || len(r.Pairs) == 0 {
			t.Fatalf("page %d has %d keys and %d bytes", pages, len(r.Pairs), size)
		}
		if r.NextKey == nil {
			break
		}
		op.Key = r.NextKey
	}
	if want := []string{"k0", "k1", "k2", "k3", "k4"}; !slices.Equal(keys, want) || pages < 1 {
		t.Errorf("got %q in %d pages", keys, pages+1)
	}
	// There must be a single limit for all operations of a transaction.
	got := b.do(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{get("k0"), readRange("k", "l"), get("k1"), put("m", "")}})
	first, pairs, last := got.Results[0], got.Results[1], got.Results[2]
	if len(first.Value) != len(value) || len(pairs.Pairs) != 0 || string(pairs.NextKey) != "k0" ||
		len(last.Value) != len(value) {
		t.Errorf("%d bytes, then %d pairs and next %s, then %d bytes",
			len(first.Value), len(pairs.Pairs), pairs.NextKey, len(last.Value))
	}
}

// The number of keys that a request can read is limited. The limit is lower for requests that write, because all
// replicas have to execute them.
func TestRangeWorkIsBounded(t *testing.T) {
	b := newKVTest(t)
	for i := range wire.ScanKeysMax + 2 {
		b.state.Put(epaxos.SpaceState, fmt.Sprintf("k%05d", i), (&keyState{found: true, version: 1}).encode())
	}
	counting := readRange("", "")
	counting.Options = wire.RangeCount
	if got, want := formatResult(b.do(counting)), fmt.Sprintf(`ok v0 "" none %d keys next k%05d`, wire.ScanKeysMax, wire.ScanKeysMax); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	txn := wire.Op{
		Kind: wire.OpTxn, Compares: []wire.Compare{countIs("", "", wire.Less, wire.WriteScanKeysMax+1)},
		Then: []wire.Op{put("then", "")}, Else: []wire.Op{put("else", "")},
	}
	if got := b.do(txn); got.Status != wire.OpLimitExceeded || got.Results != nil {
		t.Errorf("a condition that cannot be decided: %+v", got)
	}
	for _, branch := range []string{"then", "else"} {
		if b.do(get(branch)).Found {
			t.Errorf("it carried out %s", branch)
		}
	}
}

// For any keys, the pages of a range with folders must contain the first key of each folder, and all other keys.
func TestFoldersMatchAFilteredRange(t *testing.T) {
	part := rapid.SampledFrom([]string{"a", "b", "/", "\xff"})
	text := func(shortest, longest int) *rapid.Generator[string] {
		return rapid.Map(rapid.SliceOfN(part, shortest, longest), func(parts []string) string { return strings.Join(parts, "") })
	}
	rapid.Check(t, func(r *rapid.T) {
		b := newKVTest(t)
		keys := rapid.SliceOfNDistinct(text(1, 5), 30, 100, rapid.ID).Draw(r, "keys")
		prefix, separator := text(0, 1).Draw(r, "prefix"), text(1, 2).Draw(r, "separator")
		slices.Sort(keys)
		var want []string
		seen := map[string]bool{}
		for _, key := range keys {
			b.do(put(key, "value"))
			if rest, ok := strings.CutPrefix(key, prefix); ok {
				if name := strings.SplitAfter(rest, separator)[0]; !seen[name] {
					seen[name], want = true, append(want, key)
				}
			}
		}
		op := readFolders(prefix, separator)
		op.Limit = rapid.Uint64Range(0, 3).Draw(r, "limit")
		got, _ := b.readPages(op)
		require.Equal(r, want, got)
	})
}

// The number of pages must depend on the number of folders, and not on their size. No page may exceed the budget.
func TestFoldersAreSkipped(t *testing.T) {
	for _, c := range []struct{ folders, keys, keyBytes, pages int }{
		{2, wire.ScanKeysMax, 1, 1},
		{wire.ScanKeysMax / 2, 2, 1, 1},
		{wire.ScanKeysMax/3 + 2, 3, 1, 2}, // the first page ends inside a folder
		{1300, keysBeforeFolderSeekMax + 2, scanKeyBytes - 10, 2},
	} {
		b := newKVTest(t)
		var want []string
		for i := range c.folders * c.keys {
			key := fmt.Sprintf("%05d/%0*d", i/c.keys, c.keyBytes, i%c.keys)
			b.state.Put(epaxos.SpaceState, key, (&keyState{found: true, version: 1}).encode())
			if i%c.keys == 0 {
				want = append(want, key)
			}
		}
		if got, pages := b.readPages(readFolders("", "/")); !slices.Equal(got, want) || pages != c.pages {
			t.Errorf("%+v: got %d keys in %d pages", c, len(got), pages)
		}
	}
}

func readFolders(prefix, separator string) wire.Op {
	op := readRange(prefix, wire.PrefixEnd(prefix))
	op.Options, op.Folders = wire.RangeKeys, wire.Folders{Separator: separator, Offset: uint64(len(prefix))}
	return op
}

// readPages returns the keys of all pages of a range.
func (b *kvTest) readPages(op wire.Op) (keys []string, pages int) {
	for more := true; more; pages++ {
		r := b.do(op)
		for _, p := range r.Pairs {
			keys = append(keys, string(p.Key))
		}
		more = r.NextKey != nil
		if op.Reverse {
			op.End = r.NextKey
		} else {
			op.Key = r.NextKey
		}
	}
	return keys, pages
}

// Rule X20. A page can end at its limit, at the size of a result, or at the number of keys that a request may read.
func TestReversePagesHaveEachKeyOnce(t *testing.T) {
	for _, c := range []struct{ keys, valueBytes, limit, pages int }{
		{10, 0, 3, 4},
		{9, 0, 3, 3},
		{3, wire.ValueBytesMax, 0, 3},
		{wire.ScanKeysMax + 1, 0, 0, 2},
	} {
		b := newKVTest(t)
		var want []string
		for i := range c.keys {
			want = append(want, fmt.Sprintf("k%05d", c.keys-i))
			rec := keyState{found: true, version: 1, value: make([]byte, c.valueBytes)}
			b.state.Put(epaxos.SpaceState, want[i], rec.encode())
		}
		got, pages := b.readPages(wire.Op{Kind: wire.OpRange, Limit: uint64(c.limit), Reverse: true})
		require.True(t, slices.Equal(want, got), "violation of integrity: %+v returns %d keys", c, len(got))
		require.Equal(t, c.pages, pages, "%+v", c)
	}
}

// If a transaction has no room left for a key, its page must still say where to continue.
func TestReversePageWithoutKeysContinues(t *testing.T) {
	longest, greatest := strings.Repeat("k", wire.KeyBytesMax), strings.Repeat("\xff", wire.KeyBytesMax)
	for key, wantEnd := range map[string]string{"k": "k\x00", longest: longest[1:] + "l", greatest: ""} {
		b := newKVTest(t)
		b.do(put(key, strings.Repeat("v", wire.ValueBytesMax)))
		reverse := wire.Op{Kind: wire.OpRange, Reverse: true}
		page := b.do(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{get(key), reverse}}).Results[1]
		require.Empty(t, page.Pairs)
		require.Equal(t, wantEnd, string(page.NextKey))
		require.Equal(t, wantEnd == "", page.Status == wire.OpResultTooLarge)
		reverse.End = page.NextKey
		require.Len(t, b.do(reverse).Pairs, 1)
	}
}

func TestFoldersCannotBeReadInReverse(t *testing.T) {
	op := readFolders("", "/")
	op.Reverse = true
	_, err := Machine{}.Footprint(wire.AppendOp(nil, &op))
	require.ErrorContains(t, err, "cannot be read in reverse")
}

// Range reads and conditions must not become slower or fail because of keys that were deleted, or whose lease has
// ended.
func TestRangesSkipTombstones(t *testing.T) {
	b := newKVTest(t)
	for i := range longtest.Pick(2*wire.WriteScanKeysMax, 2*wire.ScanKeysMax) {
		key := fmt.Sprintf("k%05d", i)
		b.do(put(key, ""))
		b.do(remove(key))
	}
	b.do(put("last", ""))
	if got, want := formatResult(b.do(readRange("", ""))), `ok v0 "" none last=@1 1 keys`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	txn := wire.Op{
		Kind: wire.OpTxn, Compares: []wire.Compare{countIs("", "", wire.Less, 5)}, Then: []wire.Op{put("next", "")},
	}
	if got := b.do(txn); !got.Succeeded {
		t.Errorf("a condition on a range of one key: %+v", got)
	}
}

// A short request must not be able to write more than fits into a batch of the store.
func TestGrowthIsBounded(t *testing.T) {
	b := newKVTest(t)
	half := strings.Repeat("x", wire.GrowthBytesMax/2)
	b.do(put("a", half))
	b.do(put("b", half))
	if got, want := formatResult(b.do(appendTo("a", half+"x"))), `limited v1 ""`; got != want {
		t.Errorf("beyond a value's limit: got %s, want %s", got, want)
	}
	got := b.do(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{appendTo("a", "x"), appendTo("b", "x"), appendTo("c", "x")}})
	require.Equal(t, wire.UndoneTxnResult(wire.OpLimitExceeded, true, 1), got)
	many := 2 * wire.GrowthBytesMax / deleteOverheadBytes
	for i := range many {
		b.state.Put(epaxos.SpaceState, fmt.Sprintf("k%05d", i), (&keyState{found: true, version: 1}).encode())
	}
	left := uint64(many)
	for op := deleteRange("k", "l"); ; {
		r := b.do(op)
		if r.Count == 0 || r.Count*deleteOverheadBytes > wire.GrowthBytesMax {
			t.Fatalf("deleted %d keys at once", r.Count)
		}
		left -= r.Count
		if r.NextKey == nil {
			break
		}
		op.Key = r.NextKey
	}
	if left != 0 {
		t.Errorf("%d keys are left", left)
	}
}

// An addition must not return a result that depends on the execution order. Therefore, a request that only adds must
// not do anything else.
func TestAddDoesNotReturnTheSum(t *testing.T) {
	b := newKVTest(t)
	b.do(put("n", "40"))
	if got, want := formatResult(b.do(add("n", 2))), `ok v0 ""`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got, want := formatResult(b.do(get("n"))), `ok v2 "42"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	b.do(put("n", fmt.Sprint(math.MaxInt64)))
	b.do(add("n", 1))
	if got, want := formatResult(b.do(get("n"))), fmt.Sprintf("ok v4 %q", fmt.Sprint(math.MinInt64)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if _, _, err := (Machine{}).Merge(nil, false, []byte("short")); err == nil {
		t.Error("an operand that is no number was merged")
	}
	op := increment("n", 1)
	if _, err := b.state.Run(state.NewMachine(Machine{}), accesses(epaxos.Add, "n"), wire.AppendOp(nil, &op)); !errors.Is(err, state.Failed) {
		t.Errorf("an increment that returns the sum was executed as an add: %v", err)
	}
}
