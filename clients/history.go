package clients

import (
	"context"
	"encoding/base64"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// These types only occur in history.
const (
	// EventGap means that changes between Change.Time and Change.Until are missing: no reachable voter has kept them, they
	// were purged, or they are older than the user's right. If Time is zero, the history begins at Until.
	EventGap EventType = 130
	// EventExcluded means that keys with the prefix Change.Key have changed, but that the replicas do not keep such
	// changes.
	EventExcluded EventType = 131
)

// Change is an entry of the history.
type Change struct {
	Type    EventType // EventPut, EventDelete, EventAdd, EventGap or EventExcluded
	Key     string
	ID      ChangeID
	Time    time.Time // when a replica accepted the request, by the clocks of the cluster
	Undated bool      // whether the clocks did not agree then, so that Time may be wrong
	Until   time.Time // the end of an EventGap
	User    string    // empty if a TTL or a lease has expired
	Request string    // is the same for all changes of one request, such as a transaction
	// Command is the name of a typed command, or one such as put, txn, del-range, undo, ttl-end and lease-end. Like
	// Sender, it is empty for a change that the cluster has made at format level 3.
	Command string
	Sender  string // the session and the number of its request, see Selection.Sender
	Build   string // of the program that has run the function of a typed command, as "epaxos version" prints it
	Version uint64 // of the key after the change; 0 for EventAdd
	Delta   int64
	// Old and New are the values before and after the change. They are nil if the key did not exist, and for EventAdd.
	Old, New *HistoryValue

	details  *changeDetails // nil for EventGap and EventExcluded
	isHidden bool           // for EventGap: whether a purge or a new right is its reason
}

// changeDetails is what only an undo needs to know about a change.
type changeDetails struct {
	wire.Part
	cause               wire.Cause
	sender, number      uint64
	isBuildKnown        bool          // whether an empty Build means that no function has run
	lacksWriteRight     bool          // whether this client's user may not write the key
	beforeAdd, afterAdd *HistoryValue // for EventAdd: the values around it at one replica; nil if unknown
}

// HistoryValue is a value that a key has had.
type HistoryValue struct {
	Value   []byte
	Version uint64
	Expires time.Time // zero if it had no TTL, and in 1970 if the end of its TTL is unknown
	Leased  bool      // whether it was attached to a lease
	Lock    bool      // whether the key was a lock, see AsLock
	NotKept bool      // whether Value is missing, because large values have exceeded the size of the journal
}

// HistoryPage is a part of the history. It may be empty even if there is more.
type HistoryPage struct {
	Changes []Change
	More    bool
	Token   string // continues after this page; after the last one, with the changes that were made since the first
}

// History iterates over the changes of a span since a time, which may be zero. It ends after those that were
// acknowledged before the call, or after an error. The order is that of a Watch: each key's changes are in the order of
// their versions. The user needs the right to read the span, and sees what the voters have kept since it has had that
// right, which is at most a day by default. Missing parts are reported as EventGap and EventExcluded.
func (c *Client) History(ctx context.Context, span Span, since time.Time) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		for change, err := range c.newHistoryReader(span, since).changes(ctx) {
			if (err != nil || !change.isBefore(since)) && !yield(change, err) {
				return
			}
		}
	}
}

// HistoryPage is like History, for programs that cannot keep an iterator. token is empty, or that of the previous page.
func (c *Client) HistoryPage(ctx context.Context, span Span, since time.Time, token string) (HistoryPage, error) {
	h := c.newHistoryReader(span, since)
	if token != "" {
		body, err := base64.RawURLEncoding.DecodeString(token)
		position, malformed := wire.DecodeHistoryRequest(body)
		if err != nil || malformed != nil {
			return HistoryPage{}, invalidError(fmt.Errorf("%.40q is not the token of a page of history", token))
		}
		h.request.Token, h.request.Through = position.Token, position.Through
	}
	changes, more, err := h.nextPage(ctx)
	if err != nil {
		return HistoryPage{}, err
	}
	position := wire.AppendHistoryRequest(nil, &wire.HistoryRequest{Token: h.request.Token, Through: h.request.Through})
	return HistoryPage{
		Changes: slices.DeleteFunc(changes, func(c Change) bool { return c.isBefore(since) }), More: more,
		Token: base64.RawURLEncoding.EncodeToString(position),
	}, nil
}

