package wire

import (
	"math"

	"github.com/epaxos/epaxos/epaxos"
)

// The blocks in the files of a journal (rule H8 of docs/internals/protocol), and the requests that read them.

// JournalMark is a moment in the execution of one replica.
type JournalMark struct {
	Executed   InstanceSet
	UnixMillis uint64 // no change of these instances has a later time
}

// JournalHead describes a block. The block has all changes of the instances that are in After, but not in Before.
type JournalHead struct {
	HistoryID     epaxos.HistoryID
	Before, After JournalMark
	Excluded      []string // prefixes of keys that have changed, but have no entries
	// Keys has for each entry the length of its key, the key, and the length of the entry. The lengths are varints.
	Keys []byte
}

// JournalEntry is a change in a block, without its key. Its epoch is that of JournalHead.Before.
type JournalEntry struct {
	Replica    epaxos.ReplicaID
	Slot       epaxos.Slot
	Index      uint32 // among the changes of the instance
	Request    uint32 // among its requests
	Kind       uint8  // an execution.ChangeKind
	UnixMillis uint64
	User       string
	Value      JournalValue
	HasOld     bool
	Old        JournalValue
}

// JournalValue is a value as the state machine saves it.
type JournalValue struct {
	Data      []byte
	IsHead    bool   // whether Data is only the beginning
	Reference []byte // where the store has all of it; may be empty
}

// HistoryRequest requests the next changes of the keys in [From, End), with their details (rule H13).
type HistoryRequest struct {
	From, End   []byte
	Token       []byte    // an encoded WatchToken; empty for the first page
	SinceMillis uint64    // the first page begins at or before this time
	Through     ReadToken // the last page includes these instances
}

// HistoryResult is the response to a HistoryRequest. It has changes or a gap, but not both.
type HistoryResult struct {
	Changes  []HistoryChange
	Excluded []string // see JournalHead
	Gap      *HistoryGap
	Token    []byte // continues after the changes, or after the gap
	More     bool
}

// HistoryGap is a time of which a replica does not have all changes. FromMillis is 0 if it has no earlier ones.
type HistoryGap struct{ FromMillis, ToMillis uint64 }

// HistoryChange is an event with its details.
type HistoryChange struct {
	WatchEvent
	Request    uint32 // among the requests of the instance
	UnixMillis uint64
	User       string
	Details    ValueDetails  // of WatchEvent.Value
	Old        *HistoryValue // nil if the key did not exist, and for WatchAdd
}

// HistoryValue is the value of a key before a change.
type HistoryValue struct {
	Value   []byte
	Version uint64
	Details ValueDetails
}

// ValueDetails is what history tells about a value, besides its bytes.
type ValueDetails struct {
	IsGone    bool // whether the bytes are no longer kept
	IsLeased  bool
	ExpiresAt uint64 // see Result.ExpiresAt
}

// AppendJournalHead appends the head of a block.
func AppendJournalHead(dst []byte, v *JournalHead) []byte { return write(dst, v, (*coder).journalHead) }

// DecodeJournalHead decodes the output of AppendJournalHead.
func DecodeJournalHead(body []byte) (JournalHead, error) {
	return read("JournalHead", body, (*coder).journalHead)
}

func (c *coder) journalHead(h *JournalHead) {
	defer c.end(c.begin("head"))
	c.uint("history", &h.HistoryID)
	c.journalMark(&h.Before)
	c.journalMark(&h.After)
	c.prefixes(&h.Excluded)
	c.bytes("keys", &h.Keys, math.MaxInt32)
}

func (c *coder) journalMark(m *JournalMark) {
	c.uint("epoch", &m.Executed.Epoch)
	c.instanceColumns(&m.Executed.Columns)
	c.uint("time", &m.UnixMillis)
}

func (c *coder) prefixes(all *[]string) {
	c.list("prefixes", all, HistoryChangesMax, func(c *coder, prefix *string) { c.blob("prefix", prefix, KeyMax) })
}

