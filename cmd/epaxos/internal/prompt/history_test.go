package prompt

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func linesOf(h *History) []string {
	var all []string
	for i := range h.Len() {
		all = append(all, h.At(i))
	}
	return all
}

func mustOpenHistory(t *testing.T, path string) *History {
	t.Helper()
	h, err := OpenHistory(path)
	require.NoError(t, err)
	return h
}

func TestHistory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "new", "history")
	h := mustOpenHistory(t, path)
	for _, line := range []string{
		"get a", "get a", "", " put password x", "get b ", "get\x1b[2J", "get \xff", strings.Repeat("x", historyLineBytesMax+1), "get a",
	} {
		h.Add(line)
	}
	want := []string{"get a", "get b", "get a"}
	if got := linesOf(h); !slices.Equal(got, want) || h.Err() != nil {
		t.Errorf("%q, %v, want %q", got, h.Err(), want)
	}
	other := mustOpenHistory(t, path)
	other.Add("from another shell")
	h.Add("get c")
	if got := linesOf(mustOpenHistory(t, path)); !slices.Equal(got, append([]string{"get c", "from another shell"}, want...)) {
		t.Errorf("read again: %q", got)
	}
	info, err := os.Stat(path)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v: others can read it", info.Mode(), err)
	}
}

// TestHistoryIsBounded checks that neither the memory nor the file grows without limit.
func TestHistoryIsBounded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "history")
	h := mustOpenHistory(t, path)
	for i := range 2 * historyLinesMax {
		h.Add(fmt.Sprintf("get %d", i))
	}
	if h.Len() != historyLinesMax {
		t.Errorf("%d lines in memory", h.Len())
	}
	again := mustOpenHistory(t, path)
	content, err := os.ReadFile(path)
	if err != nil || strings.Count(string(content), "\n") != historyLinesMax || !slices.Equal(linesOf(again), linesOf(h)) {
		t.Errorf("%d bytes in the file, %v; the latest of %d is %q", len(content), err, again.Len(), again.At(0))
	}
	require.NoError(t, os.WriteFile(path, []byte(strings.Repeat("x", 2*historyBytesMax)+"\nget a\n"), 0o644))
	if got := linesOf(mustOpenHistory(t, path)); !slices.Equal(got, []string{"get a"}) {
		t.Errorf("%d lines from a file that is too long", len(got))
	}
	if info, err := os.Stat(path); err != nil || info.Size() != 6 || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
}

// TestHistoryWithoutFile checks that the history still works in memory if the file cannot be used.
func TestHistoryWithoutFile(t *testing.T) {
	dir := t.TempDir()
	for _, path := range []string{dir, filepath.Join(dir, "file", "history")} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, "file"), nil, 0o600))
		h, err := OpenHistory(path)
		if err == nil {
			t.Errorf("no error for %s", path)
		}
		h.Add("get a")
		if h.Len() != 1 || h.Err() != nil {
			t.Errorf("%d lines, %v", h.Len(), h.Err())
		}
	}
}
