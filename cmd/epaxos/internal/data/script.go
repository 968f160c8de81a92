package data

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/internal/strictjson"
)

// parseTxn parses a transaction in JSON or in lines of text. Errors begin with FILE:LINE:COLUMN, like those of
// compilers.
func parseTxn(name string, content []byte) (kvjson.Txn, error) {
	var s kvjson.Txn
	if trimmed := bytes.TrimSpace(content); len(trimmed) > 0 && trimmed[0] == '{' {
		return parseTxnJSON(name, content)
	}
	number := 0
	for line := range strings.Lines(string(content)) {
		number++
		if column, err := parseTxnLine(&s, line); err != nil {
			return kvjson.Txn{}, cli.UsageErrorf("%s:%d:%d: %v", name, number, column, err)
		}
	}
	return s, validateTxn(name, &s)
}

func parseTxnJSON(name string, content []byte) (kvjson.Txn, error) {
	var s kvjson.Txn
	if e, ok := errors.AsType[*strictjson.Error](kvjson.Decode(content, &s)); ok {
		return kvjson.Txn{}, cli.UsageErrorf("%s:%s: invalid JSON: %v", name, positionOf(content, e.Offset+1), e)
	}
	return s, validateTxn(name, &s)
}

// positionOf returns the position of a byte as LINE:COLUMN. Both count from 1.
func positionOf(content []byte, offset int64) string {
	before := content[:min(max(offset, 0), int64(len(content)))]
	begin := bytes.LastIndexByte(before, '\n') + 1
	return fmt.Sprintf("%d:%d", bytes.Count(before, []byte("\n"))+1, max(utf8.RuneCount(before[begin:]), 1))
}

func validateTxn(name string, s *kvjson.Txn) error {
	if err := s.Validate(); err != nil {
		return cli.UsageErrorf("%s: %v", name, err)
	}
	return nil
}
