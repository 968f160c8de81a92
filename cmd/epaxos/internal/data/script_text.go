package data

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

// syntaxError is an error in one word of a line, or at the end of the line if there is no such word.
type syntaxError struct {
	wordIndex int // position in the line, counted from 0
	text      string
}

func (e *syntaxError) Error() string { return e.text }

func syntaxErrorf(word int, format string, args ...any) error {
	return &syntaxError{word, fmt.Sprintf(format, args...)}
}

// parseTxnLine adds the condition or operation in a line to s. If it fails, column is the position of the error,
// counted from 1.
func parseTxnLine(s *kvjson.Txn, line string) (column int, err error) {
	words, columns, err := splitWords(line)
	if err == nil && len(words) > 0 {
		err = parseWords(s, words)
	}
	if err == nil {
		return 0, nil
	}
	if m, ok := errors.AsType[*syntaxError](err); ok && m.wordIndex < len(columns) {
		return columns[m.wordIndex], err
	}
	return utf8.RuneCountInString(strings.TrimRightFunc(line, unicode.IsSpace)) + 1, err
}

func parseWords(s *kvjson.Txn, words []string) error {
	switch words[0] {
	case "then", "else":
		one, err := parseOp(words)
		if err != nil {
			return err
		} else if one.Name == "expire" {
			return syntaxErrorf(1, `expire needs a transaction in JSON, which has "ttl_s"`)
		}
		if words[0] == "then" {
			s.Then = append(s.Then, one)
		} else {
			s.Else = append(s.Else, one)
		}
		return nil
	}
	c, err := parseCondition(words)
	switch {
	case err != nil:
		return err
	case len(s.Then)+len(s.Else) > 0:
		return syntaxErrorf(0, "a condition applies to the whole transaction, so it must come before all operations")
	}
	s.If = append(s.If, c)
	return nil
}

func parseCondition(words []string) (kvjson.Condition, error) {
	need := 4
	switch words[0] {
	case "if", "if-bytes", "if-version", "if-count", "if-lease":
	case "if-exists", "if-absent":
		need = 2
	default:
		return kvjson.Condition{}, syntaxErrorf(0,
			"unknown word %q: must be then, else, if, if-bytes, if-version, if-exists, if-absent, "+
				"if-count or if-lease", words[0])
	}
	if len(words) != need {
		return kvjson.Condition{}, syntaxErrorf(min(need, len(words)),
			"wrong number of arguments: %s requires %s; quote words "+
				"that contain spaces", words[0], cli.Choose(need == 2, "a key", "a key, a relation and a value"))
	}
	key := kvjson.Key(words[1])
	switch words[0] {
	case "if-exists":
		return kvjson.Condition{Key: key, Exists: new(true)}, nil
	case "if-absent":
		return kvjson.Condition{Key: key, Exists: new(false)}, nil
	}
	if _, known := kvjson.Relations[words[2]]; !known {
		return kvjson.Condition{}, syntaxErrorf(2, "relation %q: must be =, !=, <, <=, > or >=", words[2])
	}
	switch words[0] {
	case "if-lease":
		return kvjson.Condition{Key: key, Relation: words[2], Lease: &words[3]}, nil
	case "if":
		number, err := strconv.ParseInt(words[3], 10, 64)
		if words[2] != "=" && words[2] != "!=" {
			if err != nil {
				return kvjson.Condition{}, syntaxErrorf(3, "%s compares whole numbers of 64 bits, and %.60q is none: "+
					"count in cents, for example, or compare texts with if-bytes", words[2], words[3])
			}
			return kvjson.Condition{Key: key, Relation: words[2], Number: &number}, nil
		}
		fallthrough
	case "if-bytes":
		return kvjson.Condition{Key: key, Relation: words[2], Value: kvjson.NewValue([]byte(words[3]))}, nil
	}
	number, err := strconv.ParseUint(words[3], 10, 64)
	switch {
	case err != nil:
		return kvjson.Condition{}, syntaxErrorf(3, "%s %q is not a whole number",
			strings.TrimPrefix(words[0], "if-"), words[3])
	case words[0] == "if-count":
		return kvjson.Condition{Prefix: &key, Relation: words[2], Count: &number}, nil
	default:
		return kvjson.Condition{Key: key, Relation: words[2], Version: &number}, nil
	}
}

