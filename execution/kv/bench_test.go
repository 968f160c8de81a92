package kv

import (
	"fmt"
	"testing"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// BenchmarkRange reads 100 of 100,000 keys, while 1,000 of them are not saved yet.
func BenchmarkRange(b *testing.B) {
	store := newTestStore()
	st := state.New(store)
	for i := range 100_000 {
		key := fmt.Sprintf("key-%06d", i*7919%100_000)
		st.Put(epaxos.SpaceState, key, (&keyState{found: true, version: 1, value: []byte("value")}).encode())
		if i == 99_000 {
			store.save(st.TakeWrites())
			st.MarkSaved()
		}
	}
	op := readRange("key-05", "")
	op.Limit = 100
	payload := wire.AppendOp(nil, &op)
	footprint, err := Machine{}.Footprint(payload)
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := st.Run(state.NewMachine(Machine{}), footprint, payload); err != nil {
			b.Fatal(err)
		}
	}
}
