package wire

import (
	"crypto/sha256"
	"encoding/binary"
	"math"

	"github.com/epaxos/epaxos/epaxos"
)

// The blocks in the files of a journal (rules H8 and H16 of docs/internals/protocol).

// JournalMark is a moment in the execution of one replica.
type JournalMark struct {
	Executed   InstanceSet
	UnixMillis uint64 // no change of these instances has a later time
}

// JournalHead describes a block. The block has all changes of the instances that are in After, but not in Before.
type JournalHead struct {
	LineageID     epaxos.LineageID
	Before, After JournalMark
	Excluded      []string // prefixes of keys that have changed, but have no entries
	// RecordIndex lists the records of the body. For a JournalEntry, it has the length of its key plus one, the key, and
	// the length of the record. For a JournalRequest, it has 0 and that length. The lengths are varints.
	RecordIndex []byte
}

// JournalRequest is a request that has changed keys. Its epoch is that of JournalHead.Before.
type JournalRequest struct {
	Replica epaxos.ReplicaID
	Slot    epaxos.Slot
	Source
}

// Source describes the request that has made a change.
type Source struct {
	RequestIndex uint32 // among the requests of its instance
	UnixMicros   uint64 // when a replica accepted it
	IsUndated    bool   // whether the clocks did not agree then, so that UnixMicros may be wrong
	User         string
	Cause        Cause
	Command      string // the name of a typed command, or that of execution.Label
	Sender       uint64 // the public name of the request's session, see SenderOf
	Number       uint64 // of the request in its session
	Build        string // of the program that has run the function of a typed command; empty for other requests
	IsBuildKnown bool   // false below FormatOfBuilds, where an empty Build says nothing
}

// Cause is why a key has changed.
type Cause uint8

const (
	CauseRequest Cause = iota // somebody has asked for it
	CauseTTL                  // its TTL has ended
	CauseLease                // its lease has ended
)

// SenderOf returns the public name of a session, whose ID is a secret. It is 0 for no session.
func SenderOf(session epaxos.SessionID) uint64 {
	if session.IsZero() {
		return 0
	}
	hash := sha256.Sum256(session[:])
	return binary.BigEndian.Uint64(hash[:])
}

// Part is the place of a change among those that an undo must take back together.
type Part struct {
	Size    uint32 // of all these changes, also of excluded keys; 0 for a change at format level 3
	Offset  uint32 // how many of them precede this one
	IsFinal bool   // whether no undo may take them back
	Undoes  ChangeID
}

// JournalEntry is a change in a block, without its key.
type JournalEntry struct {
	Index  uint32 // among the changes of the instance
	Kind   uint8  // an execution.ChangeKind
	Value  JournalValue
	HasOld bool
	Old    JournalValue
	Merged []byte // for a merge: the value after it, at this replica
	Part   Part
}

// JournalValue is a value as the state machine saves it.
type JournalValue struct {
	Data      []byte
	IsHead    bool   // whether Data is only the beginning
	Reference []byte // where the store has all of it; may be empty
}

// AppendJournalHead appends the head of a block.
func AppendJournalHead(dst []byte, v *JournalHead) []byte { return write(dst, v, (*coder).journalHead) }

// DecodeJournalHead decodes the output of AppendJournalHead.
func DecodeJournalHead(body []byte) (JournalHead, error) {
	return read("JournalHead", body, (*coder).journalHead)
}

func (c *coder) journalHead(h *JournalHead) {
	defer c.end(c.begin("head"))
	c.uint("history", &h.LineageID)
	c.journalMark(&h.Before)
	c.journalMark(&h.After)
	c.prefixes(&h.Excluded)
	c.bytes("keys", &h.RecordIndex, math.MaxInt32)
}

func (c *coder) journalMark(m *JournalMark) {
	c.uint("epoch", &m.Executed.Epoch)
	c.instanceColumns(&m.Executed.Columns)
	c.uint("time", &m.UnixMillis)
}

