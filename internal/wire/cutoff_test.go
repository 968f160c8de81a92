package wire

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

var purgesCodec = codec[Purges]{
	name: "purges", rejectsUnknownFields: true,
	samples: []sample[Purges]{{"one key", Purges{7, []PurgeRecord{{sampleChangeID.Instance, NewPurgedKeys(7, "k", true)}}}}},
	generate: func(t *rapid.T) Purges {
		return Purges{drawLineage(t), drawList(t, 3, func(t *rapid.T) PurgeRecord {
			return PurgeRecord{drawInstance(t), NewPurgedKeys(7, drawString(t), drawFlag(t))}
		})}
	},
	encode: func(dst []byte, v Purges) []byte { return AppendPurges(dst, &v) }, decode: DecodePurges,
}

var cutoffCodec = codec[Cutoff]{
	name: "cutoff", rejectsUnknownFields: true,
	samples: []sample[Cutoff]{{"of jobs", Cutoff{
		Hash: PurgedName{Name: "42/", IsPrefix: true, Queue: "mail"}.Hash(7), Hint: 70000, Length: 3, IsPrefix: true,
		IsOfJobs: true, Instance: sampleChangeID.Instance, Sequence: 9, UnixMillis: 1 << 40,
	}}},
	generate: func(t *rapid.T) Cutoff {
		return Cutoff{
			Hash: PurgedName{Name: drawString(t)}.Hash(7), Hint: rapid.Uint32().Draw(t, "hint"),
			Length: uint32(drawNumber(t, 0, KeyBytesMax)), IsPrefix: drawFlag(t), IsOfJobs: drawFlag(t),
			Instance: drawInstance(t), Sequence: rapid.Uint64().Draw(t, "sequence"), UnixMillis: rapid.Uint64().Draw(t, "time"),
		}
	},
	encode: func(dst []byte, v Cutoff) []byte { return AppendCutoff(dst, &v) }, decode: DecodeCutoff,
}

var datedRightsCodec = codec[DatedRights]{
	name: "dated_rights", rejectsUnknownFields: true,
	samples: []sample[DatedRights]{
		{"an old and a new one", DatedRights{7, []DatedRight{{"a/", epaxos.InstanceID{}}, {"b/", sampleChangeID.Instance}}}},
	},
	generate: func(t *rapid.T) DatedRights {
		return DatedRights{drawLineage(t), drawList(t, 3, func(t *rapid.T) DatedRight {
			return DatedRight{drawString(t), drawChangeID(t).Instance}
		})}
	},
	encode: func(dst []byte, v DatedRights) []byte { return AppendDatedRights(dst, &v) }, decode: DecodeDatedRights,
}

func TestPurges(t *testing.T)            { purgesCodec.test(t) }
func FuzzDecodePurges(f *testing.F)      { purgesCodec.fuzz(f) }
func TestDatedRights(t *testing.T)       { datedRightsCodec.test(t) }
func FuzzDecodeDatedRights(f *testing.F) { datedRightsCodec.fuzz(f) }
func TestCutoff(t *testing.T)            { cutoffCodec.test(t) }
func FuzzDecodeCutoff(f *testing.F)      { cutoffCodec.fuzz(f) }
