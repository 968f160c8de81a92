package engine

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
)

// badgerLogger forwards the messages of Badger to our logger, and remembers the first failure. After some failed syncs,
// Badger just logs an error and continues, or retries forever. In this case, we have to stop.
type badgerLogger struct {
	log     *slog.Logger
	failure atomic.Pointer[error]
	failed  chan struct{} // closed with the first failure

	isFlattenCancelled atomic.Pointer[func() bool] // nil unless Flatten is running
}

func newBadgerLogger(log *slog.Logger) *badgerLogger {
	return &badgerLogger{log: log.With("library", "badger"), failed: make(chan struct{})}
}

func (l *badgerLogger) Errorf(format string, args ...any) {
	text := formatMessage(format, args)
	l.log.Error(text)
	l.fail(text)
}

// Warningf treats a warning as a failure if it contains an error, because this is how Badger reports failed
// compactions.
func (l *badgerLogger) Warningf(format string, args ...any) {
	text := formatMessage(format, args)
	l.log.Warn(text)
	for _, arg := range args {
		if err, ok := arg.(error); ok && isFailure(err) {
			l.fail(text)
		}
	}
}

func (l *badgerLogger) Infof(format string, args ...any) {
	l.exitIfFlattenCancelled(format)
	l.log.Debug(formatMessage(format, args))
}

func (l *badgerLogger) Debugf(format string, args ...any) {}

func (l *badgerLogger) fail(text string) { l.failWith(errors.New("storage: badger reports: " + text)) }

func (l *badgerLogger) failWith(err error) {
	if l.failure.CompareAndSwap(nil, &err) {
		close(l.failed)
	}
}

// err returns the first failure, or nil.
func (l *badgerLogger) err() error {
	if err := l.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// isFailure reports whether an error of Badger means more than that a compaction has found nothing to do, or has
// not begun because another one has just changed the levels.
func isFailure(err error) bool {
	if err == nil {
		return false
	}
	foundNothing := err.Error() == "Unable to fill tables"
	levelsHaveChanged := strings.HasPrefix(err.Error(), "there is a non-empty level")
	return !foundNothing && !levelsHaveChanged
}

func formatMessage(format string, args []any) string {
	return strings.TrimSpace(fmt.Sprintf(format, args...))
}
