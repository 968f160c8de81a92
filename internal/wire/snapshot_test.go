package wire

import (
	"testing"

	"pgregory.net/rapid"
)

var extensionCodec = codec[SnapshotExtension]{
	name: "extension", fixed: true,
	samples: []sample[SnapshotExtension]{
		{"keep", SnapshotExtension{Snapshot: SnapshotID{History: 7, Instance: id(2, 300)}, TTL: SnapshotTTLMax}},
		{"drop", SnapshotExtension{Snapshot: SnapshotID{History: 7, Instance: id(2, 300)}}},
	},
	generate: func(t *rapid.T) SnapshotExtension {
		return SnapshotExtension{
			Snapshot: SnapshotID{History: drawHistory(t), Instance: drawInstance(t)}, TTL: drawNumber(t, 0, SnapshotTTLMax),
		}
	},
	encode: AppendSnapshotExtension, decode: DecodeSnapshotExtension,
}

var snapshotPartCodec = codec[SnapshotPart]{
	name: "snapshot_part", fixed: true,
	samples: []sample[SnapshotPart]{
		{"first", SnapshotPart{
			Header:  &SnapshotHeader{Cluster: [16]byte{1, 2}, Members: sampleMembers},
			Entries: []SnapshotEntry{{Key: []byte("\x00a"), Value: []byte("b")}, {Key: []byte("\x00c")}},
		}},
		{"last", SnapshotPart{Last: true}},
	},
	generate: func(t *rapid.T) SnapshotPart {
		p := SnapshotPart{Last: rapid.Bool().Draw(t, "last")}
		if rapid.Bool().Draw(t, "head") {
			p.Header = &SnapshotHeader{
				Cluster: [16]byte(rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "cluster")),
				Members: drawMembers(t),
			}
		}
		p.Entries = drawList(t, 4, func(t *rapid.T) SnapshotEntry {
			return SnapshotEntry{Key: drawBytes(t), Value: drawBytes(t)}
		})
		return p
	},
	encode: func(dst []byte, p SnapshotPart) []byte { return AppendSnapshotPart(dst, &p) },
	decode: DecodeSnapshotPart,
}

func TestExtension(t *testing.T)          { extensionCodec.test(t) }
func FuzzDecodeExtension(f *testing.F)    { extensionCodec.fuzz(f) }
func TestSnapshotPart(t *testing.T)       { snapshotPartCodec.test(t) }
func FuzzDecodeSnapshotPart(f *testing.F) { snapshotPartCodec.fuzz(f) }
