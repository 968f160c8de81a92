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

// LineReader is a source of lines: a terminal, a file or a pipe.
type LineReader interface {
	// ReadLine shows a prompt and returns the next line without its line ending. The prompt is only visible in a terminal.
	// io.EOF is returned at the end of the input or if Ctrl-D is pressed on an empty line, and ErrInterrupted after
	// Ctrl-C.
	ReadLine(prompt string) (string, error)
	// ReadContinuation is like ReadLine, but reads the continuation of the previous line. There is no completion, and the
	// line is not added to the history.
	ReadContinuation(prompt string) (string, error)
}

// LineBytesMax is the maximum length of a line for NewPlainReader, in bytes.
const LineBytesMax = 1 << 20

// NewPlainReader reads lines from a file or pipe, without showing prompts.
func NewPlainReader(in io.Reader) LineReader { return &plainReader{in: bufio.NewReader(in)} }

type plainReader struct{ in *bufio.Reader }

func (p *plainReader) ReadContinuation(prompt string) (string, error) { return p.ReadLine(prompt) }

func (p *plainReader) ReadLine(string) (string, error) {
	var line strings.Builder
	for {
		part, err := p.in.ReadSlice('\n')
		if line.Len()+len(part) > LineBytesMax {
			return "", fmt.Errorf("a line is longer than %d bytes", LineBytesMax)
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

func ignoreEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
