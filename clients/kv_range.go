package clients

import (
	"context"
	"iter"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Span is the range of keys from From, inclusive, to End, exclusive, in byte order. An empty End means that there is
// no upper bound, so the zero value contains all keys.
type Span struct{ From, End string }

// Prefix returns the span of all keys with a prefix.
func Prefix(prefix string) Span { return Span{From: prefix, End: wire.PrefixEnd(prefix)} }

// Pair is a key and its value.
type Pair struct {
	Key     string
	Value   []byte // nil for KeysOnly
	Version uint64
	Due     time.Time // only for jobs, see JobState

	Scheduled time.Time // only set by OpTakeDue, see JobState

	// These are only set with the option WithTTLs.
	Expires time.Time // like Result.Expires
	Leased  bool      // whether the key is attached to a lease
}

// Page is the part of a range that was read or deleted by one command.
type Page struct {
	Pairs []Pair
	Count int // number of keys read, counted or deleted
	// Next is the first key that was not processed because of a limit, or empty. To continue, set Span.From to it.
	// With Reverse, it is the end of the keys that are left, usually the last key of the page: set Span.End to it.
	Next string

	Replica ReplicaID     // which replica led the command
	Fast    bool          // whether the command was committed on the fast path
	Local   bool          // whether a local reader has served this linearizable read, see Reply.Local
	Age     time.Duration // maximum age of a stale read, see Reply.Age
}

// More reports whether the range continues after this page.
func (p Page) More() bool { return p.Next != "" }

// RangeOption is an option of Range and Scan. Every ReadOption can also be used as a RangeOption.
type RangeOption interface {
	applyRange(op *wire.Op, request *Request)
}

type opOption func(*wire.Op)

func (o opOption) applyRange(op *wire.Op, _ *Request) { o(op) }

// Limit limits the number of keys in a page. 0 means that there is no additional limit.
func Limit(keys int) RangeOption {
	return opOption(func(op *wire.Op) { op.Limit = uint64(max(keys, 0)) })
}

// KeysOnly omits the values. A range with more than one of KeysOnly, CountOnly and WithTTLs is refused.
func KeysOnly() RangeOption { return opOption(func(op *wire.Op) { op.Options |= wire.RangeKeys }) }

// FirstKeyPerFolder is like KeysOnly, but skips all keys of a folder except for the first. Use it with Prefix(prefix)
// to list one level of a tree. The cost depends on the number of results, and not on the size of the folders.
//
// The folder of a key is its beginning, up to and including the first separator after the prefix. For the prefix "a/"
// and the separator "/", the keys a/b, a/c/1, a/c/2 and a/d/e/3 yield a/b, a/c/1 and a/d/e/3. A page can end after
// about 1,000 folders. Page.Next is never inside a folder of the page.
func FirstKeyPerFolder(prefix, separator string) RangeOption {
	return opOption(func(op *wire.Op) {
		op.Options |= wire.RangeKeys
		op.Folders = wire.Folders{Separator: separator, Offset: uint64(len(prefix))}
	})
}

// CountOnly returns only the number of keys, in Page.Count.
func CountOnly() RangeOption { return opOption(func(op *wire.Op) { op.Options |= wire.RangeCount }) }

// WithTTLs also returns when each key expires, and whether it has a lease.
func WithTTLs() RangeOption { return opOption(func(op *wire.Op) { op.Options |= wire.RangeTTLs }) }

// Reverse reads the keys in descending order. The span stays the same, with From below End. With Limit(10), a page has
// the ten greatest keys, such as the newest entries of a feed.
//
// It cannot be combined with FirstKeyPerFolder.
func Reverse() RangeOption { return opOption(func(op *wire.Op) { op.Reverse = true }) }

func rangeOp(kind wire.OpKind, span Span, request *Request, options []RangeOption) wire.Op {
	op := wire.Op{Kind: kind, Key: []byte(span.From), End: []byte(span.End)}
	for _, option := range options {
		option.applyRange(&op, request)
	}
	return op
}

// Range reads the keys of a span in ascending order, unless it has the option Reverse. The page is linearizable: it
// shows the range at one moment between the call and its return. A page ends after the given Limit, after 1,280 KiB of
// keys and values, or after 16,384 keys. Page.Next then says where to continue.
//
// A range interferes with all writes in the whole span, even beyond the limit. Thus, use narrow spans if there are many
// writes by other clients.
func (c *Client) Range(ctx context.Context, span Span, options ...RangeOption) (Page, error) {
	var readOptions Request
	op := rangeOp(wire.OpRange, span, &readOptions, options)
	result, err := c.applyOp(ctx, op, copyReadOptions(readOptions))
	return result.Page, err
}

// Scan iterates over the keys of a span, page by page. Each page is linearizable, but writes between two pages may be
// visible in part. To read all pages at one moment, use a Snapshot. The iteration ends after an error. Limit applies to
// each page, not to the whole iteration. CountOnly does not yield anything.
func (c *Client) Scan(ctx context.Context, span Span, options ...RangeOption) iter.Seq2[Pair, error] {
	isReverse := rangeOp(wire.OpRange, span, new(Request), options).Reverse
	return func(yield func(Pair, error) bool) {
		for rest := span; ; {
			page, err := c.Range(ctx, rest, options...)
			if err != nil {
				yield(Pair{}, err)
				return
			}
			for _, pair := range page.Pairs {
				if !yield(pair, nil) {
					return
				}
			}
			if !page.More() {
				return
			}
			if isReverse {
				rest.End = page.Next
			} else {
				rest.From = page.Next
			}
		}
	}
}

// DeleteRange atomically deletes the keys of a span and returns their number in Page.Count. A single call can delete
// about 900 keys, or fewer if they are long, and examines at most 4,096. If there are more, Page.Next contains the
// key to continue with. It interferes with all operations in the span.
func (c *Client) DeleteRange(ctx context.Context, span Span) (Page, error) {
	result, err := c.applyOp(ctx, rangeOp(wire.OpDeleteRange, span, nil, nil))
	return result.Page, err
}

func publicPage(r *wire.Result, reply Reply) Page {
	page := Page{
		Count: int(r.Count), Next: string(r.NextKey),
		Replica: reply.Replica, Fast: reply.Fast, Local: reply.Local, Age: reply.Age,
	}
	if len(r.Pairs) > 0 {
		page.Pairs = make([]Pair, 0, len(r.Pairs))
	}
	for i := range r.Pairs {
		p := &r.Pairs[i]
		page.Pairs = append(page.Pairs, Pair{
			Key: string(p.Key), Value: p.Value, Version: p.Version, Due: jobTime(p.DueMillis),
			Expires: reply.expiresAt(p.ExpiresAt), Leased: p.IsLeased, Scheduled: jobTime(p.ScheduledMillis),
		})
	}
	return page
}
