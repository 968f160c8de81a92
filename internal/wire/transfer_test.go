package wire

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

var endedCodec = messageCodec("ended",
	func(t *rapid.T) epaxos.Message {
		return epaxos.Ended{
			Epoch:       epaxos.Epoch(drawNumber(t, 1, math.MaxUint32)),
			ServesFetch: rapid.Bool().Draw(t, "decided"),
		}
	},
	messageSample{"usual", epaxos.Ended{Epoch: 7, ServesFetch: true}},
)

var stateRequestCodec = messageCodec("state_request",
	func(t *rapid.T) epaxos.Message {
		return epaxos.StateRequest{
			Epoch: epaxos.Epoch(drawNumber(t, 0, math.MaxUint32)), SinceGroup: drawNumber(t, 0, math.MaxUint64),
			AtGroup: drawNumber(t, 0, math.MaxUint64), AfterKey: drawBytes(t),
			AnyBase: rapid.Bool().Draw(t, "any base"), Repeat: rapid.Bool().Draw(t, "repeat"),
			WrongCopy: rapid.Bool().Draw(t, "wrong copy"),
		}
	},
	messageSample{"the first", epaxos.StateRequest{}},
	messageSample{"another", epaxos.StateRequest{Epoch: 3, SinceGroup: 70, AtGroup: 300, AfterKey: []byte("key"), Repeat: true}},
	messageSample{"a wrong copy", epaxos.StateRequest{Epoch: 3, AtGroup: 300, AfterKey: []byte("key"), WrongCopy: true}},
)

var stateChunkCodec = messageCodec("state_chunk",
	func(t *rapid.T) epaxos.Message {
		return epaxos.StateChunk{
			SinceGroup: drawNumber(t, 0, math.MaxUint64), AtGroup: drawNumber(t, 0, math.MaxUint64),
			Epoch:      epaxos.Epoch(drawNumber(t, 0, math.MaxUint32)),
			EpochStart: rapid.Bool().Draw(t, "boundary"), AfterKey: drawBytes(t),
			Writes: drawList(t, 5, func(t *rapid.T) epaxos.StateWrite {
				return epaxos.StateWrite{Key: drawBytes(t), Value: drawBytes(t), Delete: rapid.Bool().Draw(t, "delete")}
			}),
			Checksum: drawNumber(t, 0, math.MaxUint64), Last: rapid.Bool().Draw(t, "last"),
			Unavailable: rapid.Bool().Draw(t, "gone"), TotalBytes: drawNumber(t, 0, math.MaxUint64),
			Executed: drawExecutedSlots(t), NewestRequestMillis: drawNumber(t, 0, math.MaxUint64),
		}
	},
	messageSample{"gone", epaxos.StateChunk{Unavailable: true}},
	messageSample{"the last", epaxos.StateChunk{
		SinceGroup: 70, AtGroup: 300, Epoch: 3, EpochStart: true, AfterKey: []byte("key"),
		Writes:   []epaxos.StateWrite{{Key: []byte("lot"), Value: []byte("x")}, {Key: []byte("mud"), Delete: true}},
		Checksum: 1 << 60, Last: true, TotalBytes: 5000, Executed: sampleExecutedSlots,
	}},
)

func TestEnded(t *testing.T)              { endedCodec.test(t) }
func TestStateRequest(t *testing.T)       { stateRequestCodec.test(t) }
func TestStateChunk(t *testing.T)         { stateChunkCodec.test(t) }
func FuzzDecodeEnded(f *testing.F)        { endedCodec.fuzz(f) }
func FuzzDecodeStateRequest(f *testing.F) { stateRequestCodec.fuzz(f) }
func FuzzDecodeStateChunk(f *testing.F)   { stateChunkCodec.fuzz(f) }

var checksumCodec = messageCodec("checksum",
	func(t *rapid.T) epaxos.Message {
		return epaxos.Checksum{Snapshot: drawInstance(t), Sum: drawNumber(t, 0, math.MaxUint64)}
	},
	messageSample{"usual", epaxos.Checksum{Snapshot: epaxos.InstanceID{Epoch: 1, Replica: 2, Slot: 3}, Sum: 1 << 63}},
)

func TestChecksum(t *testing.T)       { checksumCodec.test(t) }
func FuzzDecodeChecksum(f *testing.F) { checksumCodec.fuzz(f) }

func drawOrigin(t *rapid.T) Origin {
	return Origin{
		Replica: drawReplica(t), Incarnation: drawNumber(t, 0, math.MaxUint64), Group: drawNumber(t, 0, math.MaxUint64),
		OnProbation: rapid.Bool().Draw(t, "probation"), Executed: drawExecutedSlots(t),
	}
}

var sampleExecutedSlots = epaxos.ExecutedSlots{Prefix: epaxos.Dependencies{4, 0, 9}, Highest: epaxos.Dependencies{6, 0, 9}}

func drawExecutedSlots(t *rapid.T) epaxos.ExecutedSlots {
	return epaxos.ExecutedSlots{Prefix: drawDependencies(t), Highest: drawDependencies(t)}
}