func (c *coder) prefixes(all *[]string) {
	c.list("prefixes", all, HistoryChangesMax, func(c *coder, prefix *string) { c.blob("prefix", prefix, KeyBytesMax) })
}

// AppendJournalRequest appends a request of a block.
func AppendJournalRequest(dst []byte, v *JournalRequest) []byte {
	c := newWriter(dst)
	c.journalRequest(v)
	return c.finishWriting()
}

// DecodeJournalRequest decodes the output of AppendJournalRequest.
func DecodeJournalRequest(body []byte) (JournalRequest, error) {
	return read("JournalRequest", body, (*coder).journalRequest)
}

func (c *coder) journalRequest(r *JournalRequest) {
	defer c.end(c.begin("request"))
	c.replica(&r.Replica)
	c.boundedNumber("slot", &r.Slot, 1, slotMax)
	c.uint("request", &r.RequestIndex)
	c.text("user", &r.User, NameBytesMax)
	c.sourceDetails(&r.Source)
}

// sourceDetails writes or reads the fields of a source that format level 3 lacks.
func (c *coder) sourceDetails(s *Source) {
	c.uint("time", &s.UnixMicros)
	c.bool("is undated", &s.IsUndated)
	c.boundedNumber("cause", &s.Cause, CauseRequest, CauseLease)
	c.blob("command", &s.Command, NameBytesMax)
	c.uint("sender", &s.Sender)
	c.uint("number", &s.Number)
	if !c.hasOptional(1, s.IsBuildKnown) {
		return
	}
	c.text("build", &s.Build, NameBytesMax)
	if c.reading {
		s.IsBuildKnown = true
	}
}

func (c *coder) part(p *Part) {
	defer c.end(c.begin("part"))
	c.uint("size", &p.Size)
	c.uint("offset", &p.Offset)
	c.bool("is final", &p.IsFinal)
	c.trailingChangeID(&p.Undoes)
}

// AppendJournalEntry appends an entry of a block.
func AppendJournalEntry(dst []byte, v *JournalEntry) []byte {
	c := newWriter(dst)
	c.journalEntry(v)
	return c.finishWriting()
}

// DecodeJournalEntry decodes the output of AppendJournalEntry.
func DecodeJournalEntry(body []byte) (JournalEntry, error) {
	return read("JournalEntry", body, (*coder).journalEntry)
}

func (c *coder) journalEntry(e *JournalEntry) {
	defer c.end(c.begin("entry"))
	c.uint("index", &e.Index)
	c.uint("kind", &e.Kind)
	c.journalValues(e)
	c.bytes("merged", &e.Merged, math.MaxInt32)
	c.part(&e.Part)
}

func (c *coder) journalValues(e *JournalEntry) {
	c.journalValue(&e.Value)
	c.bool("has old", &e.HasOld)
	c.journalValue(&e.Old)
}

func (c *coder) journalValue(v *JournalValue) {
	c.bytes("value", &v.Data, math.MaxInt32)
	c.bool("is head", &v.IsHead)
	c.bytes("reference", &v.Reference, KeyBytesMax)
}

// DecodeJournalEntryOfVersion1 decodes an entry of the first version of blocks, which repeats what it knows of its
// request.
func DecodeJournalEntryOfVersion1(body []byte) (r JournalRequest, e JournalEntry, err error) {
	e, err = read("JournalEntry", body, func(c *coder, e *JournalEntry) {
		defer c.end(c.begin("entry"))
		var unixMillis uint64
		c.replica(&r.Replica)
		c.boundedNumber("slot", &r.Slot, 1, slotMax)
		c.uint("index", &e.Index)
		c.uint("request", &r.RequestIndex)
		c.uint("kind", &e.Kind)
		c.uint("time", &unixMillis)
		c.text("user", &r.User, NameBytesMax)
		c.journalValues(e)
		r.UnixMicros = 1000 * unixMillis
	})
	return r, e, err
}
