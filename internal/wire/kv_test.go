package wire

import (
	"bytes"
	"errors"
	"math"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

var opCodec = codec[Op]{
	name: "op",
	samples: []sample[Op]{
		{"get", Op{Kind: OpGet, Key: []byte("x")}},
		{"put", Op{Kind: OpPut, Key: []byte("x"), Value: []byte("value")}},
		{"put leased", Op{Kind: OpPut, Key: []byte("x"), Value: []byte("value"), Lease: sampleSessionID(2)}},
		{"create leased", Op{
			Kind: OpCompareAndSet, Key: []byte("x"), Value: []byte("new"), Lease: sampleSessionID(1),
			Compares: []Compare{{Key: []byte("x"), Target: CompareVersion, Relation: Equal}},
		}},
		{"swap leased", Op{Kind: OpSwap, Key: []byte("x"), Value: []byte("new"), Lease: sampleSessionID(2)}},
		{"transaction on leases", Op{
			Kind: OpTxn,
			Compares: []Compare{
				{Key: []byte("a"), Target: CompareLease, Relation: Equal, Value: []byte(sampleSessionID(2).Key())},
				{Key: []byte("b"), Target: CompareLease, Relation: NotEqual, Value: []byte{}},
			},
			Then: []Op{{Kind: OpPut, Key: []byte("x"), Value: []byte("v"), Lease: sampleSessionID(2)}},
		}},
		{"put with ttl", Op{Kind: OpPut, Key: []byte("x"), Value: []byte("v"), Expiry: Expiry{TTLMillis: 300, AtUnixMillis: 1 << 40}}},
		{"expire", Op{Kind: OpExpire, Key: []byte("x"), Expiry: Expiry{TTLMillis: TTLMillisMax, AtUnixMillis: 1}}},
		{"persist", Op{Kind: OpExpire, Key: []byte("x")}},
		{"claim", Op{Kind: OpClaim, Key: []byte("x"), ClaimRank: 7}},
		{"release", Op{Kind: OpRelease, Key: []byte("x"), ClaimRank: 7}},
		{"put nothing", Op{Kind: OpPut, Key: []byte{}, Value: []byte{}}},
		{"delete", Op{Kind: OpDelete, Key: []byte("x")}},
		{"compare and set", Op{
			Kind: OpCompareAndSet, Key: []byte("x"), Value: []byte("new"),
			Compares: []Compare{{Key: []byte("x"), Target: CompareValue, Relation: Equal, Value: []byte("old")}},
		}},
		{"create", Op{
			Kind: OpCompareAndSet, Key: []byte("x"), Value: []byte("new"),
			Compares: []Compare{{Key: []byte("x"), Target: CompareVersion, Relation: Equal}},
		}},
		{"increment", Op{Kind: OpIncrement, Key: []byte("x"), Delta: 1}},
		{"decrement", Op{Kind: OpIncrement, Key: []byte("x"), Delta: math.MinInt64}},
		{"transaction", Op{
			Kind: OpTxn,
			Compares: []Compare{
				{Key: []byte("a"), Target: CompareVersion, Relation: Greater, Version: 300},
				{Key: []byte("b"), Target: CompareValue, Relation: Less, Value: []byte("m")},
			},
			Then: []Op{{Kind: OpPut, Key: []byte("x"), Value: []byte("v")}, {Kind: OpGet, Key: []byte("y")}},
			Else: []Op{{Kind: OpIncrement, Key: []byte("z"), Delta: -300}},
		}},
		{"empty transaction", Op{Kind: OpTxn}},
		{"final transaction", Op{Kind: OpTxn, Final: true}},
		{"undo of a lock's delete", Op{
			Kind: OpTxn, Marks: []UndoMark{{true, sampleChangeID}},
			Then: []Op{{Kind: OpPut, Key: []byte("x"), Value: []byte("v"), Expiry: Expiry{TTLMillis: 300, IsLock: true}}},
		}},
		{"append", Op{Kind: OpAppend, Key: []byte("x"), Value: []byte("more")}},
		{"add", Op{Kind: OpAdd, Key: []byte("x"), Delta: -1}},
		{"swap", Op{Kind: OpSwap, Key: []byte("x"), Value: []byte("new")}},
		{"take", Op{Kind: OpTake, Key: []byte("x")}},
		{"range", Op{Kind: OpRange, Key: []byte("a"), End: []byte("b"), Limit: 300, Options: RangeKeys}},
		{"folders", Op{Kind: OpRange, Key: []byte("a/"), End: []byte("a0"), Options: RangeKeys, Folders: Folders{"/", 2}}},
		{"reverse range", Op{Kind: OpRange, Key: []byte("a"), End: []byte("b"), Limit: 10, Reverse: true}},
		{"all keys", Op{Kind: OpRange, Key: []byte{}, End: []byte{}, Options: RangeCount}},
		{"delete range", Op{Kind: OpDeleteRange, Key: []byte("a"), End: []byte("b"), Limit: 1}},
		{"transaction on a number", Op{
			Kind:     OpTxn,
			Compares: []Compare{{Key: []byte("n"), Target: CompareNumber, Relation: GreaterOrEqual, Number: -300}},
			Then:     []Op{{Kind: OpAdd, Key: []byte("n"), Delta: 1}},
		}},
		{"transaction on a last version", Op{
			Kind:     OpTxn,
			Compares: []Compare{{Key: []byte("x"), Target: CompareLastVersion, Relation: Equal, Version: 7}},
			Else:     []Op{{Kind: OpLastVersion, Key: []byte("x")}},
		}},
		{"enqueue", Op{Kind: OpEnqueue, Key: []byte("x"), Value: []byte("v")}},
		{"take a job", Op{Kind: OpTakeJob, Key: []byte("x"), Value: []byte("v"), Job: &JobStep{
			Version: 3, DueMillis: 1 << 40, To: []byte("y"), Reason: []byte("why"),
		}}},
		{"list jobs", Op{Kind: OpListJobs, Key: []byte("a"), End: []byte("b"), Limit: 9, Job: &JobStep{From: []byte("a1")}}},
		{"take due jobs", Op{Kind: OpTakeDue, Key: []byte("q/"), Limit: 9, Job: &JobStep{
			DueMillis: 1 << 40, EndMillis: 1 << 41, AttemptsMax: 10,
		}}},
		{"transaction on a range", Op{
			Kind: OpTxn,
			Compares: []Compare{
				{Key: []byte("a"), Target: CompareCount, Relation: Equal, Version: 0, End: []byte("b")},
			},
			Then: []Op{{Kind: OpAdd, Key: []byte("n"), Delta: 1}},
			Else: []Op{{Kind: OpDeleteRange, Key: []byte("a"), End: []byte("b")}},
		}},
	},
	generate:             func(t *rapid.T) Op { return drawOp(t, true) },
	encode:               func(dst []byte, op Op) []byte { return AppendOp(dst, &op) },
	decode:               func(b []byte) (Op, error) { return DecodeOp(bytes.Clone(b)) }, // the result is a part of b
	rejectsUnknownFields: true,
}

func drawOp(t *rapid.T, txn bool) Op {
	op := Op{Kind: OpKind(rapid.IntRange(int(OpGet), int(OpKindMax)).Draw(t, "kind"))}
	if op.Kind == OpTxn && !txn {
		op.Kind = OpGet
	}
	if op.Kind == OpTxn {
		op.Compares = drawList(t, 4, drawTxnCompare)
		nested := func(t *rapid.T) Op { return drawOp(t, false) }
		op.Then, op.Else = drawList(t, 4, nested), drawList(t, 4, nested)
		op.Final = drawFlag(t)
		if drawFlag(t) {
			for range op.Then {
				op.Marks = append(op.Marks, UndoMark{drawFlag(t), drawChangeID(t)})
			}
		}
		return op
	}
	op.Key = drawBytes(t)
	if op.Kind.IsForJobs() && op.Kind != OpEnqueue && op.Kind != OpGetJob {
		op.Job = &JobStep{drawNumber(t, 0, math.MaxUint64), drawNumber(t, 0, JobMillisMax), drawBytes(t), drawBytes(t), drawBytes(t), 0, 0}
	}
	if op.Kind == OpTakeDue {
		op.Limit = drawNumber(t, 1, TakeDueJobsMax)
		op.Job.EndMillis, op.Job.AttemptsMax = drawNumber(t, 0, JobMillisMax), drawNumber(t, 1, JobAttemptsMax)
	}
	switch op.Kind {
	case OpPut, OpAppend, OpSwap, OpEnqueue, OpTakeJob:
		op.Value = drawBytes(t)
	case OpRange, OpDeleteRange, OpListJobs:
		op.End, op.Limit = drawBytes(t), drawNumber(t, 0, math.MaxUint64)
		if op.Kind == OpRange {
			op.Options = RangeOptions(drawNumber(t, 0, uint64(RangeCount)))
			op.Folders = rapid.SampledFrom([]Folders{{}, {"/", 0}, {"::", KeyBytesMax}}).Draw(t, "folders")
			op.Reverse = rapid.Bool().Draw(t, "reverse")
		}
	case OpCompareAndSet:
		op.Value, op.Compares = drawBytes(t), []Compare{drawCompare(t, op.Key)}
	case OpIncrement, OpAdd:
		op.Delta = rapid.Int64().Draw(t, "delta")
	case OpClaim, OpRelease:
		op.ClaimRank = drawNumber(t, 1, math.MaxUint64)
	}
	op.OmitValueIfCompareFails = op.Kind == OpCompareAndSet && rapid.Bool().Draw(t, "no value")
	if op.Kind.CanAttachLease() {
		op.Lease = drawSession(t)
	}
	if op.Kind.CanSetExpiry() && rapid.Bool().Draw(t, "expires") {
		op.Expiry = Expiry{drawNumber(t, 0, TTLMillisMax), drawNumber(t, 0, math.MaxInt64), rapid.Bool().Draw(t, "keep"), false}
		op.Expiry.IsLock = op.Expiry.TTLMillis > 0 && drawFlag(t)
	}
	return op
}

func drawTxnCompare(t *rapid.T) Compare {
	c := drawCompare(t, drawBytes(t))
	switch rapid.IntRange(0, 5).Draw(t, "target") {
	case 0:
		c.Target, c.Value, c.Version, c.End = CompareCount, nil, drawNumber(t, 0, math.MaxUint64), drawBytes(t)
	case 1:
		c.Target, c.Value, c.Version = CompareLease, drawBytes(t), 0
	case 2:
		c.Target, c.Value, c.Version, c.Number = CompareNumber, nil, 0, rapid.Int64().Draw(t, "number")
	case 3:
		c.Target, c.Value = CompareTarget(drawNumber(t, uint64(CompareSize), uint64(CompareTargetMax))), nil
	}
	return c
}

func drawCompare(t *rapid.T, key []byte) Compare {
	c := Compare{Key: key, Relation: CompareRelation(drawNumber(t, uint64(Equal), uint64(GreaterOrEqual)))}
	if rapid.Bool().Draw(t, "version") {
		c.Target, c.Version = CompareVersion, drawNumber(t, 0, math.MaxUint64)
	} else {
		c.Target, c.Value = CompareValue, drawBytes(t)
	}
	return c
}

func TestOp(t *testing.T)       { opCodec.test(t) }
func FuzzDecodeOp(f *testing.F) { opCodec.fuzz(f) }

// DecodeOp must reject operations that are invalid, even though AppendOp can encode them.
func TestOpRefused(t *testing.T) {
	get := Op{Kind: OpGet, Key: []byte("x")}
	compare := Compare{Key: []byte("x"), Target: CompareVersion, Relation: Equal}
	for _, c := range []struct {
		name string
		op   Op
		why  string
	}{
		{"no kind", Op{Key: []byte("x")}, "kind"},
		{"unknown kind", Op{Kind: OpKindMax + 1, Key: []byte("x")}, "kind"},
		{"long key", Op{Kind: OpGet, Key: make([]byte, KeyBytesMax+1)}, "key"},
		{"long value", Op{Kind: OpPut, Value: make([]byte, ValueBytesMax+1)}, "value"},
		{"compare and set without a comparison", Op{Kind: OpCompareAndSet}, "compare target"},
		{"compare and set with two", Op{Kind: OpCompareAndSet, Compares: []Compare{compare, compare}}, "lease"},
		{"comparison of nothing", Op{Kind: OpTxn, Compares: []Compare{{Relation: Equal}}}, "compare target"},
		{"comparison without relation", Op{Kind: OpTxn, Compares: []Compare{{Target: CompareValue}}}, "relation"},
		{"comparison of a long key", Op{Kind: OpTxn, Compares: []Compare{{Key: make([]byte, KeyBytesMax+1), Target: CompareValue, Relation: Equal}}}, "the key"},
		{"long end", Op{Kind: OpDeleteRange, End: make([]byte, KeyBytesMax+1)}, "end"},
		{"offset beyond any key", Op{Kind: OpRange, Folders: Folders{"/", KeyBytesMax + 1}}, "offset"},
		{"reverse delete", Op{Kind: OpDeleteRange, Reverse: true}, "reverse"},
		{"unknown option", Op{Kind: OpRange, Options: RangeCount + 1}, "options"},
		{"count outside a transaction", Op{
			Kind: OpCompareAndSet, Compares: []Compare{{Target: CompareCount, Relation: Equal}},
		}, "compare target"},
		{"count up to a long key", Op{
			Kind: OpTxn, Compares: []Compare{{Target: CompareCount, Relation: Equal, End: make([]byte, KeyBytesMax+1)}},
		}, "end of the range"},
		{"lease outside a transaction", Op{
			Kind: OpCompareAndSet, Compares: []Compare{{Target: CompareLease, Relation: Equal}},
		}, "compare target"},
		{"move without a step", Op{Kind: OpMoveJob}, "job"},
		{"long reason", Op{Kind: OpMoveJob, Job: &JobStep{Reason: make([]byte, JobReasonMax+1)}}, "reason"},
		{"append under a lease", Op{Kind: OpAppend, Lease: sampleSessionID(1)}, "lease"},
		{"nested", Op{Kind: OpTxn, Then: []Op{{Kind: OpTxn}}}, "inside a transaction"},
		{"nested in else", Op{Kind: OpTxn, Else: []Op{get, {Kind: OpTxn}}}, "inside a transaction"},
		{"many operations", Op{Kind: OpTxn, Then: repeat(get, OpsMax+1)}, "operations"},
		{"many others", Op{Kind: OpTxn, Else: repeat(get, OpsMax+1)}, "operations"},
		{"many comparisons", Op{Kind: OpTxn, Compares: repeat(compare, OpsMax+1)}, "conditions"},
	} {
		got, err := DecodeOp(AppendOp(nil, &c.op))
		if !errors.Is(err, ErrMalformed) || !strings.Contains(err.Error(), c.why) {
			t.Errorf("%s: got %+v, %v, want an error about %q", c.name, got, err, c.why)
		}
	}
}

// DecodeOp must accept operations that are exactly at the limits.
func TestOpLimits(t *testing.T) {
	key, value := bytes.Repeat([]byte("k"), KeyBytesMax), bytes.Repeat([]byte("v"), ValueBytesMax)
	put := Op{Kind: OpPut, Key: key, Value: value}
	if got, err := DecodeOp(AppendOp(nil, &put)); err != nil || len(got.Key) != KeyBytesMax || len(got.Value) != ValueBytesMax {
		t.Errorf("the largest put: %d bytes of key, %d of value, %v", len(got.Key), len(got.Value), err)
	}
	txn := Op{
		Kind: OpTxn, Then: repeat(Op{Kind: OpGet, Key: key}, OpsMax), Else: repeat(Op{Kind: OpGet, Key: key}, OpsMax),
	}
	if got, err := DecodeOp(AppendOp(nil, &txn)); err != nil || len(got.Then) != OpsMax || len(got.Else) != OpsMax {
		t.Errorf("the largest transaction: %d and %d operations, %v", len(got.Then), len(got.Else), err)
	}
}

func repeat[T any](member T, n int) []T {
	all := make([]T, n)
	for i := range all {
		all[i] = member
	}
	return all
}

var resultCodec = codec[Result]{
	name: "result",
	samples: []sample[Result]{
		{"found", Result{Status: OpOK, Found: true, Value: []byte("value"), Version: 3}},
		{"found empty", Result{Status: OpOK, Found: true, Value: []byte{}, Version: 300}},
		{"absent", Result{Status: OpOK}},
		{"compare failed", Result{Status: OpCompareFailed, Found: true, Value: []byte("other"), Version: math.MaxUint64}},
		{"transaction", Result{Status: OpOK, Succeeded: true, Results: []Result{
			{Status: OpOK, Found: true, Value: []byte("v"), Version: 1}, {Status: OpWrongType},
		}}},
		{"limited", Result{Status: OpLimitExceeded}},
		{"failed condition", Result{Status: OpWrongType, FailedCondition: 2}},
		{"range", Result{Status: OpOK, Pairs: []Pair{
			{Key: []byte("a"), Value: []byte("v"), Version: 1}, {Key: []byte("b"), Version: 300},
		}, Count: 2, NextKey: []byte("c")}},
		{"count", Result{Status: OpOK, Count: 300}},
		{"nothing yet", Result{Status: OpOK, NextKey: []byte("a")}},
		{"leased", Result{Status: OpOK, Found: true, Value: []byte("v"), Version: 3, Lease: sampleSessionID(2)}},
		{"claimed", Result{Status: OpOK, Found: true, Version: 3, Claim: 7}},
		{"job", Result{Status: OpOK, Found: true, Version: 3, Job: &JobState{1 << 40, true, []byte("why"), 0}}},
		{"taken jobs", Result{Status: OpOK, Pairs: []Pair{{Key: []byte("a"), Version: 1, ScheduledMillis: 1 << 40}}, Count: 1}},
		{"jobs", Result{Status: OpOK, Pairs: []Pair{{Key: []byte("a"), DueMillis: 1 << 40}}, Count: 1}},
		{"no lease", Result{Status: OpLeaseGone, Found: true, Version: 3}},
		{"transaction on a range", Result{Status: OpOK, Succeeded: true, Results: []Result{{Status: OpOK, Count: 1}}}},
	},
	generate: func(t *rapid.T) Result {
		r := drawResult(t)
		r.Results = drawList(t, 4, drawResult)
		return r
	},
	encode: func(dst []byte, r Result) []byte { return AppendResult(dst, &r) },
	decode: DecodeResult,
	omitsLastField: func(r Result) bool {
		return r.Job == nil && (r.FailedCondition != 0 || r.Claim != 0 || !r.Lease.IsZero() || len(r.Pairs) > 0 || r.Count > 0 || r.NextKey != nil)
	},
}

func drawResult(t *rapid.T) Result {
	r := Result{
		Status: OpStatus(drawNumber(t, uint64(OpOK), uint64(opStatusLast))), Found: rapid.Bool().Draw(t, "found"),
		Value: drawBytes(t), Version: drawNumber(t, 0, math.MaxUint64), Succeeded: rapid.Bool().Draw(t, "succeeded"),
	}
	if rapid.Bool().Draw(t, "ranged") {
		r.Pairs, r.Count, r.NextKey = drawList(t, 4, drawPair), drawNumber(t, 0, math.MaxUint64), drawBytes(t)
	}
	r.Lease, r.Claim = drawSession(t), drawNumber(t, 0, math.MaxUint64)
	return r
}

func drawPair(t *rapid.T) Pair {
	return Pair{
		Key: drawBytes(t), Value: drawBytes(t), Version: drawNumber(t, 0, math.MaxUint64),
		ExpiresAt: drawNumber(t, 0, math.MaxUint64), IsLeased: rapid.Bool().Draw(t, "leased"),
	}
}

func TestResult(t *testing.T)       { resultCodec.test(t) }
func FuzzDecodeResult(f *testing.F) { resultCodec.fuzz(f) }

func TestResultRefused(t *testing.T) {
	ok := Result{Status: OpOK}
	nested := Result{Status: OpOK, Results: []Result{{Status: OpOK, Results: []Result{ok}}}}
	many := Result{Status: OpOK, Results: repeat(ok, OpsMax+1)}
	crowded := Result{Status: OpOK, Pairs: repeat(Pair{}, ScanKeysMax+1)}
	long := Result{Status: OpOK, NextKey: make([]byte, KeyBytesMax+1)}
	for _, r := range []Result{{}, {Status: opStatusLast + 1}, nested, many, crowded, long} {
		if got, err := DecodeResult(AppendResult(nil, &r)); !errors.Is(err, ErrMalformed) {
			t.Errorf("got %+v, %v", got, err)
		}
	}
}

var timerCodec = codec[Timer]{
	name: "timer", rejectsUnknownFields: true,
	samples:  []sample[Timer]{{"half", Timer{Key: "a", Stamp: 7, TTLMillis: 300, StartUnixMillis: 150}}},
	generate: drawTimer,
	encode:   func(dst []byte, t Timer) []byte { return AppendTimer(dst, &t) }, decode: DecodeTimer,
}

func drawTimer(t *rapid.T) Timer {
	return Timer{
		string(drawBytes(t)), drawNumber(t, 0, math.MaxUint64), drawNumber(t, 1, TTLMillisMax), drawNumber(t, 0, TTLMillisMax),
	}
}

func TestTimer(t *testing.T)       { timerCodec.test(t) }
func FuzzDecodeTimer(f *testing.F) { timerCodec.fuzz(f) }

func FuzzPrefixEnd(f *testing.F) {
	keys := []string{"", "\xff", "\xff\xff", "t/\x7f", "t/\x80", "t/\x80\xff", "t/\x81", "t/\ufffd", "t/\xff", "t0"}
	for _, prefix := range keys {
		for _, key := range keys {
			f.Add(prefix, key)
		}
	}
	f.Fuzz(func(t *testing.T, prefix, other string) {
		end := PrefixEnd(prefix)
		for _, key := range []string{other, prefix + other, prefix[:len(prefix)/2] + other, end} {
			if in := prefix <= key && (end == "" || key < end); in != strings.HasPrefix(key, prefix) {
				t.Errorf("key %q is in the range from %q to %q: %v", key, prefix, end, in)
			}
		}
	})
}
