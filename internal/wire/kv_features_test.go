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
		"OmitValueIfCompareFails Reverse Final Marks Job " +
		"TTLMillis AtUnixMillis Keep IsLock Target Relation Version Number TTL " +
		"Ending Place Steps Digest Result Refusal Text NeededBytes"
	newer := map[string]Feature{ // the NewestFeature of a request with the field
		"Effects.Build": (&Effects{Build: "0123456789ab"}).NewestFeature(),
	}
	for _, value := range []any{Op{}, Expiry{}, Compare{}, Step{}, Effects{}} {
		for field := range reflect.TypeOf(value).Fields() {
			if name := reflect.TypeOf(value).Name() + "." + field.Name; !slices.Contains(strings.Fields(ofFormatMin), field.Name) {
				require.Error(t, newer[name].CheckLevel(FormatMin), name)
				require.NoError(t, newer[name].CheckLevel(Format), name)
			}
		}
	}
	for kind := OpCheckJob + 1; kind <= OpKindMax; kind++ {
		require.Error(t, (&Op{Kind: kind}).NewestFeature().CheckLevel(FormatMin), "kind %d", kind)
	}
	require.Equal(t, CompareLastVersion, CompareTargetMax, "a new target needs a row")
}
