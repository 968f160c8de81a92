package kv

import (
	"fmt"
	"maps"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// modelKV is a simple model of the key-value store.
type modelKV map[string]modelValue

// modelFloorKey is the key that stores the version of all missing keys.
const modelFloorKey = "\xfffloor"

type modelValue struct {
	value   string
	version uint64
	deleted bool
	expires bool
	claim   uint64
}

func (m modelKV) do(op *wire.Op) (text string) {
	key := string(op.Key)
	rec := m[key]
	found := rec.version > 0 && !rec.deleted
	if !found {
		rec.version = max(rec.version, m[modelFloorKey].version)
	}
	shown := rec.version
	suffix := ""
	if !found {
		shown, suffix = 0, " none"
	}
	set := func(value, answer, suffix string) string {
		keeps := op.Expiry.Keep || op.Kind == wire.OpAdd || !op.Kind.CanSetExpiry()
		m[key] = modelValue{value: value, version: rec.version + 1, expires: op.Expiry.TTLMillis > 0 || keeps && rec.expires}
		return fmt.Sprintf("ok v%d %q%s", rec.version+1, answer, suffix)
	}
	number, err := strconv.ParseInt(rec.value, 10, 64)
	sum := strconv.FormatInt(number+op.Delta, 10)
	switch op.Kind {
	case wire.OpGet:
		return fmt.Sprintf("ok v%d %q%s", shown, rec.value, suffix)
	case wire.OpLastVersion:
		return fmt.Sprintf("ok v%d %q%s", rec.version, "", suffix)
	case wire.OpPut:
		return set(string(op.Value), "", "")
	case wire.OpExpire:
		if !found || op.Expiry.TTLMillis == 0 && !rec.expires {
			return fmt.Sprintf("ok v%d %q%s", shown, "", suffix)
		}
		return set(rec.value, "", "")
	case wire.OpClaim, wire.OpRelease:
		claims := op.Kind == wire.OpClaim && (rec.claim == 0 || op.ClaimRank < rec.claim)
		if !found || !claims && (op.Kind == wire.OpClaim || op.ClaimRank != rec.claim) {
			return fmt.Sprintf("ok v%d %q%s", shown, "", suffix)
		}
		rec.claim = 0
		if claims {
			rec.claim = op.ClaimRank
		}
		m[key] = rec
		return fmt.Sprintf("ok v%d %q", rec.version, "")
	case wire.OpAppend:
		return set(rec.value+string(op.Value), "", "")
	case wire.OpSwap:
		return set(string(op.Value), rec.value, suffix)
	case wire.OpDelete, wire.OpTake:
		if !found {
			return `ok v0 "" none`
		}
		m[key] = modelValue{version: rec.version + 1, deleted: true}
		if op.Kind == wire.OpDelete {
			rec.value = ""
		}
		return fmt.Sprintf("ok v%d %q", rec.version+1, rec.value)
	case wire.OpCompareAndSet:
		if shown == op.Compares[0].Version {
			return set(string(op.Value), "", "")
		}
		return fmt.Sprintf("failed v%d %q%s", shown, rec.value, suffix)
	case wire.OpIncrement:
		if found && err != nil {
			return fmt.Sprintf("wrong-type v%d %q", rec.version, "")
		}
		if !new(big.Int).Add(big.NewInt(number), big.NewInt(op.Delta)).IsInt64() {
			return fmt.Sprintf("limited v%d %q", rec.version, "")
		}
		return set(sum, sum, "")
	case wire.OpAdd:
		if found && err != nil {
			return `wrong-type v0 ""`
		}
		set(sum, "", "")
		return `ok v0 ""`
	default:
		return m.doRange(op)
	}
}

func (m modelKV) doRange(op *wire.Op) (text string) {
	var keys []string
	for key, rec := range m {
		if key != modelFloorKey && rec.version > 0 && !rec.deleted && key >= string(op.Key) && (len(op.End) == 0 || key < string(op.End)) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	if op.Reverse {
		slices.Reverse(keys)
	}
	count, next := len(keys), ""
	if op.Limit > 0 && op.Limit < uint64(count) {
		count = int(op.Limit)
		next = " next " + keys[count]
		if op.Reverse {
			next = " next " + keys[count-1]
		}
	}
	text = `ok v0 "" none`
	for _, key := range keys[:count] {
		rec := m[key]
		switch {
		case op.Kind == wire.OpDeleteRange:
			m[key] = modelValue{version: rec.version + 1, deleted: true}
		case op.Options == wire.RangeKeys:
			text += fmt.Sprintf(" %s=@%d", key, rec.version)
		case op.Options == 0:
			text += fmt.Sprintf(" %s=%s@%d", key, rec.value, rec.version)
		}
	}
	if count > 0 {
		text += fmt.Sprintf(" %d keys", count)
	}
	return text + next
}

func drawOp(t *rapid.T) wire.Op {
	key := rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "key")
	value := rapid.SampledFrom([]string{"", "7", "-9223372036854775808", "text"}).Draw(t, "value")
	kind := wire.OpKind(rapid.IntRange(int(wire.OpGet), int(wire.OpKindMax)).Draw(t, "kind"))
	if kind.IsForJobs() { // they need other keys, see drawJobChange
		kind = wire.OpPut
	}
	switch kind {
	case wire.OpTxn:
		return get(key)
	case wire.OpClaim, wire.OpRelease:
		return wire.Op{Kind: kind, Key: []byte(key), ClaimRank: rapid.Uint64Range(1, 2).Draw(t, "rank")}
	case wire.OpCompareAndSet:
		return compareAndSet(key, "set", versionIs(key, wire.Equal, rapid.Uint64Range(0, 3).Draw(t, "version")))
	case wire.OpRange, wire.OpDeleteRange:
		op := wire.Op{Kind: kind, Limit: rapid.Uint64Range(0, 3).Draw(t, "limit")}
		op.Key = []byte(rapid.SampledFrom([]string{"", "a", "aa", "b"}).Draw(t, "from"))
		op.End = []byte(rapid.SampledFrom([]string{"", "bb", "c", "d"}).Draw(t, "end"))
		if kind == wire.OpRange {
			op.Options = wire.RangeOptions(rapid.IntRange(0, 2).Draw(t, "options"))
			op.Reverse = rapid.Bool().Draw(t, "reverse")
		}
		return op
	default:
		return drawExpiry(t, wire.Op{Kind: kind, Key: []byte(key), Value: []byte(value), Delta: rapid.Int64().Draw(t, "delta")})
	}
}

// drawExpiry sometimes adds an expiry to an operation.
func drawExpiry(t *rapid.T, op wire.Op) wire.Op {
	if op.Kind.CanSetExpiry() {
		op.Expiry = rapid.SampledFrom([]wire.Expiry{
			{}, {TTLMillis: 1, AtUnixMillis: 5}, {TTLMillis: 1, AtUnixMillis: 6}, {TTLMillis: 2, AtUnixMillis: 5}, {Keep: op.Kind.CanAttachLease()},
		}).Draw(t, "expiry")
	}
	return op
}

// checkTimers checks that exactly the keys that expire have a timer.
func (m modelKV) checkTimers(t *rapid.T, s *state.State) {
	for key, want := range m {
		if _, found, err := s.Get(epaxos.SpaceTimers, key); err != nil || found != want.expires {
			t.Fatalf("key %q has a timer: %v, %v; want %v", key, found, err, want.expires)
		}
	}
}

// drawCommuting draws an operation that is likely to commute with other operations.
func drawCommuting(t *rapid.T) wire.Op {
	key := rapid.SampledFrom([]string{"a", "b"}).Draw(t, "key")
	switch rapid.IntRange(0, 5).Draw(t, "commuting") {
	case 0:
		return readRange("b", "")
	case 1:
		return get(key)
	case 2:
		return drawOp(t)
	default:
		return drawExpiry(t, add(key, rapid.Int64().Draw(t, "delta")))
	}
}

// drawRequest draws an operation or a transaction.
func drawRequest(t *rapid.T) wire.Op {
	if rapid.IntRange(0, 2).Draw(t, "alone") > 0 {
		return drawCommuting(t)
	}
	op := wire.Op{Kind: wire.OpTxn}
	for range rapid.IntRange(0, 2).Draw(t, "compares") {
		c := versionIs(rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "compared"), wire.Greater, 0)
		if rapid.Bool().Draw(t, "count") {
			c = countIs("a", "c", wire.Less, rapid.Uint64Range(0, 2).Draw(t, "keys"))
		}
		op.Compares = append(op.Compares, c)
	}
	op.Then = rapid.SliceOfN(rapid.Custom(drawCommuting), 0, 3).Draw(t, "then")
	op.Else = rapid.SliceOfN(rapid.Custom(drawCommuting), 0, 3).Draw(t, "else")
	return op
}

