package lincheck

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/wire"
)

// store is a state for the production state machine. If a key is deleted, its tombstone is stored after all keys.
type store map[string][]byte

const tombstonePrefix = "\xff"

func (s store) Get(key string) ([]byte, bool) {
	value, found := s[key]
	if !found {
		value, found = s[tombstonePrefix+key]
	}
	return value, found
}

func (s store) Put(key string, value []byte) { s[key] = value }
func (s store) Delete(key string)            { delete(s, key) }
func (s store) DeleteWithTombstone(key string, value []byte) {
	delete(s, key)
	s[tombstonePrefix+key] = value
}

func (s store) Scan(from, to string, visit func(key string, value []byte) bool) {
	s.ScanRange(execution.Range{From: from, To: to}, visit)
}

func (s store) ScanRange(r execution.Range, visit func(key string, value []byte) bool) {
	keys := slices.Sorted(maps.Keys(s))
	if r.Reverse {
		slices.Reverse(keys)
	}
	for _, key := range keys {
		if key < tombstonePrefix && inRange(key, []byte(r.From), []byte(r.To)) && !visit(key, s[key]) {
			return
		}
	}
}

func (s store) Head(key string) ([]byte, int, bool) {
	value, found := s.Get(key)
	return value, len(value), found
}

func (s store) Choice() execution.Choice   { return execution.Choice{} }
func (s store) RequestTime() time.Duration { return 0 }
func (s store) Remaining() int             { return execution.RequestBytesMax }

func (s store) Merge(key string, operand []byte) bool {
	value, found := s.Get(key)
	merged, ok, err := kv.Machine{}.Merge(value, found, operand)
	if err != nil {
		panic(err)
	}
	if ok {
		s[key] = merged
	}
	return ok
}

func (s store) ScanIndex(execution.IndexEntry, func(execution.IndexEntry) bool) {} // it has no jobs

func (s store) Rewrite(key string, value []byte) { s.Put(key, value) }
func (s store) Label(execution.Label)            {}
func (s store) FormatLevel() uint32              { return wire.Format }
func (s store) Undo()                            {} // its caller restores the store

func (s store) Attach(epaxos.SessionID, string) execution.Attachment { return execution.LeaseGone }

// apply executes an operation on the production state machine, which must agree with the model.
func (s store) apply(t *testing.T, op *wire.Op) wire.Result {
	t.Helper()
	before := maps.Clone(s)
	body, err := kv.Machine{}.Apply(s, wire.AppendOp(nil, op))
	require.NoError(t, err)
	result, err := wire.DecodeResult(body)
	require.NoError(t, err)
	if result.Status.IsFailure() {
		clear(s)
		maps.Copy(s, before)
	}
	return result
}

// generateHistory creates the history of clients in closed loops on a correct state machine. Each operation takes
// effect at a random time between its call and its return. Some outcomes are unknown.
func generateHistory(
	t *testing.T, seed uint64, clients, operations int, draw func(*rand.Rand, int) wire.Op,
) []Operation {
	t.Helper()
	random := rand.New(rand.NewPCG(seed, 1))
	free := make([]time.Duration, clients)
	all := make([]Operation, operations)
	effects := make([]time.Duration, operations)
	order := make([]int, operations)
	for i := range all {
		client := random.IntN(clients)
		o := Operation{Client: client, Op: draw(random, i), Outcome: wire.OutcomeApplied, Call: free[client]}
		effects[i] = o.Call + time.Duration(random.IntN(50))
		o.Return = effects[i] + time.Duration(random.IntN(50))
		free[client] = o.Return + 1
		if random.IntN(100) == 0 {
			o.Outcome = wire.OutcomeUnknown
			effects[i] += time.Duration(random.IntN(200))
			if random.IntN(2) == 0 {
				effects[i] = neverReturned
			}
		}
		all[i], order[i] = o, i
	}
	slices.SortStableFunc(order, func(a, b int) int { return int(effects[a] - effects[b]) })
	state := store{}
	for _, i := range order {
		if effects[i] == neverReturned {
			break
		}
		result := state.apply(t, &all[i].Op)
		if all[i].Outcome == wire.OutcomeApplied {
			all[i].Result = result
		}
	}
	return all
}

func randomGetOrPut(random *rand.Rand, i int) wire.Op {
	op := wire.Op{Kind: wire.OpGet, Key: []byte("hot")}
	if random.IntN(2) == 0 {
		op.Kind, op.Value = wire.OpPut, fmt.Appendf(nil, "value %d", i)
	}
	return op
}

