package lincheck

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
)

// appliedOp returns an operation with times in milliseconds.
func appliedOp(client, call, end int, op wire.Op, result wire.Result) Operation {
	return Operation{
		Client: client, Op: op, Outcome: wire.OutcomeApplied, Result: result,
		Call: time.Duration(call) * time.Millisecond, Return: time.Duration(end) * time.Millisecond,
	}
}

func put(key, value string) wire.Op {
	return wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: []byte(value)}
}
func get(key string) wire.Op { return wire.Op{Kind: wire.OpGet, Key: []byte(key)} }
func increment(key string, delta int64) wire.Op {
	return wire.Op{Kind: wire.OpIncrement, Key: []byte(key), Delta: delta}
}
func blindAdd(key string, delta int64) wire.Op {
	return wire.Op{Kind: wire.OpAdd, Key: []byte(key), Delta: delta}
}
func remove(key string) wire.Op { return wire.Op{Kind: wire.OpDelete, Key: []byte(key)} }
func appendTo(key, value string) wire.Op {
	return wire.Op{Kind: wire.OpAppend, Key: []byte(key), Value: []byte(value)}
}

// rangeRead reads all keys from w on.
var rangeRead = wire.Op{Kind: wire.OpRange, Key: []byte("w"), Options: wire.RangeKeys}

func rangeResult(key string, version uint64) wire.Result {
	return wire.Result{Status: wire.OpOK, Count: 1, Pairs: []wire.Pair{{Key: []byte(key), Version: version}}}
}
func partialRangeResult(key string, version uint64, next string) wire.Result {
	r := rangeResult(key, version)
	r.NextKey = []byte(next)
	return r
}
func writeResult(version uint64) wire.Result {
	return wire.Result{Status: wire.OpOK, Found: true, Version: version}
}
func readResult(version uint64, value string) wire.Result {
	return wire.Result{Status: wire.OpOK, Found: version > 0, Version: version, Value: []byte(value)}
}
func txn(ops ...wire.Op) wire.Op { return wire.Op{Kind: wire.OpTxn, Then: ops} }
func txnResult(all ...wire.Result) wire.Result {
	return wire.Result{Status: wire.OpOK, Succeeded: true, Results: all}
}
func unknownOp(client, call int, op wire.Op) Operation {
	return Operation{Client: client, Op: op, Outcome: wire.OutcomeUnknown, Call: time.Duration(call) * time.Millisecond}
}

