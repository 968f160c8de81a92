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
