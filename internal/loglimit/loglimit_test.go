package loglimit

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestLogMessagesAreRateLimited checks that the log cannot be filled with messages that other machines cause, and that
// no other messages are omitted.
func TestLogMessagesAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := New(slog.New(slog.NewTextHandler(&out, nil)))
		for i := range 10_000 {
			log.With("peer", i%3).Warn("peer is down", "error", errors.New("reset"))
		}
		log.Error("the replica stops")
		if got := strings.Count(out.String(), "peer is down"); got != 30 || !strings.Contains(out.String(), "stops") {
			t.Errorf("%d lines:\n%s", got, out.String())
		}
		out.Reset()
		time.Sleep(time.Minute)
		log.Warn("peer is down")
		log.Warn("peer is down")
		if got := strings.Count(out.String(), "left_out=9970"); got != 1 {
			t.Errorf("after a minute:\n%s", out.String())
		}
		out.Reset()
		for i := range 1000 {
			log.Info(fmt.Sprint("message ", i))
		}
		if got := strings.Count(out.String(), "\n"); got != 1000 {
			t.Errorf("%d of 1000 different messages", got)
		}
	})
}