// TestPlantedAnomalies checks that CheckOrder finds the well-known anomalies.
func TestPlantedAnomalies(t *testing.T) {
	setIf := func(key string, version uint64, value string) wire.Op {
		return wire.Op{Kind: wire.OpCompareAndSet, Key: []byte(key), Value: []byte(value), Compares: []wire.Compare{
			{Key: []byte(key), Target: wire.CompareVersion, Relation: wire.Equal, Version: version}}}
	}
	for name, test := range map[string]struct {
		history []Operation
		words   []string // words that the report must contain
	}{
		"write skew": {[]Operation{
			appliedOp(1, 0, 9, txn(get("x"), put("y", "1")), txnResult(readResult(0, ""), writeResult(1))),
			appliedOp(2, 0, 9, txn(get("y"), put("x", "2")), txnResult(readResult(0, ""), writeResult(1))),
		}, []string{`read version 0 of "x", which the next overwrote`, `read version 0 of "y", which the next overwrote`}},
		"write skew by conditions": {[]Operation{
			appliedOp(1, 0, 9, wire.Op{Kind: wire.OpTxn, Then: []wire.Op{put("y", "1")}, Compares: []wire.Compare{
				{Key: []byte("x"), Target: wire.CompareVersion, Relation: wire.Equal}}}, txnResult(writeResult(1))),
			appliedOp(2, 0, 9, wire.Op{Kind: wire.OpTxn, Then: []wire.Op{put("x", "1")}, Compares: []wire.Compare{
				{Key: []byte("y"), Target: wire.CompareVersion, Relation: wire.Equal}}}, txnResult(writeResult(1))),
		}, []string{`read version 0 of "x"`, `read version 0 of "y"`}},
		"stale read": {[]Operation{
			appliedOp(1, 0, 1, put("x", "1"), writeResult(1)), appliedOp(1, 2, 3, put("x", "2"), writeResult(2)),
			appliedOp(2, 4, 5, get("x"), readResult(1, "1")),
		}, []string{`read version 1 of "x", which the next overwrote`, "returned before"}},
		"read of nothing": {[]Operation{
			appliedOp(1, 0, 1, put("x", "1"), writeResult(1)), appliedOp(2, 4, 5, get("x"), readResult(0, "")),
		}, []string{`read version 0 of "x", which the next overwrote`, "returned before"}},
		"lost update": {[]Operation{
			appliedOp(1, 0, 9, put("x", "1"), writeResult(1)), appliedOp(2, 0, 9, put("x", "2"), writeResult(1)),
		}, []string{"lost update", `version 1 of "x"`}},
		"real-time inversion": {[]Operation{
			appliedOp(1, 0, 1, put("x", "1"), writeResult(2)), appliedOp(2, 2, 3, put("x", "2"), writeResult(1)),
		}, []string{`wrote version 1 of "x", which the next overwrote`, "returned before"}},
		"real-time inversion over keys": {[]Operation{
			appliedOp(1, 0, 9, txn(put("x", "1"), get("y")), txnResult(writeResult(1), readResult(1, "2"))),
			appliedOp(2, 0, 1, txn(get("x")), txnResult(readResult(1, "1"))),
			appliedOp(3, 2, 3, put("y", "2"), writeResult(1)),
		}, []string{
			`wrote version 1 of "x", which the next read`, `wrote version 1 of "y", which the next read`, "returned before",
		}},
		"fractured read": {[]Operation{
			appliedOp(1, 0, 9, txn(put("x", "1"), put("y", "1")), txnResult(writeResult(1), writeResult(1))),
			appliedOp(2, 0, 9, txn(get("x"), get("y")), txnResult(readResult(1, "1"), readResult(0, ""))),
		}, []string{`wrote version 1 of "x", which the next read`, `read version 0 of "y", which the next overwrote`}},
		"fractured read of an unknown outcome": {[]Operation{
			unknownOp(1, 0, txn(put("x", "1"), put("y", "1"))),
			appliedOp(2, 0, 9, txn(get("x"), get("y")), txnResult(readResult(1, "1"), readResult(0, ""))),
			appliedOp(2, 10, 19, get("y"), readResult(1, "1")),
		}, []string{`wrote version 1 of "x", which the next read`, `read version 0 of "y"`}},
		"intermediate read": {[]Operation{
			appliedOp(1, 0, 9, txn(put("x", "1"), put("x", "2")), txnResult(writeResult(1), writeResult(2))),
			appliedOp(2, 0, 9, get("x"), readResult(1, "1")),
		}, []string{`wrote version 1 of "x", which the next read`, `read version 1 of "x", which the next overwrote`}},
		"long fork": {[]Operation{
			appliedOp(1, 0, 9, put("x", "1"), writeResult(1)), appliedOp(2, 0, 9, put("y", "1"), writeResult(1)),
			appliedOp(3, 0, 9, txn(get("x"), get("y")), txnResult(readResult(1, "1"), readResult(0, ""))),
			appliedOp(4, 0, 9, txn(get("x"), get("y")), txnResult(readResult(0, ""), readResult(1, "1"))),
		}, []string{`read version 0 of "y"`, `read version 0 of "x"`}},
		"another value": {[]Operation{
			appliedOp(1, 0, 9, put("x", "1"), writeResult(1)), appliedOp(2, 0, 9, get("x"), readResult(1, "2")),
		}, []string{`version 1 of "x"`, `"1"`, `"2"`}},
		"a value that was never written": {
			[]Operation{appliedOp(2, 0, 9, get("x"), readResult(1, "2"))}, []string{`"x" reached version 1`},
		},
		"a missing update": {[]Operation{
			appliedOp(1, 0, 9, put("x", "1"), writeResult(2)), unknownOp(2, 0, get("x")),
		}, []string{`"x" reached version 2`}},
		"a sum": {[]Operation{
			appliedOp(1, 0, 9, increment("n", 2), readResult(1, "2")), appliedOp(2, 0, 9, increment("n", 3), readResult(2, "6")),
		}, []string{`version 1 of "n" is 2`}},
		"a wrong first sum": {[]Operation{appliedOp(1, 0, 9, increment("n", 2), readResult(1, "3"))}, []string{`"n"`}},
		"a condition that did not hold": {[]Operation{
			appliedOp(1, 0, 9, put("x", "1"), writeResult(1)), appliedOp(1, 0, 9, put("x", "2"), writeResult(2)),
			appliedOp(2, 0, 9, setIf("x", 1, "3"), writeResult(3)),
		}, []string{`read version 1 of "x", which the next overwrote`, `wrote version 2 of "x", which the next overwrote`}},
		"a deleted key that is read before it is written": {[]Operation{
			appliedOp(1, 0, 1, get("x"), readResult(1, "1")), appliedOp(2, 2, 3, put("x", "1"), writeResult(1)),
			appliedOp(3, 4, 5, remove("x"), writeResult(2)),
		}, []string{`wrote version 1 of "x", which the next read`, "returned before"}},
		"a read of a deleted version": {[]Operation{
			appliedOp(1, 0, 9, put("x", "1"), writeResult(1)), appliedOp(2, 0, 9, remove("x"), writeResult(2)),
			appliedOp(3, 0, 9, get("x"), readResult(2, "1")),
		}, []string{`version 2 of "x" is a delete, and is read`}},
		"a version that is used again after a delete": {[]Operation{
			appliedOp(1, 0, 1, put("x", "1"), writeResult(1)), appliedOp(1, 2, 3, remove("x"), writeResult(2)),
			appliedOp(1, 4, 5, put("x", "2"), writeResult(1)),
		}, []string{"lost update"}},
		"a value that was appended elsewhere": {[]Operation{
			appliedOp(1, 0, 9, put("x", "a"), writeResult(1)), appliedOp(2, 0, 9, appendTo("x", "b"), writeResult(2)),
			appliedOp(3, 0, 9, get("x"), readResult(2, "b")),
		}, []string{`version 1 of "x" is "a", but after appending "b" it is "b"`}},
		"more than was added": {[]Operation{
			appliedOp(1, 0, 9, blindAdd("n", 1), writeResult(0)), appliedOp(2, 0, 9, get("n"), readResult(2, "2")),
		}, []string{`"n" reached version 2`}},
		"a wrong previous value of a swap": {[]Operation{
			appliedOp(1, 0, 9, put("x", "1"), writeResult(1)),
			appliedOp(2, 0, 9, wire.Op{Kind: wire.OpSwap, Key: []byte("x"), Value: []byte("2")}, readResult(2, "other")),
		}, []string{`version 1 of "x" was "1" and is read as "other"`}},
		"a range of the past": {[]Operation{
			appliedOp(1, 0, 1, put("x", "1"), writeResult(1)), appliedOp(1, 2, 3, put("x", "2"), writeResult(2)),
			appliedOp(2, 4, 5, rangeRead, rangeResult("x", 1)),
		}, []string{`read version 1 of "x", which the next overwrote`, "returned before"}},
		"a range without a key": {[]Operation{
			appliedOp(1, 0, 1, put("x", "1"), writeResult(1)), appliedOp(2, 4, 5, rangeRead, wire.Result{Status: wire.OpOK}),
		}, []string{`read version 0 of "x", which the next overwrote`, "returned before"}},
		"a range that was not empty": {[]Operation{
			appliedOp(1, 0, 1, put("x", "1"), writeResult(1)),
			appliedOp(2, 4, 5, wire.Op{Kind: wire.OpTxn, Then: []wire.Op{put("y", "1")}, Compares: []wire.Compare{
				{Key: []byte("w"), End: []byte("z"), Target: wire.CompareCount, Relation: wire.Equal}}}, txnResult(writeResult(1))),
		}, []string{`read version 0 of "x", which the next overwrote`, "returned before"}},
	} {
		t.Run(name, func(t *testing.T) {
			report, err := CheckOrder(test.history)
			require.NoError(t, err)
			if report.Verdict != NotLinearizable {
				t.Fatalf("the verdict is %v", report.Verdict)
			}
			for _, word := range test.words {
				if !strings.Contains(report.Detail, word) {
					t.Errorf("the report does not say %q:\n%s", word, report.Detail)
				}
			}
		})
	}
}

