package kv

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Rule X18. At level 2, the same commands must keep their old meaning, because logs contain them.
func TestWriteThatCannotBeDoneUndoesItsTransaction(t *testing.T) {
	large := strings.Repeat("x", wire.GrowthBytesMax+1)
	leased := put("new", "")
	leased.Lease = epaxos.SessionID{1}
	for name, c := range map[string]struct {
		op     wire.Op
		status wire.OpStatus
	}{
		"increment of text": {increment("large", 1), wire.OpWrongType},
		"add to text":       {add("large", 1), wire.OpWrongType},
		"overflow":          {increment("max", 1), wire.OpLimitExceeded},
		"ended lease":       {leased, wire.OpLeaseGone},
		"append":            {appendTo("large", "x"), wire.OpLimitExceeded},
		"TTL":               {wire.Op{Kind: wire.OpExpire, Key: []byte("large"), Expiry: wire.Expiry{TTLMillis: 1}}, wire.OpLimitExceeded},
		"cut delete":        {deleteRange("k", "l"), wire.OpLimitExceeded},
	} {
		for _, level := range []uint32{2, 3} {
			t.Run(fmt.Sprint(name, " at level ", level), func(t *testing.T) {
				b := newKVTest(t)
				b.state.SetFormat(level)
				b.do(put("large", large))
				b.do(put("max", strconv.Itoa(math.MaxInt64)))
				b.do(put("job", "1"))
				for i := range 1000 {
					b.do(put(fmt.Sprint("k", i), ""))
				}
				b.state.RecordChanges()
				got := b.do(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{remove("job"), add("sum", 1), c.op, put("after", "")}})
				if level == 2 {
					require.Len(t, got.Results, 4)
					require.Equal(t, []bool{false, true}, []bool{b.do(get("job")).Found, b.do(get("after")).Found})
					return
				}
				require.Equal(t, wire.UndoneTxnResult(c.status, true, 2), got)
				require.Empty(t, b.state.TakeChanges())
				all := wire.Op{Kind: wire.OpRange, Options: wire.RangeCount}
				require.EqualValues(t, 1003, b.do(all).Count)
				require.Equal(t, `ok v1 "1"`, formatResult(b.do(get("job"))))
			})
		}
	}
}

// Rule X18. At level 3, such a condition must keep its old meaning, because logs contain it.
func TestConditionOnAValueThatIsNoNumberFailsItsTransaction(t *testing.T) {
	for _, value := range []string{"9.50", "ten", "", "9\n", "9223372036854775808"} {
		for relation := wire.Equal; relation <= wire.GreaterOrEqual; relation++ {
			b := newKVTest(t)
			b.do(put("balance", value))
			onBalance := wire.Compare{Key: []byte("balance"), Target: wire.CompareNumber, Relation: relation, Number: 10}
			txn := wire.Op{
				Kind:     wire.OpTxn,
				Compares: []wire.Compare{versionIs("balance", wire.Equal, 1), onBalance},
				Then:     []wire.Op{put("verdict", "then")},
				Else:     []wire.Op{put("verdict", "else")},
			}
			require.Equal(t, wire.Result{Status: wire.OpWrongType, FailedCondition: 2}, b.do(txn))
			require.False(t, b.do(get("verdict")).Found, "a branch has run for %q", value)

			guarded := txn
			guarded.Compares = []wire.Compare{versionIs("balance", wire.Equal, 7), onBalance}
			require.Equal(t, wire.OpOK, b.do(guarded).Status, "conditions after a false one are not evaluated")

			b.state.SetFormat(wire.FormatOfStrictConditions - 1)
			old := b.do(txn)
			require.Equal(t, wire.OpOK, old.Status)
			require.Equal(t, relation == wire.NotEqual, old.Succeeded)
		}
	}
}

func TestResultsThatAreNoFailure(t *testing.T) {
	b := newKVTest(t)
	b.do(put("large", strings.Repeat("x", wire.GrowthBytesMax+1)))
	for i := range 1000 {
		b.do(put(fmt.Sprint("k", i), ""))
	}
	page := deleteRange("k", "l")
	page.Limit = wire.ScanKeysMax
	got := b.do(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{
		{Kind: wire.OpClaim, Key: []byte("large"), ClaimRank: 1}, compareAndSet("large", "", versionIs("", wire.Equal, 0)), page,
	}})
	require.Equal(t, wire.OpOK, got.Status)
	require.Equal(t, wire.OpCompareFailed, got.Results[1].Status)
	require.NotNil(t, got.Results[2].NextKey)
}

func TestIncrementStopsAtTheEndsOfTheRange(t *testing.T) {
	for _, c := range []struct {
		start, delta int64
		want         string // at level 3; empty if it fails
	}{
		{math.MaxInt64 - 1, 1, "9223372036854775807"}, {math.MaxInt64, 1, ""}, {5, math.MaxInt64, ""},
		{0, math.MinInt64, "-9223372036854775808"}, {-1, math.MinInt64, ""}, {math.MinInt64, math.MaxInt64, "-1"},
	} {
		for _, level := range []uint32{2, 3} {
			b := newKVTest(t)
			b.state.SetFormat(level)
			b.do(increment("n", c.start))
			got := b.do(increment("n", c.delta))
			switch {
			case level == 2:
				require.Equal(t, fmt.Sprint(c.start+c.delta), string(got.Value))
			case c.want == "":
				require.Equal(t, wire.OpLimitExceeded, got.Status)
				require.Equal(t, fmt.Sprint(c.start), string(b.do(get("n")).Value))
			default:
				require.Equal(t, c.want, string(got.Value))
			}
		}
	}
}

func TestClaimKeepsTheVersion(t *testing.T) {
	for level, writes := range map[uint32]int{2: 2, 3: 0} {
		b := newKVTest(t)
		b.state.SetFormat(level)
		b.do(put("k", "v"))
		b.state.RecordChanges()
		b.do(wire.Op{Kind: wire.OpClaim, Key: []byte("k"), ClaimRank: 7})
		require.EqualValues(t, 7, b.do(get("k")).Claim)
		require.EqualValues(t, 1+writes, b.do(wire.Op{Kind: wire.OpRelease, Key: []byte("k"), ClaimRank: 7}).Version)
		require.Len(t, b.state.TakeChanges(), writes)
	}
}
