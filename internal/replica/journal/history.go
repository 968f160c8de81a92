package journal

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/replica/watch"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// Reads a page of history, as "epaxos history" shows it. That is a scan like the one for a watch, but it begins at a
// time, and tells more about each change, such as its user and the old value. Where changes are missing, it reports the
// gap, and continues behind it (rule H13).

// History returns a page of history. The token is nil for the first one. through must be within End.
func (r *Reader) History(
	request *wire.HistoryRequest, token *wire.WatchToken, through *wire.InstanceSet,
) wire.HistoryResult {
	s := scan{
		Reader:          r,
		from:            string(request.From),
		end:             string(request.End),
		allKeys:         request.AllReadable,
		targetInstances: through,
	}
	if token != nil {
		s.token = *token
	} else {
		s.token = wire.WatchToken{
			LineageID: r.LineageID, RangeHash: wire.RangeHash(request.From, request.End),
			Delivered: r.executedBefore(request.SinceMillis),
		}
		if restoredAt, ok := r.restoredAt(); ok && restoredAt >= request.SinceMillis {
			gap := &wire.HistoryGap{ToMillis: restoredAt}
			return wire.HistoryResult{Gap: gap, Token: wire.AppendWatchToken(nil, &s.token), More: true}
		}
	}
	h := historyPage{
		Reader: r, sinceMillis: request.SinceMillis,
		limit: pageLimiter{countMax: wire.HistoryChangesMax, bytesMax: wire.HistoryBytesMax},
	}
	s.visit = h.add
	s.onHidden = h.addHidden
	s.onExcluded = h.addExcluded
	s.run()
	if s.markAfterGap != nil {
		gap := &wire.HistoryGap{ToMillis: s.markAfterGap.UnixMillis}
		gap.FromMillis = min(r.gapBeginMillis(&s.token.Delivered, &s.markAfterGap.Executed), gap.ToMillis)
		h.result = wire.HistoryResult{Gap: gap}
		s.token.Delivered, s.token.Partial = s.token.Delivered.Clone(), nil
		s.token.Delivered.Merge(&s.markAfterGap.Executed)
	}
	h.result.Token, h.result.More = wire.AppendWatchToken(nil, &s.token), !s.isComplete()
	return h.result
}

// historyPage collects what a scan finds.
type historyPage struct {
	*Reader
	sinceMillis uint64
	limit       pageLimiter
	result      wire.HistoryResult
}

func (h *historyPage) add(e *entry) error {
	c, ok := h.describe(e)
	if !ok {
		return nil
	}
	size := len(c.Key) + len(c.User) + len(c.Command) + len(c.Build) + len(c.Value) + changeOverheadBytes
	for _, v := range [...]*wire.HistoryValue{c.Old, c.BeforeAdd, c.AfterAdd} {
		if v != nil {
			size += len(v.Value)
		}
	}
	if err := h.limit.add(size); err != nil {
		return err
	}
	h.result.Changes = append(h.result.Changes, c)
	return nil
}

// addHidden extends the gap of the page to a hidden change, unless the request begins after it.
func (h *historyPage) addHidden(e *entry) error {
	unixMillis := e.source.UnixMicros / 1000
	if unixMillis < h.sinceMillis && !e.source.IsUndated {
		return nil
	}
	gap := cmp.Or(h.result.Gap, &wire.HistoryGap{FromMillis: unixMillis, IsHidden: true})
	gap.FromMillis = min(gap.FromMillis, unixMillis)
	gap.ToMillis = max(gap.ToMillis, unixMillis+1, h.sinceMillis+1)
	h.result.Gap = gap
	return nil
}

func (h *historyPage) addExcluded(prefix string) error {
	if !slices.Contains(h.result.Excluded, prefix) {
		h.result.Excluded = append(h.result.Excluded, prefix)
	}
	return nil
}

// restoredAt returns when the lineage began, if it began with a backup and the files reach back so far. The changes
// that have led to the backup are missing, although no instance is.
func (r *Reader) restoredAt() (unixMillis uint64, ok bool) {
	if !r.IsRestored {
		return 0, false
	}
	first := r.firstMark()
	nothing := wire.InstanceSet{Epoch: 1}
	return first.UnixMillis, nothing.Covers(&first.Executed)
}

// firstMark returns where the oldest readable block of this lineage begins.
func (r *Reader) firstMark() wire.JournalMark {
	if r.Files == nil {
		return r.End
	}
	for _, file := range r.Files.Files() {
		for b, err := range blocksOf(r.Files, file) {
			if err == nil && b.LineageID == r.LineageID {
				return b.Before
			}
			break // a file has the blocks of one lineage
		}
	}
	return r.End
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
			isUsable := err == nil && b.LineageID == r.LineageID
			if isUsable && (!pass(&b.Before) || !pass(&b.After)) {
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

// describe returns a change for history, or false if the state machine hides it.
func (r *Reader) describe(e *entry) (wire.HistoryChange, bool) {
	event, details, ok := r.describeValue(e.key, execution.ChangeKind(e.Kind), &e.Value)
	if !ok {
		return wire.HistoryChange{}, false
	}
	c := wire.HistoryChange{
		WatchEvent: watch.NewEvent(e.instance, e.Index, bytes.Clone(e.key), &event),
		Source:     *e.source, Part: e.Part, Details: details, IsReadOnly: !r.Visibility.MayWrite(string(e.key)),
	}
	var old *wire.HistoryValue
	if e.HasOld {
		old = r.historyValue(e.key, &e.Old)
	}
	switch {
	case c.Kind != wire.WatchAdd:
		c.Old = old
	case e.Merged != nil:
		c.BeforeAdd, c.AfterAdd = old, r.historyValue(e.key, &wire.JournalValue{Data: e.Merged})
	}
	return c, true
}

// historyValue converts a value that a key has had. It returns nil if that stands for a deleted key.
func (r *Reader) historyValue(key []byte, v *wire.JournalValue) *wire.HistoryValue {
	event, details, ok := r.describeValue(key, execution.ChangePut, v)
	if !ok || event.Kind != execution.EventPut {
		return nil
	}
	return &wire.HistoryValue{Value: event.Value, Version: event.Version, Details: details, IsLock: event.IsLock}
}

// describeValue converts a value. If only its head is left, that still tells its version, its TTL and its lease.
func (r *Reader) describeValue(
	key []byte, kind execution.ChangeKind, v *wire.JournalValue,
) (execution.Event, wire.ValueDetails, bool) {
	value, isWhole := r.load(key, v)
	event, ok := r.event(key, kind, value)
	if !isWhole {
		event.Kind = execution.EventPut
		event.Value = nil
		ok = true
	}
	return event, wire.ValueDetails{IsGone: !isWhole, IsLeased: event.IsLeased, ExpiresAt: event.ExpiresAt}, ok
}
