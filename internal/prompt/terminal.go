package prompt

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/term"
)

// Candidate is a possible completion.
type Candidate struct {
	Text    string
	About   string // short description; may be empty
	Partial bool   // the word is not complete, so no space follows
}

// Completer returns the candidates for the last word. words contains the previous ones.
type Completer func(words []string, last string) []Candidate

// Terminal reads lines from a terminal, which is only in raw mode while a line is being read. This ensures that
// Ctrl-C sends a signal at all other times. A Terminal is not safe for concurrent use.
type Terminal struct {
	keys     *keys
	editor   *term.Terminal
	history  *History
	complete Completer
	raw      func() (restore func() error, err error)
	width    func() int
	quiet    bool // the line continues the previous one
}

func IsTerminal(file *os.File) bool { return term.IsTerminal(int(file.Fd())) }

// NewTerminal returns a Terminal that reads from in and writes to out. The history must not be nil.
func NewTerminal(in, out *os.File, history *History, complete Completer) *Terminal {
	fd := int(in.Fd())
	t := newTerminal(in, out, history, complete)
	t.raw = func() (func() error, error) {
		state, err := term.MakeRaw(fd)
		if err != nil {
			return nil, fmt.Errorf("switch the terminal to raw mode: %w", err)
		}
		return func() error { return term.Restore(fd, state) }, nil
	}
	t.width = func() int {
		width, height, err := term.GetSize(int(out.Fd()))
		if err != nil || width <= 0 {
			return widthDefault
		}
		_ = t.editor.SetSize(width, height) // the error is about redrawing
		return width
	}
	return t
}

const widthDefault = 80

func newTerminal(in io.Reader, out io.Writer, history *History, complete Completer) *Terminal {
	t := &Terminal{keys: &keys{in: in}, history: history, complete: complete}
	t.editor = term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{t.keys, out}, "")
	t.editor.History = (*recent)(t)
	t.editor.AutoCompleteCallback = t.key
	t.raw = func() (func() error, error) { return func() error { return nil }, nil }
	t.width = func() int { return widthDefault }
	return t
}

// ReadLine implements Lines.
func (t *Terminal) ReadLine(prompt string) (string, error) { return t.read(prompt, false) }

// ReadContinuation implements Lines.
func (t *Terminal) ReadContinuation(prompt string) (string, error) { return t.read(prompt, true) }

func (t *Terminal) read(prompt string, quiet bool) (string, error) {
	restore, err := t.raw()
	if err != nil {
		return "", err
	}
	t.quiet = quiet
	t.keys.interrupted = false
	t.width()
	t.editor.SetPrompt(prompt)
	line, err := t.editor.ReadLine()
	if failed := restore(); failed != nil {
		return "", fmt.Errorf("restore the terminal: %w", failed)
	}
	switch {
	case err != nil && !errors.Is(err, term.ErrPasteIndicator): // pasted lines are valid
		return "", err
	case t.keys.interrupted:
		return "", ErrInterrupted
	}
	return line, nil
}

// recent provides the history to the editor.
type recent Terminal

func (r *recent) Add(line string) {
	if !r.quiet && !r.keys.interrupted {
		r.history.Add(line)
	}
}

func (r *recent) Len() int { return r.history.Len() }

func (r *recent) At(i int) string { return r.history.At(i) }

// keys passes the input to the editor. For the editor, Ctrl-C would be the end of all input. To avoid this, we
// replace it with a visible mark and the end of the line, and set interrupted. Input after the end of the line has to
// wait here until the next line is read. Otherwise, we would not know which line Ctrl-C belongs to.
type keys struct {
	in          io.Reader
	ahead       []byte
	interrupted bool
}

const (
	ctrlC = 3
	ctrlE = 5 // moves to the end of the line
	enter = '\r'

	roomMin = 4 // length of the replacement for Ctrl-C
)