// TestCheckOrderAcceptsNearAnomalies checks that CheckOrder accepts valid histories that resemble anomalies.
func TestCheckOrderAcceptsNearAnomalies(t *testing.T) {
	for name, history := range map[string][]Operation{
		"empty": {},
		"overlapping reads": {
			appliedOp(1, 0, 9, put("x", "1"), writeResult(1)), appliedOp(2, 1, 8, get("x"), readResult(0, "")),
			appliedOp(3, 1, 8, get("x"), readResult(1, "1")),
		},
		"ends as another begins": {
			appliedOp(1, 0, 5, put("x", "1"), writeResult(1)), appliedOp(2, 5, 9, get("x"), readResult(0, "")),
		},
		"unknown writes fill versions": {
			unknownOp(1, 0, put("x", "1")), unknownOp(2, 0, put("x", "2")), appliedOp(3, 4, 9, put("x", "3"), writeResult(3)),
		},
		"an unknown write much later": {
			unknownOp(1, 0, put("x", "1")), appliedOp(2, 1, 2, get("x"), readResult(0, "")),
			appliedOp(2, 3, 4, get("x"), readResult(1, "1")),
		},
		"own writes are read": {
			appliedOp(1, 0, 9, txn(put("x", "1"), get("x"), put("x", "2")),
				txnResult(writeResult(1), readResult(1, "1"), writeResult(2))),
			appliedOp(2, 0, 9, get("x"), readResult(2, "2")),
		},
		"versions continue after a delete": {
			appliedOp(1, 0, 1, put("x", "1"), writeResult(1)), appliedOp(1, 2, 3, remove("x"), writeResult(2)),
			appliedOp(2, 3, 4, get("x"), readResult(0, "")),
			appliedOp(1, 4, 5, put("x", "2"), writeResult(3)), appliedOp(2, 6, 7, get("x"), readResult(3, "2")),
		},
		"a range that was deleted": {
			appliedOp(1, 0, 1, put("x", "1"), writeResult(1)),
			appliedOp(1, 2, 3, wire.Op{Kind: wire.OpDeleteRange, Key: []byte("w")}, wire.Result{Status: wire.OpOK, Count: 1}),
			appliedOp(1, 4, 5, put("x", "2"), writeResult(3)), appliedOp(2, 6, 7, rangeRead, rangeResult("x", 3)),
		},
		"a page of a range": {
			appliedOp(1, 0, 1, put("x", "1"), writeResult(1)), appliedOp(1, 0, 1, put("y", "1"), writeResult(1)),
			appliedOp(2, 6, 7, rangeRead, partialRangeResult("x", 1, "y")),
		},
		"adds return no version": {
			appliedOp(1, 0, 1, blindAdd("n", 1), writeResult(0)), appliedOp(1, 2, 3, increment("n", 1), readResult(2, "2")),
			unknownOp(3, 0, blindAdd("n", 1)),
			appliedOp(2, 6, 7, get("n"), readResult(3, "3")),
		},
		"a write that was not applied": {
			{Client: 1, Op: put("x", "1"), Outcome: wire.OutcomeNotApplied}, appliedOp(2, 0, 9, get("x"), readResult(0, "")),
		},
	} {
		t.Run(name, func(t *testing.T) {
			report, err := CheckOrder(history)
			require.NoError(t, err)
			if report.Verdict != Linearizable {
				t.Errorf("%v:\n%s", report.Verdict, report.Detail)
			}
		})
	}
}

