package wire

import (
	"math"
	"testing"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

func drawOrigin(t *rapid.T) Origin {
	return Origin{
		Replica: drawReplica(t), Incarnation: drawNumber(t, 0, math.MaxUint64), Group: drawNumber(t, 0, math.MaxUint64),
		Probation: rapid.Bool().Draw(t, "probation"),
	}
}

var stagingProgressCodec = codec[StagingProgress]{
	name: "note",
	samples: []sample[StagingProgress]{
		{"of a beginning", StagingProgress{
			Origin: Origin{Replica: 3, Incarnation: 1 << 40, Group: 300}, Epoch: 2, EpochStart: true,
			After: []byte("key"), Checksum: 1 << 60,
		}},
		{"whole", StagingProgress{Origin: Origin{Replica: 1, Probation: true}, Epoch: 7, Complete: true}},
	},
	generate: func(t *rapid.T) StagingProgress {
		return StagingProgress{
			Origin: drawOrigin(t), Epoch: epaxos.Epoch(drawNumber(t, 1, math.MaxUint32)),
			EpochStart: rapid.Bool().Draw(t, "boundary"), After: drawBytes(t), Checksum: drawNumber(t, 0, math.MaxUint64),
			Complete: rapid.Bool().Draw(t, "whole"),
		}
	},
	encode: func(dst []byte, n StagingProgress) []byte { return AppendStagingProgress(dst, &n) },
	decode: DecodeStagingProgress,
}

func TestStagingProgress(t *testing.T)       { stagingProgressCodec.test(t) }
func FuzzDecodeStagingProgress(f *testing.F) { stagingProgressCodec.fuzz(f) }
