package workload

import (
	"bytes"
	"compress/gzip"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
)

func newTestSource(spec *Spec, region int) *Source {
	stream := func(which uint64) *rand.Rand { return rand.New(rand.NewPCG(uint64(region), which)) }
	return NewSource(spec, region, RandomStreams{Arrivals: stream(1), Keys: stream(2)})
}

func defaultSpec() Spec {
	return Spec{Load: Load{Rate: 50}, ConflictPercent: 20, SharedKeyCount: 1000, WritePercent: 100, ValueBytes: 16}
}

const drawCount = 20_000

// shares returns the percentages of keys and operation kinds in the requests of a source.
func shares(s *Source) (keys map[string]float64, kinds map[wire.OpKind]float64) {
	keys, kinds = map[string]float64{}, map[wire.OpKind]float64{}
	for range drawCount {
		op := s.NextOp()
		kinds[op.Kind] += 100.0 / drawCount
		if op.Kind != wire.OpTxn {
			keys[string(op.Key)] += 100.0 / drawCount
		}
	}
	return keys, kinds
}

func checkNear(t *testing.T, what string, got, want, within float64) {
	t.Helper()
	if math.Abs(got-want) > within {
		t.Errorf("%s: %.2f, want about %.2f", what, got, want)
	}
}

// TestConflictRateIsShareOfHotKey checks that the conflict rate is equal to the share of the hot key, and that the
// regions share no other key.
func TestConflictRateIsShareOfHotKey(t *testing.T) {
	spec := defaultSpec()
	first, _ := shares(newTestSource(&spec, 0))
	second, _ := shares(newTestSource(&spec, 1))
	checkNear(t, "hot key", first[hotKey], 20, 1)
	for key := range first {
		if key != hotKey && (second[key] > 0 || !strings.HasPrefix(key, "1-")) {
			t.Fatalf("key %q belongs to another region", key)
		}
	}
}

func TestKeysFollowZipf(t *testing.T) {
	spec := defaultSpec()
	spec.ConflictPercent, spec.ZipfExponent = 0, 1
	keys, _ := shares(newTestSource(&spec, 0))
	harmonic := 0.0
	for i := 1; i <= spec.SharedKeyCount; i++ {
		harmonic += 1 / float64(i)
	}
	checkNear(t, "first key", keys[string(sharedKey(0))], 100/harmonic, 1)
	checkNear(t, "second key", keys[string(sharedKey(1))], 50/harmonic, 1)

	spec.ZipfExponent, spec.ShareAllKeys, spec.SharedKeyCount = 0, true, 10
	keys, _ = shares(newTestSource(&spec, 0))
	for i := range spec.SharedKeyCount {
		checkNear(t, "a key of ten", keys[string(sharedKey(i))], 10, 1)
	}
	spec.ConflictPercent = 40
	keys, _ = shares(newTestSource(&spec, 0))
	checkNear(t, "hot key with shared keys", keys[hotKey], 40, 1.5)
	checkNear(t, "a shared key with a hot key", keys[string(sharedKey(3))], 6, 1)
}

func TestOperationMix(t *testing.T) {
	spec := defaultSpec()
	spec.WritePercent, spec.AddPercent, spec.TxnPercent = 40, 30, 10
	s := newTestSource(&spec, 2)
	_, kinds := shares(s)
	checkNear(t, "puts", kinds[wire.OpPut], 40, 1.5)
	checkNear(t, "adds", kinds[wire.OpAdd], 30, 1.5)
	checkNear(t, "transactions", kinds[wire.OpTxn], 10, 1)
	checkNear(t, "gets", kinds[wire.OpGet], 20, 1.5)
	values := map[string]bool{}
	for range 1000 {
		op := s.NextOp()
		switch op.Kind {
		case wire.OpAdd:
			if !bytes.HasSuffix(op.Key, []byte(counterSuffix)) || op.Delta != 1 {
				t.Fatalf("an add of %d to %q", op.Delta, op.Key)
			}
		case wire.OpTxn:
			if len(op.Then) != keysPerTxn {
				t.Fatalf("a transaction of %d operations", len(op.Then))
			}
		case wire.OpPut:
			if values[string(op.Value)] || len(op.Value) != 16 {
				t.Fatalf("value %x is not unique, or has the wrong length", op.Value)
			}
			values[string(op.Value)] = true
		}
		if _, err := wire.DecodeOp(wire.AppendOp(nil, &op)); err != nil {
			t.Fatalf("%+v cannot be sent: %v", op, err)
		}
	}
}

// TestSameStreamsSameRequests checks that the same random streams lead to the same requests, and that the arrivals
// don't depend on how keys are drawn.
func TestSameStreamsSameRequests(t *testing.T) {
	spec := defaultSpec()
	a, b := newTestSource(&spec, 3), newTestSource(&spec, 3)
	for i := range 1000 {
		x, y := a.NextOp(), b.NextOp()
		if !bytes.Equal(wire.AppendOp(nil, &x), wire.AppendOp(nil, &y)) {
			t.Fatalf("request %d differs", i)
		}
	}
	a.NextOp()
	sum := 0.0
	for range drawCount {
		wait := a.NextInterval()
		if wait != b.NextInterval() || wait < 0 {
			t.Fatal("arrivals depend on the operations")
		}
		sum += wait.Seconds()
	}
	checkNear(t, "requests a second", drawCount/sum, 50, 1.5)
	if s := a.StartDelay(); s < 0 || s.Seconds() > 1 {
		t.Errorf("a client begins after %v", s)
	}
}

