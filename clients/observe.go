package clients

import (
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
	Kind    Kind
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

// startObserver notifies the observer that the operation starts.
func (f *Future) startObserver() {
	if f.client.observer == nil {
		return
	}
	kind, began := kindOf(f), time.Now()
	ended := f.client.observer(f.ctx, kind)
	if ended == nil {
		return
	}
	f.notifyObserver = func() {
		report := Report{
			Kind: kind, Copies: int(f.copiesSent.Load()), Took: time.Since(began), Request: f.RequestID(), Reply: f.reply,
		}
		report.Reply.Result = nil
		if f.err != nil {
			report.Err = f.err
		}
		ended(report)
	}
}