func (c *Change) isBefore(t time.Time) bool {
	hasTime := c.Type != EventExcluded && !c.Undated
	return hasTime && c.Time.Before(t) && c.Until.Before(t)
}

// historyReader reads the history of a span. The first page can begin before the requested time, and the reader also
// returns those earlier changes (rule H13).
type historyReader struct {
	client *Client
	span   Span
	// request asks for the next page. Its Through is zero before the first page and after the last one.
	request            wire.HistoryRequest
	reportedExclusions []string // prefixes that have been returned
}

func (c *Client) newHistoryReader(span Span, since time.Time) *historyReader {
	return &historyReader{client: c, span: span, request: wire.HistoryRequest{
		From: []byte(span.From), End: []byte(span.End), SinceMillis: uint64(max(since.UnixMilli(), 0)),
	}}
}

// changes iterates over the changes up to now. After a complete iteration, the next one continues where it has ended.
func (h *historyReader) changes(ctx context.Context) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		for more := true; more; {
			page, hasMore, err := h.nextPage(ctx)
			if err != nil {
				yield(Change{}, err)
				return
			}
			for _, change := range page {
				if !yield(change, nil) {
					return
				}
			}
			more = hasMore
		}
	}
}

// nextPage returns the next page. Before it accepts a gap, it asks the other voters.
func (h *historyReader) nextPage(ctx context.Context) (changes []Change, more bool, err error) {
	if h.request.Through.Epoch == 0 {
		if h.request.Through, err = h.client.tokenAfterWrites(ctx, h.span); err != nil {
			return nil, false, err
		}
	}
	result, reply, err := h.fetchPage(ctx, 0)
	if err != nil {
		return nil, false, err
	}
	if hasFillableGap(&result) {
		h.client.askOtherVoters(ctx, reply.Replica, func(ctx context.Context, voter ReplicaID) (done bool) {
			other, otherReply, err := h.fetchPage(ctx, voter)
			if err == nil && (!hasFillableGap(&other) || narrowGaps(&result, &other)) {
				result, reply = other, otherReply
			}
			return !hasFillableGap(&result)
		})
	}
	token, err := wire.DecodeWatchToken(result.Token)
	if err != nil {
		return nil, false, protocolError(reply.Replica, err)
	}
	h.request.Token = result.Token
	if !result.More {
		h.request.Through = wire.ReadToken{}
	}
	return h.changesOfPage(&result, &reply, token.LineageID), result.More, nil
}

// hasFillableGap reports whether a page has a gap that another voter may be able to fill.
func hasFillableGap(page *wire.HistoryResult) bool { return page.Gap != nil && !page.Gap.IsHidden }

// narrowGaps compares the gaps that two voters report for the same page, and returns whether the second skips less.
// Their times do not tell that, because each voter saves at its own times. If one gap is within the other, only its
// changes are missing at both voters, so both gaps get the times that they have in common.
func narrowGaps(first, second *wire.HistoryResult) (isSecondShorter bool) {
	a, errA := wire.DecodeWatchToken(first.Token)
	b, errB := wire.DecodeWatchToken(second.Token)
	if errA != nil || errB != nil {
		return errB == nil
	}
	isFirstWithin, isSecondWithin := b.Delivered.Covers(&a.Delivered), a.Delivered.Covers(&b.Delivered)
	if !isFirstWithin && !isSecondWithin {
		return second.Gap.ToMillis < first.Gap.ToMillis
	}
	common := wire.HistoryGap{
		FromMillis: max(first.Gap.FromMillis, second.Gap.FromMillis),
		ToMillis:   min(first.Gap.ToMillis, second.Gap.ToMillis),
	}
	if common.FromMillis <= common.ToMillis {
		*first.Gap, *second.Gap = common, common
	}
	return !isFirstWithin
}

