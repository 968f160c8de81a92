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
		HistoryID: 7, Before: JournalMark{InstanceSet{Epoch: 1}, 1_700_000_000_000},
		After:    JournalMark{InstanceSet{Epoch: 1, Columns: []InstanceColumn{{Replica: 2, Prefix: 3}}}, 1_700_000_000_100},
		Excluded: []string{"cache/"}, Keys: []byte("\x01a\x20\x01b\x21"),
	}}},
	generate: func(t *rapid.T) JournalHead {
		return JournalHead{
			drawHistory(t), JournalMark{drawSet(t), drawUint64(t)}, JournalMark{drawSet(t), drawUint64(t)},
			drawList(t, 3, drawString), drawBytes(t),
		}
	},
	encode: func(dst []byte, v JournalHead) []byte { return AppendJournalHead(dst, &v) }, decode: DecodeJournalHead,
}

var journalEntryCodec = codec[JournalEntry]{
	name: "journal_entry", rejectsUnknownFields: true,
	samples: []sample[JournalEntry]{{"replaces a large value", JournalEntry{
		Replica: 2, Slot: 3, Index: 1, Request: 4, Kind: 1, UnixMillis: 1_700_000_000_050, User: "bob",
		Value: JournalValue{Data: []byte("new")}, HasOld: true, Old: JournalValue{[]byte("head"), true, []byte{1, 2}},
	}}},
	generate: func(t *rapid.T) JournalEntry {
		return JournalEntry{
			drawReplica(t), epaxos.Slot(drawNumber(t, 1, slotMax)), drawIndex(t), drawIndex(t), uint8(drawNumber(t, 0, 255)),
			drawUint64(t), "bob", JournalValue{drawBytes(t), drawFlag(t), drawBytes(t)}, drawFlag(t),
			JournalValue{drawBytes(t), drawFlag(t), drawBytes(t)},
		}
	},
	encode: func(dst []byte, v JournalEntry) []byte { return AppendJournalEntry(dst, &v) }, decode: DecodeJournalEntry,
}

var historyRequestCodec = codec[HistoryRequest]{
	name: "history_request",
	samples: []sample[HistoryRequest]{{"first page", HistoryRequest{
		From: []byte("a"), End: []byte("b"), SinceMillis: 1_700_000_000_000,
		Through: ReadToken{HistoryID: 7, Epoch: 1, Deps: epaxos.Dependencies{1, 0, 3}},
	}}},
	generate: func(t *rapid.T) HistoryRequest {
		return HistoryRequest{drawBytes(t), drawBytes(t), drawBytes(t), drawUint64(t), readTokenCodec.generate(t)}
	},
	encode: func(dst []byte, v HistoryRequest) []byte { return AppendHistoryRequest(dst, &v) }, decode: DecodeHistoryRequest,
}

var historyResultCodec = codec[HistoryResult]{
	name: "history_result",
	samples: []sample[HistoryResult]{
		{"a gap", HistoryResult{Gap: &HistoryGap{1_700_000_000_000, 1_700_000_060_000}, Token: []byte{1}, More: true}},
		{"a delete", HistoryResult{Changes: []HistoryChange{{
			WatchEvent: WatchEvent{
				Kind: WatchDelete, Instance: epaxos.InstanceID{Epoch: 1, Replica: 2, Slot: 3}, Key: []byte("k"), Version: 8,
			},
			Request: 1, UnixMillis: 1_700_000_000_050, User: "bob",
			Old: &HistoryValue{[]byte("v"), 7, ValueDetails{IsLeased: true, ExpiresAt: 1_800_000_000_000}},
		}}, Excluded: []string{"cache/"}, Token: []byte{1}}},
	},
	generate: func(t *rapid.T) HistoryResult {
		r := HistoryResult{Excluded: drawList(t, 3, drawString), Token: drawBytes(t), More: drawFlag(t)}
		details := func() ValueDetails { return ValueDetails{drawFlag(t), drawFlag(t), drawUint64(t)} }
		for _, e := range watchResultCodec.generate(t).Events {
			c := HistoryChange{e, drawIndex(t), drawUint64(t), "bob", details(), nil}
			if drawFlag(t) {
				c.Old = &HistoryValue{drawBytes(t), drawUint64(t), details()}
			}
			r.Changes = append(r.Changes, c)
		}
		if drawFlag(t) {
			r.Gap = &HistoryGap{drawUint64(t), drawUint64(t)}
		}
		return r
	},
	encode: func(dst []byte, v HistoryResult) []byte { return AppendHistoryResult(dst, &v) }, decode: DecodeHistoryResult,
}

func TestJournalHead(t *testing.T)          { journalHeadCodec.test(t) }
func FuzzDecodeJournalHead(f *testing.F)    { journalHeadCodec.fuzz(f) }
func TestJournalEntry(t *testing.T)         { journalEntryCodec.test(t) }
func FuzzDecodeJournalEntry(f *testing.F)   { journalEntryCodec.fuzz(f) }
func TestHistoryRequest(t *testing.T)       { historyRequestCodec.test(t) }
func FuzzDecodeHistoryRequest(f *testing.F) { historyRequestCodec.fuzz(f) }
func TestHistoryResult(t *testing.T)        { historyResultCodec.test(t) }
func FuzzDecodeHistoryResult(f *testing.F)  { historyResultCodec.fuzz(f) }