// randomOp generates all kinds of operations on two keys. There are only a few values, so that comparisons sometimes
// succeed.
func randomOp(random *rand.Rand, _ int) wire.Op {
	value := fmt.Appendf(nil, "%d", random.IntN(3))
	kinds := []wire.OpKind{
		wire.OpGet, wire.OpPut, wire.OpDelete, wire.OpCompareAndSet, wire.OpIncrement,
		wire.OpAppend, wire.OpAdd, wire.OpSwap, wire.OpTake, wire.OpClaim, wire.OpRelease,
	}
	op := wire.Op{Kind: kinds[random.IntN(len(kinds))], Key: []byte{'a' + byte(random.IntN(2))}}
	switch op.Kind {
	case wire.OpPut, wire.OpAppend, wire.OpSwap:
		op.Value = value
	case wire.OpIncrement, wire.OpAdd:
		op.Delta = 1 - int64(random.IntN(3))
	case wire.OpClaim, wire.OpRelease:
		op.ClaimRank = uint64(1 + random.IntN(2))
	case wire.OpCompareAndSet:
		op.Value = []byte("word")
		op.Compares = []wire.Compare{{
			Key: op.Key, Value: value, Version: uint64(random.IntN(3)),
			Target:   wire.CompareTarget(1 + random.IntN(2)),
			Relation: wire.CompareRelation(1 + random.IntN(4)),
		}}
	}
	return op
}

// randomRangeOp generates operations on ranges of three keys and on single keys.
func randomRangeOp(random *rand.Rand, i int) wire.Op {
	from := []string{"", "a", "b"}[random.IntN(3)]
	op := wire.Op{Key: []byte(from), End: []byte([]string{"c", "d", ""}[random.IntN(3)]), Limit: uint64(random.IntN(4))}
	switch random.IntN(8) {
	case 0:
		op.Kind = wire.OpDeleteRange
	case 1, 2:
		op.Kind, op.Options = wire.OpRange, wire.RangeOptions(random.IntN(3))
		op.Reverse = i%2 == 0
	case 3:
		condition := []wire.Compare{
			{Key: op.Key, End: op.End, Target: wire.CompareCount},
			{Key: []byte("a"), Target: wire.CompareSize},
			{Key: []byte("a"), Target: wire.CompareClaim},
		}[random.IntN(3)]
		condition.Version, condition.Relation = op.Limit, wire.CompareRelation(1+random.IntN(4))
		return wire.Op{
			Kind: wire.OpTxn, Compares: []wire.Compare{condition},
			Then: []wire.Op{{Kind: wire.OpRange, Key: op.Key, End: op.End}, randomOp(random, i)},
			Else: []wire.Op{randomOp(random, i), {Kind: wire.OpDeleteRange, Key: op.Key, End: op.End}},
		}
	default:
		op = randomOp(random, i)
		op.Key = []byte{'a' + byte(random.IntN(3))}
		if len(op.Compares) > 0 {
			op.Compares[0].Key = op.Key
		}
	}
	return op
}

// TestCorrectRangesAreLinearizable checks that the model agrees with the state machine on ranges, and that CheckOrder
// accepts the results.
func TestCorrectRangesAreLinearizable(t *testing.T) {
	for _, seed := range seeds(10, 50) {
		history := generateHistory(t, seed, 4, 100, randomRangeOp)
		if report := mustCheck(t, history); report.Verdict != Linearizable || report.KeyCount != 1 {
			t.Fatalf("seed %d: %+v", seed, report)
		}
		if report, err := CheckOrder(history); err != nil || report.Verdict != Linearizable {
			t.Fatalf("seed %d: the order: %+v, %v", seed, report, err)
		}
		for _, key := range SplitByKey(history) {
			if report := mustCheck(t, key); report.Verdict != Linearizable {
				t.Fatalf("seed %d: by itself: %+v", seed, report)
			}
		}
	}
}

