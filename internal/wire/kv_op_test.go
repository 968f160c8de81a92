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
		{"put leased", Op{Kind: OpPut, Key: []byte("x"), Value: []byte("value"), Lease: session(2)}},
		{"create leased", Op{
			Kind: OpCompareAndSet, Key: []byte("x"), Value: []byte("new"), Lease: session(1),
			Compares: []Compare{{Key: []byte("x"), Target: CompareVersion, Relation: Equal}},
		}},
		{"swap leased", Op{Kind: OpSwap, Key: []byte("x"), Value: []byte("new"), Lease: session(2)}},
		{"transaction on leases", Op{
			Kind: OpTxn,
			Compares: []Compare{
				{Key: []byte("a"), Target: CompareLease, Relation: Equal, Value: []byte(session(2).Key())},
				{Key: []byte("b"), Target: CompareLease, Relation: NotEqual, Value: []byte{}},
			},
			Then: []Op{{Kind: OpPut, Key: []byte("x"), Value: []byte("v"), Lease: session(2)}},
		}},
		{"put with ttl", Op{Kind: OpPut, Key: []byte("x"), Value: []byte("v"), Expiry: Expiry{TTL: 300, At: 1 << 40}}},
		{"expire", Op{Kind: OpExpire, Key: []byte("x"), Expiry: Expiry{TTL: TTLMax, At: 1}}},
		{"persist", Op{Kind: OpExpire, Key: []byte("x")}},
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
		{"append", Op{Kind: OpAppend, Key: []byte("x"), Value: []byte("more")}},
		{"add", Op{Kind: OpAdd, Key: []byte("x"), Delta: -1}},
		{"swap", Op{Kind: OpSwap, Key: []byte("x"), Value: []byte("new")}},
		{"take", Op{Kind: OpTake, Key: []byte("x")}},
		{"range", Op{Kind: OpRange, Key: []byte("a"), End: []byte("b"), Limit: 300, Options: RangeKeys}},
		{"all keys", Op{Kind: OpRange, Key: []byte{}, End: []byte{}, Options: RangeCount}},
		{"delete range", Op{Kind: OpDeleteRange, Key: []byte("a"), End: []byte("b"), Limit: 1}},
		{"transaction on a number", Op{
			Kind:     OpTxn,
			Compares: []Compare{{Key: []byte("n"), Target: CompareNumber, Relation: GreaterOrEqual, Number: -300}},
			Then:     []Op{{Kind: OpAdd, Key: []byte("n"), Delta: 1}},
		}},
		{"transaction on a range", Op{
			Kind: OpTxn,
			Compares: []Compare{
				{Key: []byte("a"), Target: CompareCount, Relation: Equal, Version: 0, End: []byte("b")},
			},
			Then: []Op{{Kind: OpAdd, Key: []byte("n"), Delta: 1}},
			Else: []Op{{Kind: OpDeleteRange, Key: []byte("a"), End: []byte("b")}},
		}},
	},
	generate: func(t *rapid.T) Op { return drawOp(t, true) },
	encode:   func(dst []byte, op Op) []byte { return AppendOp(dst, &op) },
	decode:   func(b []byte) (Op, error) { return DecodeOp(bytes.Clone(b)) }, // the result is a part of b
	fixed:    true,
}

