package redis

import (
	"bufio"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

const (
	argumentOverheadBytes = 32 // memory for an argument, in addition to its length
)

// A reply is nil, an int64, a string or []byte (both are bulk strings), a []reply, or one of the following types.
type reply = any

type (
	simpleString string
	respError    string  // starts with a code, such as ERR
	mapReply     []reply // a map, as alternating keys and values
	nullArray    struct{}
)

const (
	statusOK = simpleString("OK")

	errSyntax     = respError("ERR syntax error")
	errNotInteger = respError("ERR value is not an integer or out of range")
)

func (e respError) Error() string { return string(e) }

func respErrorf(format string, args ...any) respError { return respError(fmt.Sprintf(format, args...)) }

// boolToInt converts a condition to the integer 0 or 1.
func boolToInt(condition bool) int64 {
	if condition {
		return 1
	}
	return 0
}

// parseInt parses a decimal integer as strictly as Redis: it rejects plus signs and leading zeros.
func parseInt(text string) (int64, bool) {
	n, err := strconv.ParseInt(text, 10, 64)
	return n, err == nil && (text == "0" || strings.TrimPrefix(text, "-")[0] > '0')
}

// readCommand returns the arguments of the next command. There are none if the client sent an empty line. Memory is
// allocated as the bytes arrive, whatever lengths the client has announced. Invalid input returns a respError.
// It calls onArg after each argument of an array.
func readCommand(r *bufio.Reader, onArg func()) ([]string, error) {
	line, err := readLine(r)
	if err != nil {
		return nil, err
	}
	if !strings.HasPrefix(line, "*") {
		return splitInline(line, inlineArgumentsMax)
	}
	count, ok := parseInt(line[1:])
	if !ok || count > argumentsMax {
		return nil, respErrorf("ERR Protocol error: invalid multibulk length: a command can have %d arguments", argumentsMax)
	}
	args := make([]string, 0, min(max(count, 0), 8))
	room := commandBytesMax
	for range count {
		arg, err := readBulk(r, room)
		if err != nil {
			return nil, err
		}
		room -= len(arg)
		args = append(args, arg)
		onArg()
	}
	return args, nil
}

func readLine(r *bufio.Reader) (string, error) {
	var line strings.Builder
	for {
		part, err := r.ReadSlice('\n')
		if line.Len()+len(part) > lineBytesMax {
			return "", respErrorf("ERR Protocol error: too big inline request: a line can have %d KiB", lineBytesMax>>10)
		}
		line.Write(part)
		if !errors.Is(err, bufio.ErrBufferFull) {
			return strings.TrimSuffix(strings.TrimSuffix(line.String(), "\n"), "\r"), err
		}
	}
}

func readBulk(r *bufio.Reader, room int) (string, error) {
	line, err := readLine(r)
	if err != nil {
		return "", err
	}
	if !strings.HasPrefix(line, "$") {
		return "", respErrorf("ERR Protocol error: expected '$', got '%.1s'", line)
	}
	length, ok := parseInt(line[1:])
	if !ok || length < 0 {
		return "", respError("ERR Protocol error: invalid bulk length")
	}
	if length > int64(room) {
		return "", respErrorf("ERR Protocol error: invalid bulk length: a command can have %d MiB", commandBytesMax>>20)
	}
	var bulk strings.Builder
	for bulk.Len() < int(length) {
		part, err := r.Peek(min(int(length)-bulk.Len(), r.Size()))
		if err != nil {
			return "", err
		}
		bulk.Grow(len(part))
		bulk.Write(part)
		_, _ = r.Discard(len(part))
	}
	if line, err = readLine(r); err == nil && line != "" {
		err = respError("ERR Protocol error: a bulk string is longer than announced")
	}
	return bulk.String(), err
}

// splitInline splits a command that was typed by hand. Arguments can be quoted. They are copies, because our
// limits only count their lengths, and not that of the line.
func splitInline(line string, argsMax int) ([]string, error) {
	var args []string
	for {
		line = strings.TrimLeft(line, " \t")
		if line == "" {
			return args, nil
		}
		if len(args) == argsMax {
			return nil, respErrorf("ERR Protocol error: an inline command can have %d arguments", argsMax)
		}
		end := strings.IndexAny(line, " \t\"'")
		if end < 0 {
			return append(args, strings.Clone(line)), nil
		}
		arg := line[:end]
		line = line[end:]
		if line[0] == '"' || line[0] == '\'' {
			quoted, rest, ok := unquote(line)
			if !ok || rest != "" && rest[0] != ' ' && rest[0] != '\t' {
				return nil, respError("ERR Protocol error: unbalanced quotes in request")
			}
			arg, line = arg+quoted, rest
		}
		args = append(args, strings.Clone(arg))
	}
}

func unquote(text string) (quoted, rest string, ok bool) {
	var out []byte
	quote, rest := text[0], text[1:]
	for rest != "" && rest[0] != quote {
		if len(rest) > 1 && rest[0] == '\\' && (quote == '"' || rest[1] == quote) {
			if c, _, tail, err := strconv.UnquoteChar(rest, quote); err == nil && strings.Contains("xnrtba", rest[1:2]) {
				out, rest = append(out, byte(c)), tail
				continue
			}
			rest = rest[1:]
		}
		out, rest = append(out, rest[0]), rest[1:]
	}
	rest, ok = strings.CutPrefix(rest, text[:1])
	return string(out), rest, ok
}

// encoder writes replies. Flush returns the first error.
type encoder struct {
	*bufio.Writer
	resp3   bool
	onError func(respError) // is called for each error, also inside another reply
}

// newlineReplacer prevents a text from ending its reply early, and so from forging the next one.
var newlineReplacer = strings.NewReplacer("\r", " ", "\n", " ")

func (e encoder) encode(r reply) {
	switch r := r.(type) {
	case nil:
		e.writeNull('$')
	case nullArray:
		e.writeNull('*')
	case simpleString:
		e.writeLine("+", newlineReplacer.Replace(string(r)))
	case respError:
		e.onError(r)
		e.writeLine("-", newlineReplacer.Replace(string(r)))
	case int64:
		e.writeNumber(':', r)
	case string:
		e.writeNumber('$', int64(len(r)))
		e.writeLine("", r)
	case []byte:
		e.writeNumber('$', int64(len(r)))
		e.Write(r)
		e.WriteString("\r\n")
	case []reply:
		e.writeAggregate('*', len(r), r)
	case mapReply:
		if e.resp3 {
			e.writeAggregate('%', len(r)/2, r)
		} else {
			e.writeAggregate('*', len(r), r)
		}
	default:
		e.encode(respErrorf("ERR internal error: a reply has the type %T", r))
	}
}

func (e encoder) writeAggregate(kind byte, length int, elements []reply) {
	e.writeNumber(kind, int64(length))
	for _, element := range elements {
		e.encode(element)
	}
}

func (e encoder) writeNull(kind byte) {
	if e.resp3 {
		e.writeLine("_", "")
	} else {
		e.writeNumber(kind, -1)
	}
}

func (e encoder) writeNumber(kind byte, n int64) {
	e.Write(append(strconv.AppendInt(append(e.AvailableBuffer(), kind), n, 10), '\r', '\n'))
}

func (e encoder) writeLine(kind, text string) {
	e.WriteString(kind)
	e.WriteString(text)
	e.WriteString("\r\n")
}