// TestPlantedViolationsOfRanges corrupts a correct history of ranges in one place each.
func TestPlantedViolationsOfRanges(t *testing.T) {
	good := generateHistory(t, 7, 4, 300, randomRangeOp)
	page := func(from int, pairs int) int {
		return findOperation(good, from, func(o *Operation) bool { return o.Op.Kind == wire.OpRange && len(o.Result.Pairs) >= pairs })
	}
	for name, damage := range map[string]func(h []Operation){
		"key left out": func(h []Operation) {
			r := &h[page(40, 2)].Result
			r.Pairs, r.Count = r.Pairs[1:], r.Count-1
		},
		"key that is not there": func(h []Operation) {
			r := &h[page(40, 1)].Result
			r.Pairs = append(slices.Clone(r.Pairs), wire.Pair{Key: []byte("bb"), Version: 1})
			r.Count++
		},
		"version that was never": func(h []Operation) {
			r := &h[page(40, 1)].Result
			r.Pairs = slices.Clone(r.Pairs)
			r.Pairs[0].Version += 1000
		},
		"count of deleted": func(h []Operation) {
			h[findOperation(good, 40, func(o *Operation) bool { return o.Op.Kind == wire.OpDeleteRange })].Result.Count += 9
		},
	} {
		t.Run(name, func(t *testing.T) {
			history := slices.Clone(good)
			damage(history)
			if report := mustCheck(t, history); report.Verdict != NotLinearizable {
				t.Errorf("%v: %s", report.Verdict, report.Detail)
			}
		})
	}
}

// TestEmptyRange reads a range without any known key.
func TestEmptyRange(t *testing.T) {
	o := Operation{Op: wire.Op{Kind: wire.OpRange}, Outcome: wire.OutcomeApplied, Result: wire.Result{Status: wire.OpOK}}
	if report := mustCheck(t, []Operation{o}); report.Verdict != Linearizable || report.KeyCount != 0 {
		t.Errorf("%+v", report)
	}
}

func mustCheck(t *testing.T, operations []Operation) Report {
	t.Helper()
	report, err := Check(operations, time.Minute)
	require.NoError(t, err)
	return report
}

func TestHotKeyIsCheckable(t *testing.T) {
	operations := generateHistory(t, 1, 50, 20_000, randomGetOrPut)
	report := mustCheck(t, operations)
	if report.Verdict != Linearizable || report.OperationCount != len(operations) || report.KeyCount != 1 {
		t.Errorf("%+v", report)
	}
}

func TestModelAgreesWithStateMachine(t *testing.T) {
	for _, seed := range seeds(10, 50) {
		if report := mustCheck(t, generateHistory(t, seed, 4, 200, randomOp)); report.Verdict != Linearizable {
			t.Fatalf("seed %d: %+v", seed, report)
		}
	}
}

// TestPlantedViolations corrupts a long correct history in one place each.
func TestPlantedViolations(t *testing.T) {
	good := generateHistory(t, 7, 20, 6000, randomGetOrPut)
	// The corrupted operations must be far apart in time, so that they are not concurrent.
	put := findOperation(good, 2000, func(o *Operation) bool { return o.Op.Kind == wire.OpPut })
	later := findOperation(good, 4000, func(o *Operation) bool { return o.Op.Kind == wire.OpPut })
	get := findOperation(good, 4000, func(o *Operation) bool { return o.Op.Kind == wire.OpGet })
	for _, c := range []struct {
		name   string
		damage func(h []Operation)
	}{
		{"stale read", func(h []Operation) {
			h[get].Result.Version, h[get].Result.Value = h[put].Result.Version, h[put].Op.Value
		}},
		{"read from the future", func(h []Operation) {
			early := findOperation(h, 1000, func(o *Operation) bool { return o.Op.Kind == wire.OpGet })
			h[early].Result.Version, h[early].Result.Value = h[later].Result.Version, h[later].Op.Value
		}},
		{"read of nothing", func(h []Operation) { h[get].Result = wire.Result{Status: wire.OpOK} }},
		{"value that was never written", func(h []Operation) { h[get].Result.Value = []byte("phantom") }},
		{"value of another version", func(h []Operation) { h[get].Result.Value = h[put].Op.Value }},
		{"lost update", func(h []Operation) { h[later].Outcome = wire.OutcomeNotApplied }},
		{"duplicate version", func(h []Operation) { h[later].Result.Version-- }},
		{"reordered writes", func(h []Operation) {
			h[put].Result.Version, h[later].Result.Version = h[later].Result.Version, h[put].Result.Version
		}},
		{"version that was never written", func(h []Operation) { h[later].Result.Version = 1 << 60 }},
		{"version zero", func(h []Operation) { h[later].Result.Version = 0 }},
		{"failed put", func(h []Operation) { h[put].Result.Status = wire.OpCompareFailed }},
	} {
		t.Run(c.name, func(t *testing.T) {
			history := slices.Clone(good)
			c.damage(history)
			report := mustCheck(t, history)
			if report.Verdict != NotLinearizable || report.FailedKey != "hot" || report.Detail == "" {
				t.Errorf("%v: %s", report.Verdict, report.Detail)
			}
		})
	}
}