func (h *historyReader) fetchPage(
	ctx context.Context, at ReplicaID,
) (result wire.HistoryResult, reply Reply, err error) {
	request := Request{
		Payload: wire.AppendHistoryRequest(nil, &h.request), ReadOnly: true,
		Replica: at, Operation: "history", Key: h.span.From,
	}
	if reply, err = h.client.startOperation(ctx, request, wire.RequestHistory).Wait(); err != nil {
		return result, reply, err
	}
	if result, err = wire.DecodeHistoryResult(reply.Result); err != nil {
		err = protocolError(reply.Replica, err)
	}
	return result, reply, err
}

func (h *historyReader) changesOfPage(result *wire.HistoryResult, reply *Reply, id LineageID) (changes []Change) {
	if g := result.Gap; g != nil {
		gap := Change{Type: EventGap, Time: timeOf(g.FromMillis), Until: timeOf(g.ToMillis), isHidden: g.IsHidden}
		changes = append(changes, gap)
	}
	for _, prefix := range result.Excluded {
		if !slices.Contains(h.reportedExclusions, prefix) {
			h.reportedExclusions = append(h.reportedExclusions, prefix)
			changes = append(changes, Change{Type: EventExcluded, Key: prefix})
		}
	}
	changes = slices.Grow(changes, len(result.Changes))
	for i := range result.Changes {
		changes = append(changes, newChange(&result.Changes[i], reply, id))
	}
	return changes
}

func newChange(e *wire.HistoryChange, reply *Reply, id LineageID) Change {
	c := Change{
		Type: EventType(e.Kind), Key: string(e.Key), ID: ChangeID{id, e.Instance, e.Index},
		Time: time.UnixMicro(int64(e.UnixMicros)), Undated: e.IsUndated,
		User: e.User, Request: fmt.Sprintf("%v.%d", e.Instance, e.RequestIndex), Command: e.Command,
		Sender: formatSender(e.Sender, e.Number, e.Number), Build: e.Build, Version: e.Version, Delta: e.Delta,
		Old: newHistoryValue(e.Old, reply),
		details: &changeDetails{
			Part: e.Part, cause: changeCause(e), sender: e.Sender, number: e.Number, lacksWriteRight: e.IsReadOnly,
			beforeAdd: newHistoryValue(e.BeforeAdd, reply), afterAdd: newHistoryValue(e.AfterAdd, reply),
			isBuildKnown: e.IsBuildKnown,
		},
	}
	if c.Type == EventPut {
		c.New = newHistoryValue(&wire.HistoryValue{Value: e.Value, Version: e.Version, Details: e.Details}, reply)
	}
	switch c.details.cause {
	case wire.CauseTTL:
		c.Command = "ttl-end"
	case wire.CauseLease:
		c.Command = "lease-end"
	default:
	}
	return c
}

// changeCause returns why a key has changed. The journals of format level 3 do not record the cause. There, we infer
// it: a delete without a user is the end of the key's lease or TTL.
func changeCause(e *wire.HistoryChange) wire.Cause {
	hasRecordedCause := e.Part.Size > 0
	isDeleteWithoutUser := e.User == "" && e.Kind == wire.WatchDelete && e.Old != nil
	switch {
	case hasRecordedCause || !isDeleteWithoutUser:
		return e.Cause
	case e.Old.Details.IsLeased:
		return wire.CauseLease
	case e.Old.Details.ExpiresAt != 0:
		return wire.CauseTTL
	default:
		return wire.CauseRequest
	}
}

func newHistoryValue(v *wire.HistoryValue, reply *Reply) *HistoryValue {
	if v == nil {
		return nil
	}
	return &HistoryValue{
		Value: v.Value, Version: v.Version, Expires: reply.expiresAt(v.Details.ExpiresAt),
		Leased: v.Details.IsLeased, Lock: v.IsLock, NotKept: v.Details.IsGone,
	}
}

func timeOf(unixMillis uint64) time.Time { return new(Reply).expiresAt(unixMillis) }

// tokenAfterWrites returns a token that covers all writes to a span that have been acknowledged.
func (c *Client) tokenAfterWrites(ctx context.Context, span Span) (_ wire.ReadToken, err error) {
	if span == SingleKey(span.From) { // its end may be too long for a range
		_, err = c.applyOp(ctx, OpLastVersion(span.From).op)
	} else {
		_, err = c.Range(ctx, span, Limit(1), KeysOnly())
	}
	return c.ReadToken().token, err
}
