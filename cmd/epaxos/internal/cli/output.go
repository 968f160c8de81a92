package cli

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"
)

// checkedWriter is the standard output of a command. It remembers the first error.
type checkedWriter struct {
	w   io.Writer
	mu  sync.Mutex
	err error // the first error of w
}

func (w *checkedWriter) Write(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil // skip it, because a full device fails even an empty write
	}
	n, err := w.w.Write(p)
	if err != nil {
		w.mu.Lock()
		w.err = cmp.Or(w.err, err)
		w.mu.Unlock()
	}
	return n, err
}

func (w *checkedWriter) firstError() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

// Printable returns bytes as text that is safe to print on a terminal. Plain text isn't changed, and other text is
// converted to a quoted Go string. Different bytes never look the same.
func Printable(b []byte) string {
	s := string(b)
	plain := s != "" && utf8.ValidString(s) && !strings.HasPrefix(s, `"`) && s != "-" &&
		s == strings.TrimSpace(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
	if plain {
		return s
	}
	return strconv.Quote(s)
}

// PrintJSON writes a value as indented JSON.
func PrintJSON(out io.Writer, value any) error { return printJSON(out, value, "  ") }

// PrintJSONLine writes a value as one line of JSON.
func PrintJSONLine(out io.Writer, value any) error { return printJSON(out, value, "") }

// rawControlPattern matches the control characters that encoding/json does not escape. Terminals obey some of them.
var rawControlPattern = regexp.MustCompile(`[\x{7f}-\x{9f}]`)

// escapeRawControls replaces what rawControlPattern matches by \u escapes. It first looks for the bytes with which
// these characters begin, because the pattern alone would slow down exports.
func escapeRawControls(text []byte) []byte {
	if bytes.IndexByte(text, 0x7f) < 0 && bytes.IndexByte(text, 0xc2) < 0 {
		return text
	}
	return rawControlPattern.ReplaceAllFunc(text, func(control []byte) []byte {
		return fmt.Appendf(nil, `\u%04x`, bytes.Runes(control)[0])
	})
}

func printJSON(out io.Writer, value any, indent string) error {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", indent)
	err := encoder.Encode(value)
	if err == nil {
		_, err = out.Write(escapeRawControls(text.Bytes()))
	}
	if err != nil {
		return fmt.Errorf("write the output: %w", err)
	}
	return nil
}

// Table writes aligned columns.
type Table struct{ w *tabwriter.Writer }

// NewTable returns a table with a header row.
func NewTable(out io.Writer, head ...string) Table {
	t := Table{tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)}
	cells := make([]any, len(head))
	for i, name := range head {
		cells[i] = name
	}
	t.AddRow(cells...)
	return t
}

// AddRow adds a row. Flush reports errors.
func (t Table) AddRow(cells ...any) {
	for i, cell := range cells {
		if i > 0 {
			fmt.Fprint(t.w, "\t")
		}
		fmt.Fprint(t.w, cell)
	}
	fmt.Fprintln(t.w)
}

// Flush aligns the rows and writes them.
func (t Table) Flush() error {
	if err := t.w.Flush(); err != nil {
		return fmt.Errorf("write the output: %w", err)
	}
	return nil
}

// JoinChoices formats alternatives as "a, b or c".
func JoinChoices(formats []string) string {
	last := len(formats) - 1
	if last == 0 {
		return formats[0]
	}
	return strings.Join(formats[:last], ", ") + " or " + formats[last]
}

// Choose returns one of two texts, depending on a condition.
func Choose(yes bool, whenYes, whenNo string) string {
	if yes {
		return whenYes
	}
	return whenNo
}

// FormatMillis formats a duration, such as "70.5ms".
func FormatMillis(d time.Duration) string {
	return fmt.Sprintf("%.1fms", float64(d.Microseconds())/1000)
}

// Sanitize makes a text from a replica safe to print. It returns "-" if the text is empty.
func Sanitize(text string) string {
	if text == "" {
		return "-"
	}
	return Printable([]byte(text))
}

// Plural appends an s to a word unless n is 1.
func Plural(n int, word string) string {
	if n == 1 {
		return word
	}
	return word + "s"
}
