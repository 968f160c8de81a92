package prompt

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"
)

// ErrInterrupted is returned if Ctrl-C was pressed while reading a line.
var ErrInterrupted = errors.New("interrupted")

type Lines interface {
	// Line shows a prompt and returns the next line without its line ending. The prompt is only visible in a terminal.
	// io.EOF is returned at the end of the input or if Ctrl-D is pressed on an empty line, and ErrInterrupted after
	// Ctrl-C.
	Line(prompt string) (string, error)
	// Continue is like Line, but reads the continuation of the previous line. There is no completion, and the line is not
	// added to the history.
	Continue(prompt string) (string, error)
}

// LongestLine is the maximum length of a line for Plain, in bytes.
const LongestLine = 1 << 20

// Plain reads lines from a file or pipe, without showing prompts.
func Plain(in io.Reader) Lines { return &plain{in: bufio.NewReader(in)} }

type plain struct{ in *bufio.Reader }

func (p *plain) Continue(prompt string) (string, error) { return p.Line(prompt) }

func (p *plain) Line(string) (string, error) {
	var line strings.Builder
	for {
		part, err := p.in.ReadSlice('\n')
		if line.Len()+len(part) > LongestLine {
			return "", fmt.Errorf("a line is longer than %d bytes", LongestLine)
		}
		line.Write(part)
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			continue
		case errors.Is(err, io.EOF) && line.Len() > 0: // the last line may have no line ending
		case err != nil:
			return "", err
		}
		return strings.TrimSuffix(strings.TrimSuffix(line.String(), "\n"), "\r"), nil
	}
}

func ignoreEnd(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