func TestCheckOrderRejectsMalformedHistory(t *testing.T) {
	if _, err := CheckOrder([]Operation{appliedOp(1, 5, 4, get("x"), readResult(0, ""))}); err == nil {
		t.Error("no error for an operation that returned before it was called")
	}
}

// randomMultiKeyOp generates transactions, conditions and increments on a few keys.
func randomMultiKeyOp(random *rand.Rand, i int) wire.Op {
	key := func() string { return fmt.Sprintf("k%d", random.IntN(4)) }
	value := fmt.Sprintf("value %d", i)
	switch random.IntN(6) {
	case 0:
		return put(key(), value)
	case 1:
		return increment("sum", int64(i))
	case 2:
		op := put(key(), value)
		op.Kind = wire.OpCompareAndSet
		op.Compares = []wire.Compare{
			{Key: op.Key, Target: wire.CompareVersion, Relation: wire.Equal, Version: uint64(random.IntN(9))},
		}
		return op
	case 3:
		return get(key())
	default:
		return txn(get("k0"), put(key(), value), get("k3"), put(key(), value+"b"))
	}
}

var seeds = longtest.SeedFlags()

// TestCheckOrderOnCorrectHistories checks that CheckOrder reports no violation for a correct state machine, even if
// outcomes are unknown.
func TestCheckOrderOnCorrectHistories(t *testing.T) {
	for _, seed := range seeds(40, 200) {
		history := generateHistory(t, seed, 8, 300, randomMultiKeyOp)
		report, err := CheckOrder(history)
		require.NoError(t, err)
		if report.Verdict != Linearizable {
			t.Fatalf("seed %d: %s", seed, report.Detail)
		}
	}
}

