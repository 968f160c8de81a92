package watch

import (
	"testing"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// For any token, it must be possible to end a poll, without a panic. If there is a response, it must be possible to
// decode it, including its token.
func FuzzToken(f *testing.F) {
	set := wire.InstanceSet{Epoch: 2}
	set.AddRange(1, 1, 3)
	set.Add(2, 7)
	for _, token := range []wire.WatchToken{
		{}, {Delivered: set}, {Delivered: set, Partial: &wire.PartialInstance{Replica: 1, Slot: 4, NextChange: 1}},
		{Delivered: set, Cursor: []byte("k")},
		{
			Delivered: wire.InstanceSet{Epoch: 1}, Partial: &wire.PartialInstance{Replica: 9, Slot: 1 << 60, NextChange: 1<<32 - 1},
			Cursor: []byte{},
		},
		{Delivered: wire.InstanceSet{Epoch: 9}, Cursor: []byte{0xff}},
	} {
		f.Add(wire.AppendWatchToken(nil, &token), uint8(0))
	}
	f.Fuzz(func(t *testing.T, body []byte, gaps uint8) {
		token, err := wire.DecodeWatchToken(body)
		if err != nil {
			return
		}
		w := New(1<<20, 2)
		w.Restart(wire.InstanceSet{Epoch: 1})
		for slot := epaxos.Slot(1); slot < 300; slot++ {
			w.NoteExecuted(1+epaxos.ReplicaID(slot%3), slot*(1+epaxos.Slot(gaps)), putOf("k", 3))
		}
		w.BeginEpoch(2)
		for slot := epaxos.Slot(1); slot < 9; slot++ {
			w.NoteExecuted(1, slot, append(putOf("k", 3), putOf("l", 3)...))
		}
		token.RangeHash = wire.RangeHash([]byte("a"), []byte("z"))
		if err := w.Open(Poll{ID: 1, From: "a", End: "z", Token: &token, BytesMax: 100}); err != nil {
			return // the token belongs to other keys
		}
		responses := serve(t, w)
		result := w.Expire(1)
		if len(responses) == 1 {
			result = responses[0].Result
		}
		if result == nil {
			return // the poll waits for other commands
		}
		decoded, err := wire.DecodeWatchResult(result)
		if err == nil {
			_, err = wire.DecodeWatchToken(decoded.Token)
		}
		if err != nil {
			t.Fatalf("violation of integrity: %v", err)
		}
	})
}
