package kvjson

import (
	"time"

	"github.com/epaxos/epaxos/clients"
)

// Change is an entry of the history.
type Change struct {
	Type    string        `json:"type"` // put, delete, add, gap or excluded
	Key     Key           `json:"key,omitempty"`
	Time    time.Time     `json:"time,omitzero"`
	Until   time.Time     `json:"until,omitzero"` // the end of a gap
	User    string        `json:"user,omitempty"`
	Request string        `json:"request,omitempty"`
	Version uint64        `json:"version,omitempty"`
	Delta   *int64        `json:"delta,omitempty"`
	Old     *HistoryValue `json:"old,omitempty"`
	New     *HistoryValue `json:"new,omitempty"`
}

// HistoryValue is a value that a key has had.
type HistoryValue struct {
	Value
	Version uint64    `json:"version"`
	Expires time.Time `json:"expires,omitzero"`
	Leased  bool      `json:"leased,omitempty"`
	NotKept bool      `json:"not_kept,omitempty"`
}

// NewChange converts an entry of the history.
func NewChange(c *clients.Change) Change {
	s := Change{
		Type: c.Type.String(), Key: Key(c.Key), Time: c.Time.UTC(), Until: c.Until.UTC(), User: c.User, Request: c.Request,
		Version: c.Version, Old: newHistoryValue(c.Old), New: newHistoryValue(c.New),
	}
	if c.Type == clients.EventAdd {
		s.Delta = new(c.Delta)
	}
	return s
}

func newHistoryValue(v *clients.HistoryValue) *HistoryValue {
	if v == nil {
		return nil
	}
	s := &HistoryValue{Version: v.Version, Expires: v.Expires.UTC(), Leased: v.Leased, NotKept: v.NotKept}
	if !v.NotKept {
		s.Value = NewValue(v.Value)
	}
	return s
}