func (k *keys) Read(p []byte) (int, error) {
	// The editor's buffer is full if it is waiting for the end of a control sequence that never ends, so we have to end
	// it here.
	if len(p) < 2*roomMin {
		return copy(p, "~"), nil
	}
	p = p[:len(p)-roomMin]
	if len(k.ahead) == 0 {
		buffer := make([]byte, 256)
		n, err := k.in.Read(buffer)
		if n == 0 {
			return 0, err
		}
		k.ahead = buffer[:n]
	}
	end := bytes.IndexFunc(k.ahead, func(r rune) bool { return r == ctrlC || r == enter || r == '\n' })
	switch {
	case end == 0 && k.ahead[0] == ctrlC:
		k.ahead = k.ahead[1:]
		k.interrupted = true
		return copy(p, []byte{ctrlE, '^', 'C', enter}), nil
	case end == 0:
		end = 1
	case end < 0:
		end = len(k.ahead)
	}
	n := copy(p, k.ahead[:end])
	k.ahead = k.ahead[n:]
	return n, nil
}

// key handles keys that the editor does not support.
func (t *Terminal) key(line string, pos int, key rune) (string, int, bool) {
	if key != '\t' || t.quiet || t.complete == nil {
		return "", 0, false
	}
	words, last, ok := SplitAtCursor(line[:pos])
	if !ok {
		return "", 0, false
	}
	candidates := t.complete(words, last.Text)
	candidates = slices.DeleteFunc(candidates, func(c Candidate) bool { return !strings.HasPrefix(c.Text, last.Text) })
	slices.SortFunc(candidates, func(a, b Candidate) int { return cmp.Compare(a.Text, b.Text) })
	candidates = slices.CompactFunc(candidates, func(a, b Candidate) bool { return a.Text == b.Text })
	if len(candidates) == 0 {
		return "", 0, false
	}
	text := commonPrefix(candidates)
	if len(candidates) > 1 && text == last.Text {
		t.list(candidates)
		return line, pos, true
	}
	text = requote(text, last.Quote, len(candidates) == 1 && !candidates[0].Partial)
	return line[:last.Start] + text + line[pos:], last.Start + len(text), true
}

// requote quotes a word, or the beginning of a word if whole is false.
func requote(text string, quote byte, whole bool) string {
	text = Quote(text)
	if text[0] != '"' && quote != 0 {
		text = string(quote) + text + string(quote)
	}
	if whole {
		return text + " "
	}
	if text[0] == '"' || quote != 0 {
		return text[:len(text)-1]
	}
	return text
}

// commonPrefix returns the longest common prefix of sorted candidates.
func commonPrefix(candidates []Candidate) string {
	first, last := candidates[0].Text, candidates[len(candidates)-1].Text // these differ the most
	n := 0
	for n < min(len(first), len(last)) && first[n] == last[n] {
		n++
	}
	for n > 0 && n < len(first) && !utf8.RuneStart(first[n]) {
		n--
	}
	return first[:n]
}

// list shows the candidates above the line.
func (t *Terminal) list(candidates []Candidate) {
	var text strings.Builder
	widest, about := 0, false
	for _, c := range candidates {
		widest = max(widest, utf8.RuneCountInString(visible(c.Text)))
		about = about || c.About != ""
	}
	columns, width := 1, t.width()
	if !about {
		columns = max(1, width/(widest+2))
	}
	for i, c := range candidates {
		shown := visible(c.Text)
		padding := strings.Repeat(" ", widest+2-utf8.RuneCountInString(shown))
		switch {
		case about && c.About != "":
			text.WriteString(cut(shown+padding+visible(c.About), width-1) + "\n")
		case (i+1)%columns == 0 || i+1 == len(candidates):
			text.WriteString(cut(shown, width-1) + "\n")
		default:
			text.WriteString(shown + padding)
		}
	}
	_, _ = t.editor.Write([]byte(text.String())) // the next read reports errors
}

// visible replaces control characters, because text from a cluster must not be able to control the terminal.
func visible(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, text)
}

func cut(text string, width int) string {
	if runes := []rune(text); len(runes) > max(width, 1) {
		return string(runes[:max(width, 1)-1]) + "…"
	}
	return text
}