// TestCheckOrderOnDamagedHistories swaps two results of the same kind. CheckOrder must nearly always detect this.
func TestCheckOrderOnDamagedHistories(t *testing.T) {
	noticed, all := 0, 0
	for _, seed := range seeds(60, 300) {
		random := rand.New(rand.NewPCG(seed, 2))
		history := generateHistory(t, seed, 8, 300, randomMultiKeyOp)
		txns := make([]int, 0, len(history))
		for i := range history {
			if history[i].Op.Kind == wire.OpTxn && history[i].Outcome == wire.OutcomeApplied {
				txns = append(txns, i)
			}
		}
		a, b := txns[random.IntN(len(txns))], txns[random.IntN(len(txns))]
		one, two := &history[a].Result.Results[0], &history[b].Result.Results[0]
		if one.Version == two.Version {
			continue
		}
		one.Version, two.Version = two.Version, one.Version
		one.Value, two.Value = two.Value, one.Value
		all++
		report, err := CheckOrder(history)
		require.NoError(t, err)
		if report.Verdict == NotLinearizable {
			noticed++
		}
	}
	if 100*noticed < 95*all {
		t.Errorf("%d of %d damaged histories were detected", noticed, all)
	}
	t.Logf("%d of %d damaged histories were detected", noticed, all)
}

// TestCheckOrderHandlesHighConcurrency checks that the time does not depend on the number of concurrent operations.
func TestCheckOrderHandlesHighConcurrency(t *testing.T) {
	longtest.Slow(t)
	if testing.Short() {
		t.Skip("the race detector makes this ten times slower")
	}
	history := generateHistory(t, 1, 500, 20_000, randomMultiKeyOp)
	report, err := CheckOrder(history)
	require.NoError(t, err)
	if report.Verdict != Linearizable || report.OperationCount != len(history) {
		t.Errorf("%+v", report)
	}
	stale := slices.IndexFunc(history[18_000:], func(o Operation) bool {
		return o.Op.Kind == wire.OpGet && o.Outcome == wire.OutcomeApplied && o.Result.Version > 100
	})
	history[18_000+stale].Result.Version = 50
	history[18_000+stale].Result.Value, history[18_000+stale].Result.Status = nil, wire.OpResultTooLarge
	if report, err = CheckOrder(history); err != nil || report.Verdict != NotLinearizable {
		t.Errorf("after a stale read at the end: %v, %v", report.Verdict, err)
	}
	if lines := strings.Count(report.Detail, "\n"); lines > 20 {
		t.Errorf("the cycle has %d lines:\n%s", lines, report.Detail)
	}
}