// For random requests, Machine and the model must return the same results. In between, writes are saved and tombstones
// are collected at random.
func TestKVAgreesWithAModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		store, model := newTestStore(), make(modelKV)
		b := &kvTest{t: t, state: state.New(store)}
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			ops := rapid.SliceOfN(rapid.Custom(drawOp), 1, 4).Draw(t, "ops")
			require.Equal(t, model.do(&ops[0]), formatResult(b.do(ops[0])), "%+v", ops[0])
			if len(ops) > 1 {
				model = model.checkTxn(t, ops[1:], b.do(wire.Op{Kind: wire.OpTxn, Then: ops[1:]}))
			}
			model.checkTimers(t, b.state)
			switch rapid.IntRange(0, 5).Draw(t, "turn") {
			case 0:
				store.save(b.state.TakeWrites())
				b.state.MarkSaved()
			case 1: // MarkSaved is not called yet
				store.save(b.state.TakeWrites())
			case 2:
				floor := rapid.Uint64Range(1, 9).Draw(t, "floor")
				require.NoError(t, b.state.RaiseTombstoneFloor(encodeTombstone(floor)))
				model[modelFloorKey] = modelValue{version: max(floor, model[modelFloorKey].version), deleted: true}
			case 3: // must not have a visible effect
				collectTombstones(t, b.state)
			}
		}
	})
}