func findOperation(operations []Operation, from int, want func(*Operation) bool) int {
	for i := from; ; i++ {
		if o := &operations[i]; o.Outcome == wire.OutcomeApplied && want(o) {
			return i
		}
	}
}

// historyBuilder builds short histories of one key.
type historyBuilder struct{ operations []Operation }

func (s *historyBuilder) add(kind wire.OpKind, value string, call, end time.Duration) *Operation {
	s.operations = append(s.operations, Operation{
		Client: len(s.operations), Op: wire.Op{Kind: kind, Key: []byte("k"), Value: []byte(value)},
		Outcome: wire.OutcomeApplied, Call: call, Return: end,
	})
	return &s.operations[len(s.operations)-1]
}

func (s *historyBuilder) put(value string, version uint64, call, end time.Duration) {
	s.add(wire.OpPut, value, call, end).Result = wire.Result{Status: wire.OpOK, Found: true, Version: version}
}

func (s *historyBuilder) get(value string, version uint64, call, end time.Duration) {
	s.add(wire.OpGet, "", call, end).Result = wire.Result{
		Status: wire.OpOK, Found: version > 0, Value: []byte(value), Version: version,
	}
}

func (s *historyBuilder) unknownPut(value string, call time.Duration) {
	s.add(wire.OpPut, value, call, call).Outcome = wire.OutcomeUnknown
}

func TestShortHistories(t *testing.T) {
	for _, c := range []struct {
		name  string
		want  Verdict
		build func(s *historyBuilder)
	}{
		{"nothing", Linearizable, func(*historyBuilder) {}},
		{"in turn", Linearizable, func(s *historyBuilder) {
			s.get("", 0, 0, 1)
			s.put("a", 1, 2, 3)
			s.get("a", 1, 4, 5)
		}},
		{"overlapping read, before or after", Linearizable, func(s *historyBuilder) {
			s.put("a", 1, 0, 10)
			s.get("", 0, 1, 9)
			s.get("a", 1, 1, 9)
		}},
		{"bounds count as overlap", Linearizable, func(s *historyBuilder) {
			s.put("a", 1, 0, 5)
			s.get("", 0, 5, 6)
		}},
		{"new, then old", NotLinearizable, func(s *historyBuilder) {
			s.put("a", 1, 0, 10)
			s.get("a", 1, 1, 2)
			s.get("", 0, 3, 4)
		}},
		{"unknown write that was read", Linearizable, func(s *historyBuilder) {
			s.unknownPut("a", 0)
			s.get("a", 1, 50, 51)
		}},
		{"unknown write that was not read", Linearizable, func(s *historyBuilder) {
			s.unknownPut("a", 0)
			s.get("", 0, 50, 51)
			s.put("b", 1, 52, 53)
		}},
		{"unknown write that explains a version", Linearizable, func(s *historyBuilder) {
			s.unknownPut("a", 0)
			s.put("b", 2, 50, 51)
		}},
		{"unknown write that took effect late", Linearizable, func(s *historyBuilder) {
			s.unknownPut("a", 0)
			s.put("b", 1, 50, 51)
			s.get("a", 2, 60, 61)
		}},
		{"some of several unknown writes", Linearizable, func(s *historyBuilder) {
			s.unknownPut("a", 40)
			s.unknownPut("b", 30)
			s.unknownPut("c", 0)
			s.put("d", 2, 10, 20)
			s.get("a", 3, 50, 51)
			s.put("e", 5, 60, 61)
		}},
		{"unknown write that was read, and later not", NotLinearizable, func(s *historyBuilder) {
			s.unknownPut("a", 0)
			s.get("a", 1, 10, 11)
			s.get("", 0, 20, 21)
		}},
		{"unknown write that began too late", NotLinearizable, func(s *historyBuilder) {
			s.put("b", 2, 10, 20)
			s.unknownPut("a", 30)
		}},
		{"unknown write that took effect twice", NotLinearizable, func(s *historyBuilder) {
			s.unknownPut("a", 0)
			s.put("b", 2, 10, 11)
			s.get("a", 3, 20, 21)
		}},
		{"not applied, but read", NotLinearizable, func(s *historyBuilder) {
			s.add(wire.OpPut, "a", 0, 5).Outcome = wire.OutcomeNotApplied
			s.get("a", 1, 10, 11)
		}},
		{"reads without a result", Linearizable, func(s *historyBuilder) {
			s.add(wire.OpGet, "", 0, 5).Outcome = wire.OutcomeUnknown
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var s historyBuilder
			c.build(&s)
			if report := mustCheck(t, s.operations); report.Verdict != c.want {
				t.Errorf("%v, want %v: %s", report.Verdict, c.want, report.Detail)
			}
		})
	}
}