// Replicas of format level 4 neither send nor store the executed slots of a state, and do not report wrong copies.
func TestTransfersOfLevel4AreDecoded(t *testing.T) {
	chunk, err := stateChunkCodec.decode([]byte("\x9b\x13\x00\x07\x03\xc2\xc0\x90\x05\xc3\xc2\x00"))
	require.NoError(t, err)
	require.Equal(t, epaxos.StateChunk{AtGroup: 7, Epoch: 3, Checksum: 5, Last: true}, chunk)

	request, err := stateRequestCodec.decode([]byte("\x97\x12\x03\x00\x00\xc0\xc2\xc3"))
	require.NoError(t, err)
	require.Equal(t, epaxos.StateRequest{Epoch: 3, Repeat: true}, request)

	group, err := DecodeGroup([]byte("\x98\x90\x90\x90\xc0\xc0\x00\x94\x01\x05\x10\xc2\x90"))
	require.NoError(t, err)
	require.Equal(t, &Origin{Replica: 1, Incarnation: 5, Group: 16}, group.Origin)
}

var stagingProgressCodec = codec[StagingProgress]{
	name: "note",
	samples: []sample[StagingProgress]{
		{"of a beginning", StagingProgress{
			Origin: Origin{Replica: 3, Incarnation: 1 << 40, Group: 300}, Epoch: 2, EpochStart: true,
			LastKey: []byte("key"), Checksum: 1 << 60,
		}},
		{"whole", StagingProgress{Origin: Origin{Replica: 1, OnProbation: true}, Epoch: 7, Complete: true}},
		{"of changes", StagingProgress{Origin: Origin{Replica: 1, Group: 9}, Epoch: 7, SinceGroup: 5, Bytes: 80, TotalBytes: 90}},
	},
	generate: func(t *rapid.T) StagingProgress {
		return StagingProgress{
			Origin: drawOrigin(t), Epoch: epaxos.Epoch(drawNumber(t, 1, math.MaxUint32)),
			EpochStart: rapid.Bool().Draw(t, "boundary"), LastKey: drawBytes(t), Checksum: drawNumber(t, 0, math.MaxUint64),
			Complete: rapid.Bool().Draw(t, "whole"), SinceGroup: drawNumber(t, 0, math.MaxUint64),
			Bytes: drawNumber(t, 0, math.MaxUint64), TotalBytes: drawNumber(t, 0, math.MaxUint64),
		}
	},
	encode: func(dst []byte, n StagingProgress) []byte { return AppendStagingProgress(dst, &n) },
	decode: DecodeStagingProgress,
}

func TestStagingProgress(t *testing.T)       { stagingProgressCodec.test(t) }
func FuzzDecodeStagingProgress(f *testing.F) { stagingProgressCodec.fuzz(f) }

var snapshotExtensionCodec = codec[SnapshotExtension]{
	name: "extension", rejectsUnknownFields: true,
	samples: []sample[SnapshotExtension]{
		{"keep", SnapshotExtension{Snapshot: SnapshotID{LineageID: 7, Instance: instanceID(2, 300)}, TTLMillis: SnapshotTTLMillisMax}},
		{"drop", SnapshotExtension{Snapshot: SnapshotID{LineageID: 7, Instance: instanceID(2, 300)}}},
	},
	generate: func(t *rapid.T) SnapshotExtension {
		return SnapshotExtension{
			Snapshot: SnapshotID{LineageID: drawLineage(t), Instance: drawInstance(t)}, TTLMillis: drawNumber(t, 0, SnapshotTTLMillisMax),
		}
	},
	encode: AppendSnapshotExtension, decode: DecodeSnapshotExtension,
}

var snapshotPartCodec = codec[SnapshotPart]{
	name: "snapshot_part", rejectsUnknownFields: true,
	omitsLastField: func(p SnapshotPart) bool { return len(p.OmittedThrough) == 0 },
	samples: []sample[SnapshotPart]{
		{"first", SnapshotPart{
			Header:  &SnapshotHeader{Cluster: [16]byte{1, 2}, Members: sampleMembers},
			Entries: []SnapshotEntry{{Key: []byte("\x00a"), Value: []byte("b")}, {Key: []byte("\x00c")}},
		}},
		{"last", SnapshotPart{Last: true}},
		{"omitted", SnapshotPart{OmittedThrough: []byte("\x04a")}},
		{"stale", SnapshotPart{
			Header: &SnapshotHeader{Cluster: [16]byte{1, 2}, Members: sampleMembers, IsStale: true, StateUnixMillis: 1 << 40},
		}},
	},
	generate: func(t *rapid.T) SnapshotPart {
		p := SnapshotPart{Last: rapid.Bool().Draw(t, "last")}
		if position := drawBytes(t); len(position) > 0 {
			p.OmittedThrough = position
		}
		if rapid.Bool().Draw(t, "head") {
			p.Header = &SnapshotHeader{
				Cluster: [16]byte(rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "cluster")),
				Members: drawMembers(t),
			}
			p.Header.IsStale = rapid.Bool().Draw(t, "stale")
			if p.Header.IsStale {
				p.Header.StateUnixMillis = rapid.Uint64().Draw(t, "state time")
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

func TestSnapshotExtension(t *testing.T)  { snapshotExtensionCodec.test(t) }
func FuzzDecodeExtension(f *testing.F)    { snapshotExtensionCodec.fuzz(f) }
func TestSnapshotPart(t *testing.T)       { snapshotPartCodec.test(t) }
func FuzzDecodeSnapshotPart(f *testing.F) { snapshotPartCodec.fuzz(f) }
