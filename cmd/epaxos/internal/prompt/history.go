package prompt

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// These are the limits of a history. Another program may have written the file, so we must never read more than this.
const (
	historyLinesMax     = 1000
	historyLineBytesMax = 4096
	historyBytesMax     = historyLinesMax * historyLineBytesMax
)

// History contains the entered lines, most recent first, and saves them in a file that only the owner can read. The
// file contains up to 1,000 lines of up to 4 KiB, oldest first. Lines are not added if they begin with a space,
// repeat the previous line, or contain control characters.
//
// Several shells can append to the same file. They see each other's lines when they are started. The zero value just
// keeps the lines in memory. A History is not safe for concurrent use.
type History struct {
	path     string // empty if there is no file
	lines    []string
	writeErr error // first error of the file; we do not write after it
}

// OpenHistory reads a history file. If it doesn't exist, the file and its directory are created. If an error is
// returned, the file cannot be used, but the returned history still works in memory.
func OpenHistory(path string) (*History, error) {
	h := &History{}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return h, fmt.Errorf("open the history: %w", err)
	}
	content, total, err := readTail(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return h, fmt.Errorf("open the history: %w", err)
	}
	for line := range strings.Lines(string(content)) {
		line = strings.TrimSuffix(line, "\n")
		if belongsInHistory(line) {
			h.lines = append(h.lines, line)
		}
	}
	h.lines = h.lines[max(0, len(h.lines)-historyLinesMax):]
	h.path = path
	if strings.Count(string(content), "\n") > historyLinesMax+historyLinesMax/10 || total > historyBytesMax {
		err = h.rewrite()
	} else {
		err = h.append("")
	}
	if err != nil {
		h.path = ""
		return h, fmt.Errorf("open the history: %w", err)
	}
	return h, nil
}

// readTail reads the last lines of a file, up to the maximum size of a history. It also returns the size of the whole
// file in bytes.
func readTail(path string) ([]byte, int64, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, 0, err
	}
	defer file.Close() // the file is only read
	info, err := file.Stat()
	if err != nil {
		return nil, 0, err
	}
	if !info.Mode().IsRegular() {
		return nil, 0, fmt.Errorf("%s is not a regular file", path)
	}
	from := max(0, info.Size()-historyBytesMax)
	content := make([]byte, info.Size()-from)
	n, err := file.ReadAt(content, from)
	content = content[:n] // may be shorter if the file was truncated in the meantime
	if from > 0 {
		_, content, _ = bytes.Cut(content, []byte("\n"))
	}
	if n > 0 {
		err = nil
	}
	return content, info.Size(), ignoreEOF(err)
}

// belongsInHistory reports whether a line is printable, not empty, within historyLineBytesMax, and does not begin with
// a space.
func belongsInHistory(line string) bool {
	return line != "" && len(line) <= historyLineBytesMax && line[0] != ' ' && utf8.ValidString(line) &&
		!strings.ContainsFunc(line, func(r rune) bool { return !unicode.IsPrint(r) && r != '\t' })
}

// Add adds a line. Err reports whether it could be saved.
func (h *History) Add(line string) {
	line = strings.TrimRightFunc(line, unicode.IsSpace)
	if !belongsInHistory(line) || len(h.lines) > 0 && h.lines[len(h.lines)-1] == line {
		return
	}
	h.lines = append(h.lines, line)
	if len(h.lines) > historyLinesMax {
		h.lines = slices.Delete(h.lines, 0, len(h.lines)-historyLinesMax)
	}
	if h.path == "" || h.writeErr != nil {
		return
	}
	h.writeErr = h.append(line + "\n")
}

// Len returns the number of lines.
func (h *History) Len() int { return len(h.lines) }

// At returns a line. Line 0 is the most recent.
func (h *History) At(i int) string { return h.lines[len(h.lines)-1-i] }

// Err returns the reason if lines are no longer being written to the file, or nil.
func (h *History) Err() error { return h.writeErr }

// append appends to the file, to which other shells may have written in the meantime.
func (h *History) append(text string) error {
	file, err := os.OpenFile(h.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	// Restrict the mode, because a file that already existed may be readable by other users.
	err = file.Chmod(0o600)
	if err == nil && text != "" {
		_, err = file.WriteString(text)
	}
	return errors.Join(err, file.Close())
}

// rewrite removes old lines from the file, which is replaced atomically.
func (h *History) rewrite() error {
	file, err := os.CreateTemp(filepath.Dir(h.path), filepath.Base(h.path)+".*") // readable only by its owner
	if err != nil {
		return err
	}
	_, err = file.WriteString(strings.Join(h.lines, "\n") + "\n")
	if err = errors.Join(err, file.Close()); err == nil {
		err = os.Rename(file.Name(), h.path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(file.Name()))
	}
	return nil
}