func TestParseLoad(t *testing.T) {
	for _, text := range []string{"open:50", "open:0.5", "closed:10"} {
		if l, err := ParseLoad(text); err != nil || l.String() != text {
			t.Errorf("%s became %v, %v", text, l, err)
		}
	}
	for _, text := range []string{"", "open", "open:0", "open:NaN", "open:-1", "closed:1.5", "closed:1e9", "half:3"} {
		if l, err := ParseLoad(text); err == nil {
			t.Errorf("%q was read as %v", text, l)
		}
	}
}

func TestValidate(t *testing.T) {
	spec := defaultSpec()
	require.NoError(t, spec.Validate())
	for name, spoil := range map[string]func(*Spec){
		"conflict":    func(s *Spec) { s.ConflictPercent = 101 },
		"no number":   func(s *Spec) { s.AddPercent = math.NaN() },
		"sum":         func(s *Spec) { s.AddPercent = 1 },
		"negative":    func(s *Spec) { s.WritePercent = -1 },
		"exponent":    func(s *Spec) { s.ZipfExponent = 6 },
		"no keys":     func(s *Spec) { s.ShareAllKeys, s.SharedKeyCount = true, 0 },
		"many keys":   func(s *Spec) { s.ZipfExponent, s.SharedKeyCount = 1, keysMax+1 },
		"value":       func(s *Spec) { s.ValueBytes = valueBytesMax + 1 },
		"two loads":   func(s *Spec) { s.Load.ClientCount = 1 },
		"no load":     func(s *Spec) { s.Load = Load{} },
		"minus a way": func(s *Spec) { s.Load.Rate = -1 },
	} {
		spec := defaultSpec()
		spoil(&spec)
		if spec.Validate() == nil {
			t.Errorf("%s: taken", name)
		}
	}
}

func TestValuesDoNotCompress(t *testing.T) {
	spec := Spec{Load: Load{Rate: 50}, WritePercent: 100, ValueBytes: 4096}
	source := NewSource(&spec, 0, RandomStreams{Keys: rand.New(rand.NewPCG(1, 2))})
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	w.Write(source.NextOp().Value)
	w.Write(source.NextOp().Value)
	w.Close()
	if compressed.Len() < 2*spec.ValueBytes*99/100 {
		t.Errorf("two values of %d bytes compress to %d", spec.ValueBytes, compressed.Len())
	}
}

func TestStandardWorkloadsHaveTheirMix(t *testing.T) {
	want := []map[wire.OpKind]float64{
		{wire.OpGet: 50, wire.OpPut: 50}, {wire.OpGet: 95, wire.OpPut: 5}, {wire.OpGet: 100},
		{wire.OpGet: 95, wire.OpPut: 5}, {wire.OpRange: 95, wire.OpPut: 5}, {wire.OpGet: 50, wire.OpPut: 50},
		{wire.OpTxn: 100},
	}
	for i, standard := range Standards {
		spec := standard.Spec(defaultSpec())
		require.NoError(t, spec.Validate())
		_, kinds := shares(newTestSource(&spec, 0))
		require.InDeltaMapValues(t, want[i], kinds, 1, spec.Name)
	}
}

func TestLatestInsertIsReadMost(t *testing.T) {
	spec := Spec{SharedKeyCount: 1000, ZipfExponent: 0.99, InsertPercent: 5, PreferLatest: true}
	source, latest, hits := newTestSource(&spec, 1), "", 0
	for range drawCount {
		if op := source.NextOp(); op.Kind == wire.OpPut {
			latest = string(op.Key)
		} else if string(op.Key) == latest {
			hits++
		}
	}
	checkNear(t, "reads of the latest key", 100*float64(hits)/drawCount, 12, 1)
}

func TestCompareAndSetStartsAgainUntilItSucceeds(t *testing.T) {
	request := NewRequest(wire.Op{Kind: wire.OpPut, Key: []byte("k")}, CompareAndSet)
	var kinds []wire.OpKind
	for _, result := range []wire.Result{
		{Status: wire.OpOK, Version: 1}, {Status: wire.OpCompareFailed}, {Status: wire.OpOK, Version: 2}, {Status: wire.OpOK},
	} {
		kinds = append(kinds, request.Op.Kind)
		done, err := request.Advance(wire.AppendResult(nil, &result))
		require.NoError(t, err)
		require.Equal(t, len(kinds) == 4, done)
	}
	require.Equal(t, []wire.OpKind{wire.OpGet, wire.OpCompareAndSet, wire.OpGet, wire.OpCompareAndSet}, kinds)
	require.Equal(t, uint64(2), request.Op.Compares[0].Version)
}