// TestVersionOrderAgreesWithSearch compares both methods on short histories, most of which are invalid.
func TestVersionOrderAgreesWithSearch(t *testing.T) {
	verdicts := map[Verdict]int{}
	for _, seed := range seeds(800, 4000) {
		random := rand.New(rand.NewPCG(seed, 2))
		history := generateHistory(t, seed, 3, 8, randomGetOrPut)
		for range random.IntN(3) {
			o := &history[random.IntN(len(history))]
			switch random.IntN(4) {
			case 0:
				o.Outcome = wire.OutcomeUnknown
			case 1:
				o.Result.Version = uint64(random.IntN(5))
			case 2:
				o.Result.Value = []byte("value 3")
			case 3:
				o.Call, o.Return = o.Call/2, o.Return/2
			}
		}
		keys, err := partitionByKey(history)
		require.NoError(t, err)
		for _, k := range keys {
			versioned, detail, _ := k.check(time.Now().Add(time.Minute))
			whole := segment{operations: k.operations}
			searched := whole.check(time.Now().Add(time.Minute))
			if versioned != searched {
				t.Fatalf("seed %d: versions say %v, the search %v: %s\n%s",
					seed, versioned, searched, detail, formatOperations(k.operations))
			}
			verdicts[versioned]++
		}
	}
	if least := len(seeds(800, 4000)) / 8; verdicts[Linearizable] < least || verdicts[NotLinearizable] < least {
		t.Errorf("verdicts %v: the histories are too similar", verdicts)
	}
}

func TestTimeoutIsUndecided(t *testing.T) {
	report, err := Check(generateHistory(t, 1, 3, 10, randomGetOrPut), 0)
	if err != nil || report.Verdict != Undecided || report.FailedKey != "hot" {
		t.Errorf("%+v, %v", report, err)
	}
}

func TestMalformedHistoryIsRejected(t *testing.T) {
	get := wire.Op{Kind: wire.OpGet, Key: []byte("k")}
	for _, c := range []struct {
		name string
		o    Operation
		why  string
	}{
		{"empty transaction", Operation{Op: wire.Op{Kind: wire.OpTxn}, Outcome: wire.OutcomeApplied}, "without a key"},
		{"nested transaction", Operation{
			Op: wire.Op{Kind: wire.OpTxn, Then: []wire.Op{get, {Kind: wire.OpTxn}}}, Outcome: wire.OutcomeApplied,
		}, "inside a transaction"},
		{"kind", Operation{Op: wire.Op{Kind: 99}, Outcome: wire.OutcomeApplied}, "kind 99"},
		{"no outcome", Operation{Op: get}, "outcome 0"},
		{"backwards", Operation{Op: get, Outcome: wire.OutcomeApplied, Call: 2, Return: 1}, "before it was called"},
		{"compare-and-set of nothing", Operation{
			Op: wire.Op{Kind: wire.OpCompareAndSet}, Outcome: wire.OutcomeApplied,
		}, "need one"},
	} {
		if _, err := Check([]Operation{c.o}, time.Second); err == nil || !strings.Contains(err.Error(), c.why) {
			t.Errorf("%s: %v, want an error about %q", c.name, err, c.why)
		}
	}
}

func TestRecorder(t *testing.T) {
	var recorder Recorder
	var wg sync.WaitGroup
	for client := range 4 {
		wg.Go(func() {
			for range 100 {
				recorder.Add(Operation{Client: client})
			}
		})
	}
	wg.Wait()
	operations := recorder.Operations()
	if len(operations) != 400 {
		t.Fatalf("%d operations", len(operations))
	}
	operations[0].Client = -1
	if recorder.Operations()[0].Client == -1 {
		t.Error("Operations does not return a copy")
	}
}

func TestReportNamesOperations(t *testing.T) {
	var s historyBuilder
	s.put("a", 1, 0, 1)
	s.get("", 0, 2, 3)
	report := mustCheck(t, s.operations)
	for _, text := range []string{`client 0, 0s to 1ns: put "a" -> version 1`, "client 1, 2ns to 3ns: get"} {
		if !strings.Contains(report.Detail, text) {
			t.Errorf("no %q in %s", text, report.Detail)
		}
	}
	if got := report.Verdict.String(); got != "not linearizable" {
		t.Errorf("the verdict reads %q", got)
	}
}
