package prompt

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/peterh/liner"
	"golang.org/x/term"
)

// Candidate is a possible completion.
type Candidate struct {
	Text          string
	IsPartialWord bool // whether the word is incomplete, so that no space follows
}

// Completer returns the candidates for the last word. words contains the previous ones.
type Completer func(words []string, last string) []Candidate

// Terminal reads lines from the terminal of this process. The terminal is only in raw mode while a line is being read,
// so at all other times Ctrl-C sends a signal and child processes can use it. A Terminal is not safe for concurrent
// use.
type Terminal struct {
	editor              *liner.State
	history             *History
	complete            Completer
	normalMode, rawMode liner.ModeApplier
}

// IsTerminal reports whether a file is a terminal.
func IsTerminal(file *os.File) bool { return term.IsTerminal(int(file.Fd())) }

// OpenTerminal returns a Terminal on standard input and output, which must be a terminal. The caller must close it.
func OpenTerminal(history *History, complete Completer) (*Terminal, error) {
	normalMode, err := liner.TerminalMode()
	if err != nil {
		return nil, fmt.Errorf("open the terminal: %w", err)
	}
	editor := liner.NewLiner() // switches to raw mode
	editor.SetCtrlCAborts(true)
	editor.SetTabCompletionStyle(liner.TabPrints)
	rawMode, err := liner.TerminalMode()
	if err = errors.Join(err, normalMode.ApplyMode()); err != nil {
		return nil, errors.Join(fmt.Errorf("open the terminal: %w", err), editor.Close())
	}
	return &Terminal{editor: editor, history: history, complete: complete, normalMode: normalMode, rawMode: rawMode}, nil
}

// Close releases the terminal.
func (t *Terminal) Close() error { return t.editor.Close() }

// ReadLine implements LineReader.
func (t *Terminal) ReadLine(prompt string) (string, error) {
	t.editor.ClearHistory()
	for _, line := range t.history.lines {
		t.editor.AppendHistory(line)
	}
	line, err := t.read(prompt, t.complete.completeWord)
	if err == nil {
		t.history.Add(line)
	}
	return line, err
}

// ReadContinuation implements LineReader.
func (t *Terminal) ReadContinuation(prompt string) (string, error) { return t.read(prompt, nil) }

func (t *Terminal) read(prompt string, complete liner.WordCompleter) (string, error) {
	t.editor.SetWordCompleter(complete)
	if err := t.rawMode.ApplyMode(); err != nil {
		return "", fmt.Errorf("switch the terminal to raw mode: %w", err)
	}
	line, err := t.editor.Prompt(prompt)
	if err := t.normalMode.ApplyMode(); err != nil {
		return "", fmt.Errorf("restore the terminal: %w", err)
	}
	if errors.Is(err, liner.ErrPromptAborted) {
		return "", ErrInterrupted
	}
	return line, err
}

// completeWord is a liner.WordCompleter: it returns the replacements for the word before the cursor, and the text
// around that word. The cursor counts runes.
func (complete Completer) completeWord(line string, cursor int) (head string, replacements []string, tail string) {
	runes := []rune(line)
	head, tail = string(runes[:cursor]), string(runes[cursor:])
	words, last, ok := SplitAtCursor(head)
	if !ok {
		return head, nil, tail
	}
	candidates := complete(words, last.Text)
	candidates = slices.DeleteFunc(candidates, func(c Candidate) bool { return !strings.HasPrefix(c.Text, last.Text) })
	slices.SortFunc(candidates, func(a, b Candidate) int { return cmp.Compare(a.Text, b.Text) })
	return head[:last.Start], quoteCandidates(slices.Compact(candidates), last.OpenQuote), tail
}

// quoteCandidates escapes candidates, so that text from a cluster can neither add words nor control the terminal. All
// get the same quotes, because the editor inserts their common prefix. The quote of a partial word stays open.
func quoteCandidates(candidates []Candidate, openQuote byte) (quoted []string) {
	escape := slices.ContainsFunc(candidates, func(c Candidate) bool { return Quote(c.Text) != c.Text })
	for _, c := range candidates {
		text, closingQuote := c.Text, ""
		switch {
		case escape:
			text, closingQuote = strings.TrimSuffix(strconv.Quote(text), `"`), `"`
		case openQuote != 0:
			text, closingQuote = string(openQuote)+text, string(openQuote)
		}
		if !c.IsPartialWord {
			text += closingQuote + " "
		}
		quoted = append(quoted, text)
	}
	return quoted
}
