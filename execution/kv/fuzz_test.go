package kv_test

import (
	"slices"
	"testing"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
	"github.com/epaxos/epaxos/verification/hostile"
)

// FuzzKV checks arbitrary requests. Footprint must return an error, or Apply must return a valid result without
// accessing keys outside the footprint. If the states are equal, the results must be equal as well.
func FuzzKV(f *testing.F) {
	key, value := []byte("k"), []byte("7")
	job, attempt := []byte("q/waiting/00010101T000000.000Z/0000/7"), []byte("q/waiting/20300131T090030.000Z/0001/7")
	for _, op := range []wire.Op{
		{Kind: wire.OpTxn, Then: []wire.Op{
			{Kind: wire.OpEnqueue, Key: job, Value: value},
			{Kind: wire.OpListJobs, Key: []byte("q/waiting/"), End: []byte("q/waiting0"), Job: &wire.JobStep{}},
			{Kind: wire.OpTakeJob, Key: job, Value: value, Job: &wire.JobStep{Version: 1, DueMillis: 1, To: attempt}},
			{Kind: wire.OpExtendJob, Key: attempt, Job: &wire.JobStep{Version: 1, DueMillis: wire.JobMillisMax}},
			{Kind: wire.OpCheckJob, Key: attempt, Job: &wire.JobStep{Version: 1}},
			{Kind: wire.OpMoveJob, Key: attempt, Job: &wire.JobStep{Version: 1, To: job, Reason: value}},
			{Kind: wire.OpGetJob, Key: job},
		}},
		{Kind: wire.OpGet, Key: key},
		{Kind: wire.OpPut, Key: key, Value: value},
		{Kind: wire.OpDelete, Key: key},
		{Kind: wire.OpIncrement, Key: key, Delta: -1 << 63},
		{Kind: wire.OpCompareAndSet, Key: key, Value: value, Compares: []wire.Compare{{
			Key: key, Target: wire.CompareValue, Relation: wire.Less, Value: value,
		}}},
		{Kind: wire.OpAppend, Key: key, Value: value},
		{Kind: wire.OpAdd, Key: key, Delta: 1<<63 - 1},
		{Kind: wire.OpSwap, Key: key, Value: value},
		{Kind: wire.OpTake, Key: key},
		{Kind: wire.OpRange, End: []byte("z"), Limit: 1},
		{Kind: wire.OpRange, Key: key, Options: wire.RangeKeys},
		{Kind: wire.OpRange, Options: wire.RangeKeys, Folders: wire.Folders{Separator: "/", Offset: 1}},
		{Kind: wire.OpDeleteRange, Key: []byte("a"), End: []byte("z")},
		{
			Kind: wire.OpTxn,
			Compares: []wire.Compare{
				{Key: key, End: []byte("z"), Target: wire.CompareCount, Relation: wire.Equal, Version: 1},
			},
			Then: []wire.Op{{Kind: wire.OpAdd, Key: key, Delta: 1}, {Kind: wire.OpDeleteRange, Key: key}},
			Else: []wire.Op{{Kind: wire.OpRange}, {Kind: wire.OpAdd, Key: []byte("m"), Delta: 1}},
		},
		{
			Kind: wire.OpTxn,
			Compares: []wire.Compare{
				{Key: key, Target: wire.CompareVersion, Relation: wire.Greater, Version: 1},
				{Key: []byte("l"), Target: wire.CompareValue, Relation: wire.NotEqual},
			},
			Then: []wire.Op{{Kind: wire.OpIncrement, Key: key, Delta: 1}, {Kind: wire.OpGet, Key: []byte{}}},
			Else: []wire.Op{{Kind: wire.OpDelete, Key: []byte("l")}, {Kind: wire.OpPut, Key: key}},
		},
	} {
		f.Add(wire.AppendOp(nil, &op), value)
		f.Add(wire.AppendOp(nil, &op), []byte("not a number"))
	}
	f.Fuzz(func(t *testing.T, payload, old []byte) {
		hostile.CheckAllocations(t, hostile.AllocFactor, len(payload), func() { _, _ = kv.Machine{}.Footprint(payload) })
		footprint, err := kv.Machine{}.Footprint(payload)
		if err != nil {
			return
		}
		old = old[:min(len(old), wire.ValueBytesMax)]
		put := wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: key, Value: old})
		command := &epaxos.Command{
			Requests:  []epaxos.Request{{Payload: put}, {Payload: payload}, {Payload: payload}},
			Footprint: append(slices.Clone(footprint), epaxos.Access{Mode: epaxos.Write, Key: string(key)}),
		}
		var before [][]byte
		for range 2 {
			st := state.New(memstore.New(memstore.Options{}))
			var results [][]byte
			for _, request := range command.Requests {
				result, err := st.Run(state.NewMachine(kv.Machine{}), command.Footprint, request.Payload)
				if err != nil {
					t.Fatalf("violation of progress: what was admitted stops the replica: %v", err)
				}
				results = append(results, result)
				if _, err := wire.DecodeResult(result); err != nil {
					t.Fatalf("violation of integrity: a result that does not decode: %v", err)
				}
			}
			if before != nil && !slices.EqualFunc(results, before, slices.Equal) {
				t.Fatalf("violation of order: %x, and then %x", before, results)
			}
			before = results
		}
	})
}
