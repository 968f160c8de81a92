package data

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

// parseScript parses a transaction in JSON or in lines of text. Errors begin with FILE:LINE:COLUMN, like those of
// compilers.
func parseScript(name string, content []byte) (kvjson.Txn, error) {
	var s kvjson.Txn
	if trimmed := bytes.TrimSpace(content); len(trimmed) > 0 && trimmed[0] == '{' {
		return parseJSON(name, content)
	}
	number := 0
	for line := range strings.Lines(string(content)) {
		number++
		if column, err := parseLine(&s, line); err != nil {
			return kvjson.Txn{}, cli.UsageErrorf("%s:%d:%d: %v", name, number, column, err)
		}
	}
	return s, validateScript(name, &s)
}

func parseJSON(name string, content []byte) (kvjson.Txn, error) {
	var s kvjson.Txn
	decoder := json.NewDecoder(bytes.NewReader(content))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(&s)
	if err == nil {
		if rest := bytes.TrimLeft(content[decoder.InputOffset():], " \t\r\n"); len(rest) > 0 {
			return kvjson.Txn{}, cli.UsageErrorf("%s:%s: unexpected data after the closing brace", name,
				positionOf(content, int64(len(content)-len(rest)+1)))
		}
		return s, validateScript(name, &s)
	}
	offset := decoder.InputOffset()
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		offset = syntax.Offset
	} else if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		offset = wrong.Offset
	}
	return kvjson.Txn{}, cli.UsageErrorf("%s:%s: invalid JSON: %v", name, positionOf(content, offset), err)
}

// positionOf returns the position of a byte as LINE:COLUMN. Both count from 1.
func positionOf(content []byte, offset int64) string {
	before := content[:min(max(offset, 0), int64(len(content)))]
	begin := bytes.LastIndexByte(before, '\n') + 1
	return fmt.Sprintf("%d:%d", bytes.Count(before, []byte("\n"))+1, max(utf8.RuneCount(before[begin:]), 1))
}

func validateScript(name string, s *kvjson.Txn) error {
	if err := s.Validate(); err != nil {
		return cli.UsageErrorf("%s: %v", name, err)
	}
	return nil
}
