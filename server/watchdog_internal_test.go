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
