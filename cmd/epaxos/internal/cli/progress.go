package cli

import (
	"context"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/progress"
)

// This file shows the progress of commands that go through all keys of a span.

// SpanProgress reports on standard error how many keys of a span are done. Nobody knows how many it has, so once a
// command has run for some seconds, the rest is counted in the background. That is several times as fast as any
// command.
type SpanProgress struct {
	meter          *progress.Meter
	ctx            context.Context
	cancel         context.CancelFunc
	client         *clients.Client
	span           clients.Span
	isReverse      bool
	startCountAt   time.Time // zero if the count has begun, or is skipped
	countGoroutine sync.WaitGroup
}

// NewSpanProgress returns the progress of a command that begins now. The caller must call Stop.
func (env *Env) NewSpanProgress(ctx context.Context, client *clients.Client, span clients.Span) *SpanProgress {
	p := &SpanProgress{
		meter:        progress.NewKeyMeter(progress.LinePrinter(env.Stderr)),
		client:       client,
		span:         span,
		startCountAt: time.Now().Add(progress.Interval),
	}
	p.ctx, p.cancel = context.WithCancel(ctx)
	return p
}

// SkipCount turns off the count in the background. It is for a command that itself only counts keys, and so would end
// just as soon.
func (p *SpanProgress) SkipCount() { p.startCountAt = time.Time{} }

// SetReverse is for a command that begins with the greatest key.
func (p *SpanProgress) SetReverse() { p.isReverse = true }

// RestOfSpan returns the keys of a span that are left after a page.
func RestOfSpan(span clients.Span, page clients.Page, isReverse bool) clients.Span {
	if isReverse {
		return clients.Span{From: span.From, End: page.Next}
	}
	return clients.Span{From: page.Next, End: span.End}
}

// AddPage counts the keys of a page that is done. The last one causes no report.
func (p *SpanProgress) AddPage(page clients.Page) {
	if !page.More() {
		return
	}
	p.meter.Add(page.Count)
	if p.startCountAt.IsZero() || time.Now().Before(p.startCountAt) {
		return
	}
	p.startCountAt = time.Time{}
	done := p.meter.WorkDone()
	p.countGoroutine.Go(func() { p.countRest(done, RestOfSpan(p.span, page, p.isReverse)) })
}

// countRest uses stale reads, which delay no write. After an error, the lines just lack the time that is left.
func (p *SpanProgress) countRest(total int64, rest clients.Span) {
	for more := true; more; {
		page, err := p.client.Range(p.ctx, rest, clients.CountOnly(), clients.Stale)
		if err != nil {
			return
		}
		total += int64(page.Count)
		rest.From, more = page.Next, page.More()
	}
	p.meter.SetTotal(total)
}

// Stop ends the count.
func (p *SpanProgress) Stop() {
	p.cancel()
	p.countGoroutine.Wait()
}
