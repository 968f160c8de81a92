package journal

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica/watch"
	"github.com/epaxos/epaxos/storage"
)

// page limits a response. The first change always fits.
type page struct{ count, countMax, bytes, bytesMax int }

func (p *page) add(bytes int) error {
	bytes += wire.PairOverhead
	if p.count > 0 && (p.bytes+bytes > p.bytesMax || p.count >= p.countMax) {
		return errFull
	}
	p.count, p.bytes = p.count+1, p.bytes+bytes
	return nil
}

// event converts a change. If the state machine fails, the change is hidden (rule X5). A journal never stops a replica.
func (r *Reader) event(key []byte, kind execution.ChangeKind, value []byte) (execution.Event, bool) {
	e, ok, _ := r.Machine.Event(&execution.Change{Key: string(key), Kind: kind, Value: value})
	return e, ok
}

// Watch answers a poll with a token that Has accepts. The result is a resync if the files lack the next change.
func (r *Reader) Watch(request *wire.WatchRequest, token wire.WatchToken) wire.WatchResult {
	result := wire.WatchResult{More: true}
	p := page{countMax: wire.WatchEventsMax, bytesMax: request.PageBytes()}
	s := scan{Reader: r, token: token, from: string(request.From), end: string(request.End), goal: &r.End.Executed}
	if token.Cursor != nil {
		s.end = string(token.Cursor)
	}
	s.onExcluded = func(string) error { return errNotKept }
	s.visit = func(id epaxos.InstanceID, e *entry) error {
		value, isWhole := r.load(e.key, &e.Value)
		if !isWhole {
			return errNotKept
		}
		event, ok := r.event(e.key, execution.ChangeKind(e.Kind), value)
		if !ok {
			return nil
		}
		if err := p.add(len(e.key) + len(event.Value)); err != nil {
			return err
		}
		result.Events = append(result.Events, watch.NewEvent(id, e.Index, bytes.Clone(e.key), &event))
		return nil
	}
	s.run()
	if s.gap != nil {
		return watch.Resync(token, s.from)
	}
	result.Token = wire.AppendWatchToken(nil, &s.token)
	return result
}

// History returns a page of history (rule H13). The token is nil for the first one. through must be within End.
func (r *Reader) History(
	request *wire.HistoryRequest, token *wire.WatchToken, through *wire.InstanceSet,
) wire.HistoryResult {
	var result wire.HistoryResult
	p := page{countMax: wire.HistoryChangesMax, bytesMax: wire.HistoryBytesMax}
	s := scan{Reader: r, from: string(request.From), end: string(request.End), goal: through}
	if token != nil {
		s.token = *token
	} else {
		s.token = wire.WatchToken{
			HistoryID: r.HistoryID, RangeHash: wire.RangeHash(request.From, request.End),
			Delivered: r.executedBefore(request.SinceMillis),
		}
	}
	s.onExcluded = func(prefix string) error {
		if !slices.Contains(result.Excluded, prefix) {
			result.Excluded = append(result.Excluded, prefix)
		}
		return nil
	}
	s.visit = func(id epaxos.InstanceID, e *entry) error {
		c, ok := r.describe(id, e)
		if !ok {
			return nil
		}
		size := len(c.Key) + len(c.User) + len(c.Value) + len(cmp.Or(c.Old, &wire.HistoryValue{}).Value)
		if err := p.add(size); err != nil {
			return err
		}
		result.Changes = append(result.Changes, c)
		return nil
	}
	s.run()
	if s.gap != nil {
		result = wire.HistoryResult{Gap: &wire.HistoryGap{FromMillis: s.passedMillis, ToMillis: s.gap.UnixMillis}}
		s.token.Delivered, s.token.Partial = s.token.Delivered.Clone(), nil
		s.token.Delivered.Merge(&s.gap.Executed)
	}
	result.Token, result.More = wire.AppendWatchToken(nil, &s.token), !s.isComplete()
	return result
}

// executedBefore returns the instances before the first mark that is not older than a time.
func (r *Reader) executedBefore(unixMillis uint64) wire.InstanceSet {
	executed := wire.InstanceSet{Epoch: 1}
	pass := func(m *wire.JournalMark) bool {
		if m.UnixMillis < unixMillis {
			executed.Merge(&m.Executed)
		}
		return m.UnixMillis < unixMillis
	}
	for _, file := range r.filesFrom(func(b *block) bool { return b.After.UnixMillis < unixMillis }) {
		for b, err := range blocksOf(r.Files, file) {
			if err == nil && b.HistoryID == r.HistoryID && (!pass(&b.Before) || !pass(&b.After)) {
				return executed
			}
		}
	}
	pass(&r.End)
	return executed
}

// LastMillis returns the time of the last readable block, or 0.
func LastMillis(files storage.Journal) (unixMillis uint64) {
	for _, file := range slices.Backward(files.Files()) {
		for b, err := range blocksOf(files, file) {
			if err == nil {
				unixMillis = b.After.UnixMillis
			}
		}
		if unixMillis != 0 {
			break
		}
	}
	return unixMillis
}

// describe returns a change for history, or false if it is hidden.
func (r *Reader) describe(id epaxos.InstanceID, e *entry) (wire.HistoryChange, bool) {
	event, details, ok := r.describeValue(e.key, execution.ChangeKind(e.Kind), &e.Value)
	if !ok {
		return wire.HistoryChange{}, false
	}
	c := wire.HistoryChange{
		WatchEvent: watch.NewEvent(id, e.Index, bytes.Clone(e.key), &event),
		Request:    e.Request, UnixMillis: e.UnixMillis, User: e.User, Details: details,
	}
	if e.HasOld {
		if old, details, ok := r.describeValue(e.key, execution.ChangePut, &e.Old); ok && old.Kind == execution.EventPut {
			c.Old = &wire.HistoryValue{Value: old.Value, Version: old.Version, Details: details}
		}
	}
	return c, true
}

// describeValue converts a value. If only its head is left, that still tells its version, its TTL and its lease.
func (r *Reader) describeValue(
	key []byte, kind execution.ChangeKind, v *wire.JournalValue,
) (execution.Event, wire.ValueDetails, bool) {
	value, isWhole := r.load(key, v)
	event, ok := r.event(key, kind, value)
	if !isWhole {
		event.Kind, event.Value, ok = execution.EventPut, nil, true
	}
	return event, wire.ValueDetails{IsGone: !isWhole, IsLeased: event.IsLeased, ExpiresAt: event.ExpiresAt}, ok
}
