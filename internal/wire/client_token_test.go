package wire

import (
	"math"
	"reflect"
	"testing"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

var tokenCodec = codec[ReadToken]{
	name: "token", fixed: true,
	samples: []sample[ReadToken]{
		{"nothing", ReadToken{}},
		{"some", ReadToken{History: 0x694427c1a1b2c3d4, Epoch: 3, Deps: epaxos.Dependencies{0, 300, 70000}}},
	},
	generate: func(t *rapid.T) ReadToken {
		return ReadToken{
			History: drawHistory(t), Epoch: epaxos.Epoch(drawNumber(t, 0, math.MaxUint32)), Deps: drawDependencies(t),
		}
	},
	encode: func(dst []byte, token ReadToken) []byte { return AppendReadToken(dst, &token) }, decode: DecodeReadToken,
}

func TestToken(t *testing.T)       { tokenCodec.test(t) }
func FuzzDecodeToken(f *testing.F) { tokenCodec.fuzz(f) }

var snapshotIDCodec = codec[SnapshotID]{
	name: "snapshot_id", fixed: true,
	samples: []sample[SnapshotID]{{"some", SnapshotID{History: 0x694427c1a1b2c3d4, Instance: id(2, 300)}}},
	generate: func(t *rapid.T) SnapshotID {
		return SnapshotID{History: drawHistory(t), Instance: drawInstance(t)}
	},
	encode: AppendSnapshotID, decode: DecodeSnapshotID,
}

func TestSnapshotID(t *testing.T)       { snapshotIDCodec.test(t) }
func FuzzDecodeSnapshotID(f *testing.F) { snapshotIDCodec.fuzz(f) }

func TestTheLargestTokenFits(t *testing.T) {
	token := ReadToken{History: math.MaxUint64, Epoch: math.MaxUint32, Deps: make(epaxos.Dependencies, epaxos.VotersMax)}
	for i := range token.Deps {
		token.Deps[i] = math.MaxUint64
	}
	if size := len(AppendReadToken(nil, &token)); size > ReadTokenMax {
		t.Errorf("%d bytes, but at most %d are read", size, ReadTokenMax)
	}
}

func TestMergeReadTokens(t *testing.T) {
	token := func(epoch epaxos.Epoch, slots ...epaxos.Slot) ReadToken { return ReadToken{Epoch: epoch, Deps: slots} }
	for _, c := range []struct{ a, b, want ReadToken }{
		{ReadToken{}, token(1, 2, 3), token(1, 2, 3)},
		{token(1, 2, 3), ReadToken{}, token(1, 2, 3)},
		{token(1, 5, 3), token(1, 2, 7), token(1, 5, 7)},
		{token(1, 5, 3), token(2, 1, 1, 1), token(2, 1, 1, 1)},
		{token(2, 1, 1, 1), token(1, 5, 3), token(2, 1, 1, 1)},
		{token(9, 5, 3), ReadToken{History: 1, Epoch: 1}, ReadToken{History: 1, Epoch: 1}},
		{ReadToken{History: 1, Epoch: 1}, token(9, 5, 3), ReadToken{History: 1, Epoch: 1}},
		{token(1, 5, 3), token(1, 9), token(1, 5, 3)}, // an invalid token from a replica is ignored
	} {
		if c.a.Merge(c.b); !reflect.DeepEqual(c.a, c.want) {
			t.Errorf("got %v, want %v", c.a, c.want)
		}
	}
}
