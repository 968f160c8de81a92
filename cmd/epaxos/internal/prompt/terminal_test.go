package prompt

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// testCompleter is a Completer for commands, and for the keys after get.
func testCompleter(words []string, _ string) []Candidate {
	if len(words) == 0 {
		return []Candidate{{Text: "get"}, {Text: "put"}, {Text: "range"}, {Text: "get"}}
	}
	return []Candidate{{Text: "jobs/", IsPartialWord: true}, {Text: "job x"}, {Text: "日本"}, {Text: "z\x1b[2J"}}
}

func TestCompleteWord(t *testing.T) {
	for input, want := range map[string][]string{ // | is the cursor
		"|":          {"get ", "put ", "range "},
		"pu| a":      {"put  a"},
		"get jobs|":  {"get jobs/"},
		"get j|":     {`get "job x" `, `get "jobs/`},
		`get job\ |`: {`get "job x" `},
		"get 'job |": {`get "job x" `},
		"get 'jobs|": {"get 'jobs/"},
		"get 語 '日|語": {"get 語 '日本' 語"},
		"get z|":     {`get "z\x1b[2J" `},
		"get x|":     nil,
		"get # j|":   nil,
	} {
		before, after, _ := strings.Cut(input, "|")
		head, got, tail := Completer(testCompleter).completeWord(before+after, utf8.RuneCountInString(before))
		for i := range got {
			got[i] = head + got[i] + tail
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", input, got, want)
		}
	}
}

func readAllLines(t *testing.T, lines LineReader) (all []string) {
	t.Helper()
	for {
		line, err := lines.ReadLine("> ")
		switch {
		case errors.Is(err, ErrInterrupted):
			all = append(all, "^C")
		case errors.Is(err, io.EOF):
			return append(all, "^D")
		case err != nil:
			t.Fatal(err)
		default:
			all = append(all, line)
		}
	}
}

func TestPlainReader(t *testing.T) {
	got := readAllLines(t, NewPlainReader(strings.NewReader("get a\r\n\n"+strings.Repeat("x", 5000)+"\nlast")))
	if want := []string{"get a", "", strings.Repeat("x", 5000), "last", "^D"}; !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
	endless := NewPlainReader(endlessReader('x'))
	if _, err := endless.ReadContinuation("> "); err == nil || errors.Is(err, io.EOF) {
		t.Errorf("a line without end: %v", err)
	}
}

type endlessReader byte

func (r endlessReader) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = byte(r)
	}
	return len(p), nil
}
