package wire

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNewestFeatureIsFoundInEachPartOfATransaction(t *testing.T) {
	defer func(real []Feature) { features = real }(features)
	features = []Feature{
		{Name: "swap", Level: 5, inOp: func(op Op) bool { return op.Kind == OpSwap }},
		{Name: "condition", Level: 7, inOp: func(op Op) bool { return len(op.Compares) > 0 }},
		{Name: "take", Level: 6, inOp: func(op Op) bool { return op.Kind == OpTake }},
	}
	for want, op := range map[string]Op{
		"":          {Kind: OpTxn, Then: []Op{{Kind: OpGet}}},
		"swap":      {Kind: OpSwap},
		"take":      {Kind: OpTxn, Then: []Op{{Kind: OpSwap}}, Else: []Op{{Kind: OpGet}, {Kind: OpTake}}},
		"condition": {Kind: OpTxn, Compares: []Compare{{}}, Then: []Op{{Kind: OpTake}}},
	} {
		require.Equal(t, want, op.NewestFeature().Name)
	}
}

// A new field of a request needs a level. This test fails until it has a row in features, or a reason to have none.
func TestEachFieldOfARequestHasALevel(t *testing.T) {
	const ofFormatMin = "Kind Key Value Delta Compares Then Else End Limit Options Folders Lease Expiry ClaimRank " +
		"OmitValueIfCompareFails " +
		"TTLMillis AtUnixMillis Keep Target Relation Version Number TTL " +
		"Ending Place Steps Digest Result Refusal Text NeededBytes"
	newer := map[string]Feature{
		"Op.Reverse":    (&Op{Kind: OpRange, Reverse: true}).NewestFeature(),
		"Op.Final":      (&Op{Kind: OpTxn, Final: true}).NewestFeature(),
		"Op.Marks":      (&Op{Kind: OpTxn, Marks: []UndoMark{{}}}).NewestFeature(),
		"Op.Job":        (&Op{Kind: OpMoveJob, Job: &JobStep{}}).NewestFeature(),
		"Expiry.IsLock": (&Op{Kind: OpPut, Expiry: Expiry{IsLock: true}}).NewestFeature(),
		"Step.Reverse":  (&Step{Kind: StepScan, Reverse: true}).NewestFeature(),
		"Effects.Final": (&Effects{Final: true}).NewestFeature(),
	}
	for _, value := range []any{Op{}, Expiry{}, Compare{}, Step{}, Effects{}} {
		for field := range reflect.TypeOf(value).Fields() {
			if name := reflect.TypeOf(value).Name() + "." + field.Name; !slices.Contains(strings.Fields(ofFormatMin), field.Name) {
				require.Error(t, newer[name].CheckLevel(FormatMin), name)
				require.NoError(t, newer[name].CheckLevel(Format), name)
			}
		}
	}
	for kind := OpLastVersion + 1; kind <= OpKindMax; kind++ {
		require.Error(t, (&Op{Kind: kind}).NewestFeature().CheckLevel(FormatMin), "kind %d", kind)
	}
	require.Error(t, (&Op{Kind: OpRange, Options: RangeTTLs}).NewestFeature().CheckLevel(FormatMin))
	require.Equal(t, CompareLastVersion, CompareTargetMax, "a new target needs a row")
}