// AppendJournalEntry appends an entry of a block.
func AppendJournalEntry(dst []byte, v *JournalEntry) []byte {
	c := newWriter(dst)
	c.journalEntry(v)
	return c.written()
}

// DecodeJournalEntry decodes the output of AppendJournalEntry.
func DecodeJournalEntry(body []byte) (JournalEntry, error) {
	return read("JournalEntry", body, (*coder).journalEntry)
}

func (c *coder) journalEntry(e *JournalEntry) {
	defer c.end(c.begin("entry"))
	c.replica(&e.Replica)
	c.between("slot", &e.Slot, 1, slotMax)
	c.uint("index", &e.Index)
	c.uint("request", &e.Request)
	c.uint("kind", &e.Kind)
	c.uint("time", &e.UnixMillis)
	c.text("user", &e.User, NameMax)
	c.journalValue(&e.Value)
	c.bool("has old", &e.HasOld)
	c.journalValue(&e.Old)
}

func (c *coder) journalValue(v *JournalValue) {
	c.bytes("value", &v.Data, math.MaxInt32)
	c.bool("is head", &v.IsHead)
	c.bytes("reference", &v.Reference, KeyMax)
}

// AppendHistoryRequest appends a request for history.
func AppendHistoryRequest(dst []byte, v *HistoryRequest) []byte {
	return write(dst, v, (*coder).historyRequest)
}

// DecodeHistoryRequest decodes the output of AppendHistoryRequest. It does not decode the token.
func DecodeHistoryRequest(body []byte) (HistoryRequest, error) {
	return read("HistoryRequest", body, (*coder).historyRequest)
}

func (c *coder) historyRequest(r *HistoryRequest) {
	defer c.endAndSkipFew(c.begin("request"))
	c.bytes("from", &r.From, KeyMax)
	c.bytes("end", &r.End, KeyMax+1)
	c.bytes("token", &r.Token, WatchTokenMax)
	c.uint("since", &r.SinceMillis)
	c.readToken(&r.Through)
}

// AppendHistoryResult appends a page of history.
func AppendHistoryResult(dst []byte, v *HistoryResult) []byte {
	return write(dst, v, (*coder).historyResult)
}

// DecodeHistoryResult decodes the output of AppendHistoryResult.
func DecodeHistoryResult(body []byte) (HistoryResult, error) {
	return read("HistoryResult", body, (*coder).historyResult)
}

func (c *coder) historyResult(r *HistoryResult) {
	defer c.endAndSkip(c.begin("result"))
	c.list("changes", &r.Changes, HistoryChangesMax, (*coder).historyChange)
	c.prefixes(&r.Excluded)
	c.pointer("gap", &r.Gap, func(c *coder, g *HistoryGap) {
		defer c.endAndSkip(c.begin("gap"))
		c.uint("from", &g.FromMillis)
		c.uint("to", &g.ToMillis)
	})
	c.bytes("token", &r.Token, WatchTokenMax)
	c.bool("more", &r.More)
}

func (c *coder) historyChange(h *HistoryChange) {
	defer c.endAndSkip(c.begin("change"))
	c.watchEvent(&h.WatchEvent)
	c.uint("request", &h.Request)
	c.uint("time", &h.UnixMillis)
	c.text("user", &h.User, NameMax)
	c.valueDetails(&h.Details)
	c.pointer("old", &h.Old, func(c *coder, v *HistoryValue) {
		defer c.endAndSkip(c.begin("old"))
		c.bytes("value", &v.Value, ValueMax)
		c.uint("version", &v.Version)
		c.valueDetails(&v.Details)
	})
}

func (c *coder) valueDetails(d *ValueDetails) {
	c.bool("is gone", &d.IsGone)
	c.bool("is leased", &d.IsLeased)
	c.uint("expires", &d.ExpiresAt)
}
