package wire

import (
	"math"
	"testing"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

var clusterID = [16]byte{0xc0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}

var helloCodec = codec[Hello]{
	name: "hello",
	samples: []sample[Hello]{
		{"first", Hello{Cluster: clusterID, Replica: 1, FormatMin: 1, FormatMax: 1}},
		{"later", Hello{
			Cluster: clusterID, Replica: 300, Incarnation: math.MaxUint64, FormatMin: 1, FormatMax: 2,
			Position: Position{Group: 70000, Seal: math.MaxUint64}, PeerIncarnation: 1 << 40,
			PeerPosition: Position{Group: 200, Seal: 1 << 63},
			Members:      &Members{Epoch: 3, Format: 1, NextReplica: 3, Voters: []Member{{Replica: 2, Addr: "b:1"}}},
			History:      0x694427c1a1b2c3d4,
		}},
	},
	generate: func(t *rapid.T) Hello {
		minimum := uint32(drawNumber(t, 1, math.MaxUint32))
		var members *Members
		if rapid.Bool().Draw(t, "has a state") {
			m := drawMembers(t)
			members = &m
		}
		return Hello{
			Cluster: drawCluster(t), History: drawHistory(t), Replica: epaxos.ReplicaID(drawNumber(t, 1, math.MaxUint32)),
			Incarnation: drawNumber(t, 0, math.MaxUint64),
			FormatMin:   minimum, FormatMax: uint32(drawNumber(t, uint64(minimum), math.MaxUint32)),
			Position: drawPosition(t), PeerIncarnation: drawNumber(t, 0, math.MaxUint64), PeerPosition: drawPosition(t),
			Members: members,
		}
	},
	encode: AppendHello, decode: DecodeHello,
}

func drawPosition(t *rapid.T) Position {
	return Position{Group: drawNumber(t, 0, math.MaxUint64), Seal: drawNumber(t, 0, math.MaxUint64)}
}

func drawCluster(t *rapid.T) [16]byte {
	return [16]byte(rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "cluster"))
}

func TestHello(t *testing.T)       { helloCodec.test(t) }
func FuzzDecodeHello(f *testing.F) { helloCodec.fuzz(f) }
