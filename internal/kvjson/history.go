package kvjson

import (
	"time"

	"github.com/epaxos/epaxos/clients"
)

// Change is an entry of the history.
type Change struct {
	Type           string    `json:"type"` // put, delete, add, gap or excluded
	Key            Key       `json:"key,omitempty"`
	Time           time.Time `json:"time,omitzero"`
	TimeMayBeWrong bool      `json:"undated,omitempty" doc:"The clocks did not agree, so the time may be wrong."`
	GapEnd         time.Time `json:"until,omitzero"` // the end of a gap

	User    string        `json:"user,omitempty"`
	Request string        `json:"request,omitempty"`
	Command string        `json:"command,omitempty" doc:"A typed command, or an operation such as put, txn or undo."`
	Sender  string        `json:"sender,omitempty" doc:"The session and the number of its request, or ID/key."`
	Build   string        `json:"build,omitempty" doc:"The program that has run the function of a typed command."`
	Version uint64        `json:"version,omitempty"`
	Delta   *int64        `json:"delta,omitempty"`
	Old     *HistoryValue `json:"old,omitempty"`
	New     *HistoryValue `json:"new,omitempty"`
}

// HistoryValue is a value that a key has had.
type HistoryValue struct {
	Value
	Version      uint64    `json:"version"`
	Expires      time.Time `json:"expires,omitzero"`
	Leased       bool      `json:"leased,omitempty"`
	ValueNotKept bool      `json:"not_kept,omitempty"`
}

// NewChange converts an entry of the history.
func NewChange(c *clients.Change) Change {
	s := Change{
		Type: c.Type.String(), Key: Key(c.Key), Time: c.Time.UTC(), GapEnd: c.Until.UTC(), User: c.User, Request: c.Request,
		TimeMayBeWrong: c.Undated, Command: c.Command, Sender: c.Sender, Build: c.Build,
		Version: c.Version, Old: NewHistoryValue(c.Old), New: NewHistoryValue(c.New),
	}
	if c.Type == clients.EventAdd {
		s.Delta = new(c.Delta)
	}
	return s
}

// NewHistoryValue converts a value, which may be nil.
func NewHistoryValue(v *clients.HistoryValue) *HistoryValue {
	if v == nil {
		return nil
	}
	s := &HistoryValue{Version: v.Version, Expires: v.Expires.UTC(), Leased: v.Leased, ValueNotKept: v.NotKept}
	if !v.NotKept {
		s.Value = NewValue(v.Value)
	}
	return s
}