// parseOp parses an operation, which begins with "then" or "else".
func parseOp(words []string) (kvjson.Op, error) {
	if len(words) == 1 {
		return kvjson.Op{}, syntaxErrorf(1, "missing operation: must be one of %s", kvjson.OpNames())
	}
	s := kvjson.Op{Name: words[1]}
	kind, known := kvjson.OpKinds[s.Name]
	if !known {
		return kvjson.Op{}, syntaxErrorf(1, "unknown operation %q: must be one of %s", s.Name, kvjson.OpNames())
	}
	if kind.Has("lease") && len(words) == 6 && words[4] == "under" {
		s.Lease, words = &words[5], words[:4]
	}
	if last := len(words) - 1; kind.Has("reverse") && last >= 3 && words[last] == "reverse" {
		s.Reverse, words = true, words[:last]
	}
	least, most := 3, 3
	if kind.Has("value") {
		least, most = 4, 4
	} else if kind.Has("delta") || kind.Has("limit") {
		most = 4
	}
	if len(words) < least || len(words) > most {
		return kvjson.Op{}, syntaxErrorf(min(most, len(words)),
			"wrong number of arguments for %s: see \"epaxos txn --help\"; "+
				"quote words that contain spaces", s.Name)
	}
	if kind.Has("prefix") {
		s.Prefix = new(kvjson.Key(words[2]))
	} else {
		s.Key = kvjson.Key(words[2])
	}
	if len(words) == 3 {
		return s, nil
	}
	if kind.Has("value") {
		s.Value = kvjson.NewValue([]byte(words[3]))
		return s, nil
	}
	number, err := strconv.ParseInt(words[3], 10, 64)
	switch {
	case err != nil:
		return kvjson.Op{}, syntaxErrorf(3, "%q is not a whole number", words[3])
	case kind.Has("delta"):
		s.Delta = &number
	case number < 0:
		return kvjson.Op{}, syntaxErrorf(3, "%s does not support limit %d", s.Name, number)
	default:
		s.Limit = new(int(number))
	}
	return s, nil
}

// splitWords returns the words of a line and their columns, counted from 1. Quoted words can contain any characters,
// and # begins a comment.
func splitWords(line string) (words []string, columns []int, err error) {
	whole := line
	for {
		line = strings.TrimLeftFunc(line, unicode.IsSpace)
		if line == "" || line[0] == '#' {
			return words, columns, nil
		}
		columns = append(columns, utf8.RuneCountInString(whole[:len(whole)-len(line)])+1)
		if first, _ := utf8.DecodeRuneInString(line); first != '"' && unicode.Is(unicode.Quotation_Mark, first) {
			return nil, columns, syntaxErrorf(len(words), `%c would be a part of the word: only "these" quotes work`, first)
		}
		if line[0] != '"' {
			end := strings.IndexFunc(line, unicode.IsSpace)
			if end < 0 {
				end = len(line)
			}
			words, line = append(words, line[:end]), line[end:]
			continue
		}
		quoted, err := strconv.QuotedPrefix(line)
		if err != nil {
			return nil, columns, syntaxErrorf(len(words), "%s is not a valid quoted string",
				strings.TrimSpace(line))
		}
		word, err := strconv.Unquote(quoted)
		if err != nil {
			return nil, columns, syntaxErrorf(len(words), "%s is not a valid quoted string: %v", quoted, err)
		}
		line = line[len(quoted):]
		if line != "" && !strings.ContainsRune(" \t\r\n", rune(line[0])) {
			return nil, columns, syntaxErrorf(len(words), "missing space between %s and %q", quoted, line[:1])
		}
		words = append(words, word)
	}
}