// checkTxn compares the result of a transaction with the model, and returns the model after it.
func (m modelKV) checkTxn(t *rapid.T, ops []wire.Op, got wire.Result) modelKV {
	after := maps.Clone(m)
	var want []string
	for i := range ops {
		want = append(want, after.do(&ops[i]))
		if status, _, _ := strings.Cut(want[i], " "); status == "wrong-type" || status == "limited" {
			require.True(t, strings.HasPrefix(formatResult(got), status), "%+v: %s", ops, formatResult(got))
			require.Equal(t, wire.UndoneTxnResult(got.Status, true, i), got)
			return m
		}
	}
	require.Len(t, got.Results, len(ops))
	for i := range ops {
		require.Equal(t, want[i], formatResult(got.Results[i]), "operation %d of %+v", i, ops)
	}
	return after
}

// collectTombstones deletes some or all tombstones below the floor.
func collectTombstones(t *rapid.T, s *state.State) {
	floor, err := s.TombstoneFloor()
	require.NoError(t, err)
	if len(floor) > 0 && rapid.Bool().Draw(t, "less") {
		floor = encodeTombstone(1)
	}
	from, to := rapid.SampledFrom([]string{"", "b"}).Draw(t, "first"), rapid.SampledFrom([]string{"", "c"}).Draw(t, "last")
	require.NoError(t, s.CollectTombstones(from, to, floor))
}

// There must be no visible difference if replicas collect tombstones at different times (rule X9).
func TestCollectingCommutes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		before := rapid.SliceOfN(rapid.Custom(drawOp), 0, 8).Draw(t, "before")
		floor, between := rapid.Uint64Range(1, 5).Draw(t, "floor"), rapid.SliceOfN(rapid.Custom(drawOp), 0, 4).Draw(t, "between")
		after := rapid.SliceOfN(rapid.Custom(drawOp), 1, 6).Draw(t, "after")
		run := func(at int) (answers []string, st []state.Write) {
			b := &kvTest{t: t, state: state.New(newTestStore())}
			for _, op := range before {
				b.do(op)
			}
			require.NoError(t, b.state.RaiseTombstoneFloor(encodeTombstone(floor)))
			for _, op := range between {
				b.do(op)
			}
			for i := range len(after) + 1 {
				if i == at {
					require.NoError(t, b.state.CollectTombstones("", "", encodeTombstone(floor)))
				}
				if i < len(after) {
					answers = append(answers, formatResult(b.do(after[i])))
				}
			}
			return answers, slices.DeleteFunc(b.state.TakeWrites(), func(w state.Write) bool { return w.Delete })
		}
		answers, st := run(0)
		for at := range len(after) {
			if other, otherState := run(at + 1); !slices.Equal(answers, other) || !reflect.DeepEqual(st, otherState) {
				t.Fatalf("violation of order: %+v\nanswers %q and then %q,\nstate %+v and then %+v", after, answers, other, st, otherState)
			}
		}
	})
}

// If requests do not interfere, it must be possible to execute them in any order. The state and the results must be
// identical, for any initial state.
func TestNonInterferingRequestsCommute(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var payloads [][]byte
		var footprints []epaxos.Footprint
		requests := rapid.SliceOfN(rapid.Custom(drawRequest), 2, 2).Draw(t, "requests")
		for i := range requests {
			payload := wire.AppendOp(nil, &requests[i])
			f, err := Machine{}.Footprint(payload)
			require.NoError(t, err)
			payloads, footprints = append(payloads, payload), append(footprints, f)
		}
		if footprints[0].Interferes(footprints[1]) {
			t.Skip("they interfere")
		}
		before := rapid.SliceOfN(rapid.Custom(drawOp), 0, 6).Draw(t, "before")
		run := func(order ...int) (answers [2][]byte, st []state.Write) {
			b := &kvTest{t: t, state: state.New(newTestStore())}
			for _, op := range before {
				b.do(op)
			}
			for _, i := range order {
				answer, err := b.state.Run(state.NewMachine(Machine{}), footprints[i], payloads[i])
				if err != nil {
					t.Fatalf("%+v: %v", requests[i], err)
				}
				answers[i] = answer
			}
			return answers, b.state.TakeWrites()
		}
		answers, st := run(0, 1)
		otherAnswers, otherState := run(1, 0)
		if !reflect.DeepEqual(answers, otherAnswers) || !reflect.DeepEqual(st, otherState) {
			t.Fatalf("violation of order: %+v\nanswers %q and then %q,\nstate %+v and then %+v",
				requests, answers, otherAnswers, st, otherState)
		}
	})
}
