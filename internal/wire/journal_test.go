package wire

import (
	"math"
	"testing"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

func drawFlag(t *rapid.T) bool    { return rapid.Bool().Draw(t, "flag") }
func drawIndex(t *rapid.T) uint32 { return uint32(drawNumber(t, 0, math.MaxUint32)) }

var journalHeadCodec = codec[JournalHead]{
	name: "journal_head", rejectsUnknownFields: true,
	samples: []sample[JournalHead]{{"two keys", JournalHead{
		LineageID: 7, Before: JournalMark{InstanceSet{Epoch: 1}, 1_700_000_000_000},
		After:    JournalMark{InstanceSet{Epoch: 1, Columns: []InstanceColumn{{Replica: 2, Prefix: 3}}}, 1_700_000_000_100},
		Excluded: []string{"cache/"}, RecordIndex: []byte("\x01a\x20\x01b\x21"),
	}}},
	generate: func(t *rapid.T) JournalHead {
		return JournalHead{
			drawLineage(t), JournalMark{drawSet(t), drawUint64(t)}, JournalMark{drawSet(t), drawUint64(t)},
			drawList(t, 3, drawString), drawBytes(t),
		}
	},
	encode: func(dst []byte, v JournalHead) []byte { return AppendJournalHead(dst, &v) }, decode: DecodeJournalHead,
}

func drawChangeID(t *rapid.T) ChangeID {
	if drawFlag(t) {
		return ChangeID{}
	}
	return ChangeID{drawInstance(t), drawIndex(t)}
}

func drawPart(t *rapid.T) Part { return Part{drawIndex(t), drawIndex(t), drawFlag(t), drawChangeID(t)} }

func drawSource(t *rapid.T) Source {
	cause := Cause(drawNumber(t, uint64(CauseRequest), uint64(CauseLease)))
	s := Source{drawIndex(t), drawUint64(t), drawFlag(t), "bob", cause, "txn", drawUint64(t), drawUint64(t), "", drawFlag(t)}
	if s.IsBuildKnown && drawFlag(t) {
		s.Build = "0123456789ab"
	}
	return s
}

var (
	sampleSource   = Source{RequestIndex: 4, UnixMicros: 1_700_000_000_050_001, User: "bob", Command: "put", Sender: 0xabcd, Number: 7}
	sampleChangeID = ChangeID{epaxos.InstanceID{Epoch: 1, Replica: 3, Slot: 9}, 2}
)

var journalRequestCodec = codec[JournalRequest]{
	name: "journal_request", rejectsUnknownFields: true,
	samples: []sample[JournalRequest]{{"a put", JournalRequest{Replica: 2, Slot: 3, Source: sampleSource}}},
	generate: func(t *rapid.T) JournalRequest {
		return JournalRequest{drawReplica(t), epaxos.Slot(drawNumber(t, 1, slotMax)), drawSource(t)}
	},
	encode: func(dst []byte, v JournalRequest) []byte { return AppendJournalRequest(dst, &v) }, decode: DecodeJournalRequest,
	omitsLastField: func(v JournalRequest) bool { return !v.IsBuildKnown },
}

var journalEntryCodec = codec[JournalEntry]{
	name: "journal_entry", rejectsUnknownFields: true,
	samples: []sample[JournalEntry]{{"an undo replaces a large value", JournalEntry{
		Index: 1, Kind: 1, Value: JournalValue{Data: []byte("new")}, HasOld: true,
		Old: JournalValue{[]byte("head"), true, []byte{1, 2}}, Part: Part{Size: 2, Offset: 1, Undoes: sampleChangeID},
	}}},
	generate: func(t *rapid.T) JournalEntry {
		return JournalEntry{
			drawIndex(t), uint8(drawNumber(t, 0, 255)), JournalValue{drawBytes(t), drawFlag(t), drawBytes(t)}, drawFlag(t),
			JournalValue{drawBytes(t), drawFlag(t), drawBytes(t)}, drawBytes(t), drawPart(t),
		}
	},
	encode: func(dst []byte, v JournalEntry) []byte { return AppendJournalEntry(dst, &v) }, decode: DecodeJournalEntry,
}

var historyRequestCodec = codec[HistoryRequest]{
	name: "history_request",
	samples: []sample[HistoryRequest]{{"first page", HistoryRequest{
		From: []byte("a"), End: []byte("b"), SinceMillis: 1_700_000_000_000,
		Through: ReadToken{LineageID: 7, Epoch: 1, Deps: epaxos.Dependencies{1, 0, 3}},
	}}},
	generate: func(t *rapid.T) HistoryRequest {
		return HistoryRequest{drawBytes(t), drawBytes(t), drawBytes(t), drawUint64(t), readTokenCodec.generate(t), drawFlag(t)}
	},
	encode: func(dst []byte, v HistoryRequest) []byte { return AppendHistoryRequest(dst, &v) }, decode: DecodeHistoryRequest,
	omitsLastField: func(v HistoryRequest) bool { return !v.AllReadable },
}

var historyResultCodec = codec[HistoryResult]{
	name: "history_result",
	samples: []sample[HistoryResult]{
		{"a gap", HistoryResult{Gap: &HistoryGap{1_700_000_000_000, 1_700_000_060_000, false}, Token: []byte{1}, More: true}},
		{"a delete", HistoryResult{Changes: []HistoryChange{{
			WatchEvent: WatchEvent{
				Kind: WatchDelete, Instance: epaxos.InstanceID{Epoch: 1, Replica: 2, Slot: 3}, Key: []byte("k"), Version: 8,
			},
			Source: sampleSource, Part: Part{Size: 1, IsFinal: true},
			Old: &HistoryValue{[]byte("v"), 7, ValueDetails{IsLeased: true, ExpiresAt: 1_800_000_000_000}, false},
		}}, Excluded: []string{"cache/"}, Token: []byte{1}}},
	},
	generate: func(t *rapid.T) HistoryResult {
		r := HistoryResult{Excluded: drawList(t, 3, drawString), Token: drawBytes(t), More: drawFlag(t)}
		details := func() ValueDetails { return ValueDetails{drawFlag(t), drawFlag(t), drawUint64(t)} }
		for _, e := range watchResultCodec.generate(t).Events {
			value := func() *HistoryValue { return &HistoryValue{drawBytes(t), drawUint64(t), details(), drawFlag(t)} }
			c := HistoryChange{WatchEvent: e, Source: drawSource(t), Part: drawPart(t), IsReadOnly: drawFlag(t), Details: details()}
			switch drawNumber(t, 0, 2) {
			case 0:
				c.Old = value()
			case 1:
				c.BeforeAdd, c.AfterAdd = value(), value()
			}
			r.Changes = append(r.Changes, c)
		}
		if drawFlag(t) {
			r.Gap = &HistoryGap{drawUint64(t), drawUint64(t), drawFlag(t)}
		}
		return r
	},
	encode: func(dst []byte, v HistoryResult) []byte { return AppendHistoryResult(dst, &v) }, decode: DecodeHistoryResult,
}

func TestJournalHead(t *testing.T)          { journalHeadCodec.test(t) }
func FuzzDecodeJournalHead(f *testing.F)    { journalHeadCodec.fuzz(f) }
func TestJournalRequest(t *testing.T)       { journalRequestCodec.test(t) }
func FuzzDecodeJournalRequest(f *testing.F) { journalRequestCodec.fuzz(f) }
func TestJournalEntry(t *testing.T)         { journalEntryCodec.test(t) }
func FuzzDecodeJournalEntry(f *testing.F)   { journalEntryCodec.fuzz(f) }
func TestHistoryRequest(t *testing.T)       { historyRequestCodec.test(t) }
func FuzzDecodeHistoryRequest(f *testing.F) { historyRequestCodec.fuzz(f) }
func TestHistoryResult(t *testing.T)        { historyResultCodec.test(t) }
func FuzzDecodeHistoryResult(f *testing.F)  { historyResultCodec.fuzz(f) }