func drawOp(t *rapid.T, txn bool) Op {
	op := Op{Kind: OpKind(rapid.IntRange(int(OpGet), int(OpLast)).Draw(t, "kind"))}
	if op.Kind == OpTxn && !txn {
		op.Kind = OpGet
	}
	if op.Kind == OpTxn {
		op.Compares = drawList(t, 4, drawTxnCompare)
		nested := func(t *rapid.T) Op { return drawOp(t, false) }
		op.Then, op.Else = drawList(t, 4, nested), drawList(t, 4, nested)
		return op
	}
	op.Key = drawBytes(t)
	switch op.Kind {
	case OpPut, OpAppend, OpSwap:
		op.Value = drawBytes(t)
	case OpRange, OpDeleteRange:
		op.End, op.Limit = drawBytes(t), drawNumber(t, 0, math.MaxUint64)
		if op.Kind == OpRange {
			op.Options = RangeOptions(drawNumber(t, 0, uint64(RangeCount)))
		}
	case OpCompareAndSet:
		op.Value, op.Compares = drawBytes(t), []Compare{drawCompare(t, op.Key)}
	case OpIncrement, OpAdd:
		op.Delta = rapid.Int64().Draw(t, "delta")
	}
	op.NoValue = op.Kind == OpCompareAndSet && rapid.Bool().Draw(t, "no value")
	if op.Kind.Leasable() {
		op.Lease = drawSession(t)
	}
	if op.Kind.Expirable() && rapid.Bool().Draw(t, "expires") {
		op.Expiry = Expiry{drawNumber(t, 0, TTLMax), drawNumber(t, 0, math.MaxInt64), rapid.Bool().Draw(t, "keep")}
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

// DecodeOp should reject operations that are invalid, even though AppendOp can encode them.
func TestOpRefused(t *testing.T) {
	get := Op{Kind: OpGet, Key: []byte("x")}
	compare := Compare{Key: []byte("x"), Target: CompareVersion, Relation: Equal}
	for _, c := range []struct {
		name string
		op   Op
		why  string
	}{
		{"no kind", Op{Key: []byte("x")}, "kind"},
		{"unknown kind", Op{Kind: OpLast + 1, Key: []byte("x")}, "kind"},
		{"long key", Op{Kind: OpGet, Key: make([]byte, KeyMax+1)}, "key"},
		{"long value", Op{Kind: OpPut, Value: make([]byte, ValueMax+1)}, "value"},
		{"compare and set without a comparison", Op{Kind: OpCompareAndSet}, "3 fields, want 6"},
		{"compare and set with two", Op{Kind: OpCompareAndSet, Compares: []Compare{compare, compare}}, "lease"},
		{"comparison of nothing", Op{Kind: OpTxn, Compares: []Compare{{Relation: Equal}}}, "compare target"},
		{"comparison without relation", Op{Kind: OpTxn, Compares: []Compare{{Target: CompareValue}}}, "relation"},
		{"comparison of a long key", Op{Kind: OpTxn, Compares: []Compare{{Key: make([]byte, KeyMax+1)}}}, "compare key"},
		{"long end", Op{Kind: OpDeleteRange, End: make([]byte, KeyMax+1)}, "end"},
		{"unknown option", Op{Kind: OpRange, Options: RangeCount + 1}, "options"},
		{"count outside a transaction", Op{
			Kind: OpCompareAndSet, Compares: []Compare{{Target: CompareCount, Relation: Equal}},
		}, "compare target"},
		{"count up to a long key", Op{
			Kind: OpTxn, Compares: []Compare{{Target: CompareCount, Relation: Equal, End: make([]byte, KeyMax+1)}},
		}, "compare end"},
		{"lease outside a transaction", Op{
			Kind: OpCompareAndSet, Compares: []Compare{{Target: CompareLease, Relation: Equal}},
		}, "compare target"},
		{"append under a lease", Op{Kind: OpAppend, Lease: session(1)}, "4 fields, want 3"},
		{"nested", Op{Kind: OpTxn, Then: []Op{{Kind: OpTxn}}}, "inside a transaction"},
		{"nested in else", Op{Kind: OpTxn, Else: []Op{get, {Kind: OpTxn}}}, "inside a transaction"},
		{"many operations", Op{Kind: OpTxn, Then: repeat(get, OpsMax+1)}, "then"},
		{"many others", Op{Kind: OpTxn, Else: repeat(get, OpsMax+1)}, "else"},
		{"many comparisons", Op{Kind: OpTxn, Compares: repeat(compare, OpsMax+1)}, "compares"},
	} {
		got, err := DecodeOp(AppendOp(nil, &c.op))
		if !errors.Is(err, ErrMalformed) || !strings.Contains(err.Error(), c.why) {
			t.Errorf("%s: got %+v, %v, want an error about %q", c.name, got, err, c.why)
		}
	}
}

// DecodeOp should accept operations that are exactly at the limits.
func TestOpLimits(t *testing.T) {
	key, value := bytes.Repeat([]byte("k"), KeyMax), bytes.Repeat([]byte("v"), ValueMax)
	put := Op{Kind: OpPut, Key: key, Value: value}
	if got, err := DecodeOp(AppendOp(nil, &put)); err != nil || len(got.Key) != KeyMax || len(got.Value) != ValueMax {
		t.Errorf("the largest put: %d bytes of key, %d of value, %v", len(got.Key), len(got.Value), err)
	}
	txn := Op{Kind: OpTxn, Then: repeat(Op{Kind: OpGet, Key: key}, OpsMax), Else: repeat(Op{Kind: OpGet, Key: key}, OpsMax)}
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
