package server

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHangShowsWhereTheWriterIs(t *testing.T) {
	w := newDiskWriter()
	go w.run(func() {})
	defer w.stop()
	var output strings.Builder
	w.start(func() { logHang(slog.New(slog.NewTextHandler(&output, nil)), time.Minute) })
	w.wait()
	require.Regexp(t, `writer="goroutine .*TestHangShowsWhereTheWriterIs`, output.String())
}

func TestLogTellsCatchingUpFromAHang(t *testing.T) {
	var output strings.Builder
	log, now := overdueLog{log: slog.New(slog.NewTextHandler(&output, nil))}, time.Duration(0)
	check := func(seconds int, status Status) string {
		output.Reset()
		for range seconds {
			now += time.Second
			log.update(now, &status)
		}
		return output.String()
	}
	merging := Status{BusyMS: 6000}
	merging.Transfer.MergedBytes, merging.Transfer.MergeTotalBytes = 5<<20, 2<<30

	require.Empty(t, check(1, Status{HangsMS: 6000})+check(1, Status{})+check(1, merging), "a process that was resumed")
	lines := check(30, merging)
	require.Equal(t, 3, strings.Count(lines, catchingUpNote))
	require.Contains(t, lines, "5 of 2048 MiB")
	require.NotContains(t, lines, hangWarning)

	require.Equal(t, 1, strings.Count(check(30, Status{HangsMS: 6000}), hangWarning), "the merge has stopped")
	lines = check(1, Status{BusyMS: 70_000})
	require.Contains(t, lines, "resolved: "+hangWarning)
	require.Contains(t, lines, busyWarning)
}
