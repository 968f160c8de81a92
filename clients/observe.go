package clients

import (
	"cmp"
	"context"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Kind is the kind of an operation. It is passed to observers.
type Kind uint8

const (
	KindCommand Kind = iota + 1 // may change the state
	KindRead                    // reads only
	KindSession                 // manages a session, usually the client's own
	KindOther                   // status or control
	KindWatch                   // a poll of a watch, which stays open until something changes or 10 s have passed
)

// String returns the kind as one lowercase word, for example for the label of a metric.
func (k Kind) String() string {
	switch k {
	case KindCommand:
		return "command"
	case KindRead:
		return "read"
	case KindSession:
		return "session"
	case KindWatch:
		return "watch"
	default:
		return "other"
	}
}

// Report describes a finished operation.
type Report struct {
	Kind Kind
	// Operation is a name for a span, such as "get", "put", "range", "txn", "watch" or the name of a command. For a raw
	// request, it is Request.Operation. Where there is no such name, it is that of Kind.
	Operation string
	// Key is the key, the start of a range or a watch, or the first key of a transaction or a call. Otherwise it is
	// Request.Key.
	Key string

	Copies  int           // how often it was sent; 0 if it never was
	Took    time.Duration // time from the call to the response
	Request RequestID     // zero if there is no request ID
	Reply   Reply         // the reply, without the result
	Err     error         // nil or an *Error
}

// Observer is called when an operation starts, on the goroutine and with the context of the caller. If the returned
// function is not nil, it is called once when the operation ends. It may be called on any goroutine, and must not block
// or call the client. An Observer can create a span for each operation, or count and measure operations.
type Observer func(ctx context.Context, kind Kind) func(Report)

// Started returns what is known about an operation at its start, for the context that an Observer gets: its Kind,
// Operation and Key, and its Request if the caller has chosen that. The client's own session assigns one later.
func Started(ctx context.Context) Report {
	if started, ok := ctx.Value(startedKey{}).(*Report); ok {
		return *started
	}
	return Report{}
}

type startedKey struct{}

// WithObserver calls an observer for every operation. This requires two clock readings per operation.
func WithObserver(observer Observer) Option { return func(o *options) { o.observer = observer } }

func kindOf(f *Future) Kind {
	switch f.kind {
	case wire.RequestCommand:
		return KindCommand
	case wire.RequestRead:
		return KindRead
	case wire.RequestSession:
		return KindSession
	case wire.RequestWatch:
		return KindWatch
	default:
		return KindOther
	}
}

var operationNames = [wire.OpKindMax + 1]string{
	wire.OpGet: "get", wire.OpPut: "put", wire.OpDelete: "delete", wire.OpCompareAndSet: "compare_and_set",
	wire.OpIncrement: "increment", wire.OpTxn: "txn", wire.OpAppend: "append", wire.OpAdd: "add", wire.OpSwap: "swap",
	wire.OpTake: "take", wire.OpRange: "range", wire.OpDeleteRange: "delete_range", wire.OpExpire: "expire",
	wire.OpClaim: "claim", wire.OpRelease: "release", wire.OpLastVersion: "last_version",
	wire.OpEnqueue: "enqueue", wire.OpGetJob: "get_job", wire.OpListJobs: "list_jobs", wire.OpTakeJob: "take_job",
	wire.OpTakeDue: "take_due",
	wire.OpMoveJob: "move_job", wire.OpExtendJob: "extend_job", wire.OpCheckJob: "check_job",
}

// firstKey returns the key of an operation. For a transaction, it is that of its first condition or operation.
func firstKey(op *wire.Op) []byte {
	switch {
	case len(op.Compares) > 0:
		return op.Compares[0].Key
	case len(op.Then) > 0:
		return op.Then[0].Key
	default:
		return op.Key
	}
}

// reportStartToObserver notifies the observer that the operation starts.
func (f *Future) reportStartToObserver() {
	if f.client.observer == nil {
		return
	}
	kind, began := kindOf(f), time.Now()
	started := Report{
		Kind: kind, Operation: cmp.Or(f.request.Operation, kind.String()), Key: f.request.Key, Request: f.request.ID,
	}
	if chosen, ok := f.ctx.Value(requestIDKey{}).(*callerRequestID); ok && kind == KindCommand {
		started.Request = chosen.id
	}
	ended := f.client.observer(context.WithValue(f.ctx, startedKey{}, &started), kind)
	if ended == nil {
		return
	}
	f.reportEndToObserver = func() {
		report := started
		report.Copies, report.Took = int(f.copiesSent.Load()), time.Since(began)
		report.Request, report.Reply = f.RequestID(), f.reply
		report.Reply.Result = nil
		if f.err != nil {
			report.Err = f.err
		}
		ended(report)
	}
}
