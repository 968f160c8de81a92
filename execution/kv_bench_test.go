package execution

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// sorted is a store with sorted keys, which allows it to find the start of a range quickly.
type sorted struct {
	memory
	keys []string
}

func (s *sorted) Scan(from, to []byte, visit func(key, value []byte) error) error {
	at, _ := slices.BinarySearch(s.keys, string(from))
	for _, key := range s.keys[at:] {
		if to != nil && key >= string(to) {
			return nil
		}
		if err := visit([]byte(key), []byte(s.values[key])); err != nil {
			return err
		}
	}
	return nil
}

// BenchmarkRange reads 100 of 100,000 keys, while 1,000 of them are not saved yet.
func BenchmarkRange(b *testing.B) {
	store := &sorted{memory: *newMemory()}
	state := NewState(store)
	for i := range 100_000 {
		key := fmt.Sprintf("key-%06d", i*7919%100_000)
		state.Put(epaxos.SpaceState, key, (&record{found: true, version: 1, value: []byte("value")}).saved())
		if i == 99_000 {
			store.save(state.TakeWrites())
			state.MarkSaved()
			store.keys = slices.Sorted(maps.Keys(store.values))
		}
	}
	op := readRange("key-05", "")
	op.Limit = 100
	payload := wire.AppendOp(nil, &op)
	footprint, err := KV{}.Footprint(payload)
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := state.Run(KV{}, footprint, payload); err != nil {
			b.Fatal(err)
		}
	}
}
