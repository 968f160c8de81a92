// Package loglimit keeps other machines from filling a log.
package loglimit

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// Each message is logged at most logBurst times per logPeriod. Other machines can cause failed connections, and must
// not be able to fill the disk.
const (
	logBurst  = 30
	logPeriod = time.Minute
	// logMessagesMax limits how many different messages are counted.
	logMessagesMax = 256
)

// rateLimitedHandler is a slog.Handler that omits messages which are repeated too often, except for errors and debug
// messages.
type rateLimitedHandler struct {
	slog.Handler
	counts *logCounts
}

type logCounts struct {
	mu       sync.Mutex
	messages map[string]*logCount
}

type logCount struct {
	periodStart                time.Time
	writtenCount, omittedCount int
}

// New returns a logger that writes each warning or informational message at most 30 times per minute. Its attributes
// do not count as a part of the message. It is safe for concurrent use.
func New(log *slog.Logger) *slog.Logger {
	return slog.New(rateLimitedHandler{log.Handler(), &logCounts{messages: map[string]*logCount{}}})
}

// Handle implements slog.Handler. The first message in a new period includes the number of omitted ones.
func (l rateLimitedHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelInfo && r.Level < slog.LevelError {
		omitted, write := l.counts.allow(r.Message, r.Time)
		if !write {
			return nil
		}
		if omitted > 0 {
			r = r.Clone()
			r.AddAttrs(slog.Int("left_out", omitted))
		}
	}
	return l.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (l rateLimitedHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return rateLimitedHandler{l.Handler.WithAttrs(attrs), l.counts}
}

// WithGroup implements slog.Handler.
func (l rateLimitedHandler) WithGroup(name string) slog.Handler {
	return rateLimitedHandler{l.Handler.WithGroup(name), l.counts}
}

// allow counts a message. It reports whether to write it, and how many were omitted before.
func (c *logCounts) allow(message string, now time.Time) (omitted int, write bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.messages[message]
	if m == nil {
		if len(c.messages) == logMessagesMax {
			clear(c.messages)
		}
		m = &logCount{periodStart: now}
		c.messages[message] = m
	}
	if now.Sub(m.periodStart) >= logPeriod {
		omitted = m.omittedCount
		*m = logCount{periodStart: now}
	}
	if m.writtenCount == logBurst {
		m.omittedCount++
		return 0, false
	}
	m.writtenCount++
	return omitted, true
}
