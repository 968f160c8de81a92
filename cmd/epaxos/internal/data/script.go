package data

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// script is a parsed transaction.
type script struct {
	If   []condition `json:"if"`
	Then []step      `json:"then"`
	Else []step      `json:"else"`
}

// condition compares the value of a key, or whichever of number, version, existence, count and lease is set.
type condition struct {
	Key      string `json:"key"`
	Relation string `json:"relation"`
	valueJSON
	Number  *int64  `json:"number"`
	Version *uint64 `json:"version"`
	Exists  *bool   `json:"exists"`
	keyRange
	Count *uint64 `json:"count"`
	Lease string  `json:"lease"` // a lease ID, or "-" for none

	lease clients.LeaseID
}

// step is one operation in the branch "then" or "else" of a transaction.
type step struct {
	Op  string `json:"op"`
	Key string `json:"key"`
	valueJSON
	Delta *int64 `json:"delta"`
	keyRange
	Limit int    `json:"limit"`
	Lease string `json:"lease"`

	lease clients.LeaseID
}

// keyRange is a range: the keys with a prefix, or those from From up to but not including To.
type keyRange struct {
	Prefix *string `json:"prefix"`
	From   string  `json:"from"`
	To     string  `json:"to"`
}

func (r *keyRange) span() clients.Span {
	if r.Prefix != nil {
		return clients.Prefix(*r.Prefix)
	}
	return clients.Span{From: r.From, End: r.To}
}

// validate rejects a range with both a prefix and bounds, and any range if needed is false.
func (r *keyRange) validate(needed bool) error {
	bounds := r.From != "" || r.To != ""
	switch {
	case r.Prefix != nil && bounds:
		return errors.New("use either prefix, or from and to")
	case !needed && (r.Prefix != nil || bounds):
		return errors.New("does not support a range")
	}
	return nil
}

// stepKind describes a type of operation.
type stepKind struct {
	needsValue  bool // whether it requires a value
	allowsDelta bool // whether it supports a delta
	usesRange   bool // whether it uses a range instead of a key
	allowsLimit bool // whether it supports a limit
	allowsLease bool // whether it supports a lease
	newOp       func(s *step) clients.Op
}

var stepKinds = map[string]stepKind{
	"get": {newOp: func(s *step) clients.Op { return clients.OpGet(s.Key) }},
	"put": {needsValue: true, allowsLease: true, newOp: func(s *step) clients.Op {
		return clients.OpPut(s.Key, s.bytes(), clients.WithLease(s.lease))
	}},
	"put-if-absent": {needsValue: true, allowsLease: true, newOp: func(s *step) clients.Op {
		return clients.OpPutIfAbsent(s.Key, s.bytes(), clients.WithLease(s.lease), clients.WithCurrentValue())
	}},
	"append": {needsValue: true, newOp: func(s *step) clients.Op { return clients.OpAppend(s.Key, s.bytes()) }},
	"swap": {needsValue: true, allowsLease: true, newOp: func(s *step) clients.Op {
		return clients.OpSwap(s.Key, s.bytes(), clients.WithLease(s.lease))
	}},
	"take": {newOp: func(s *step) clients.Op { return clients.OpTake(s.Key) }},
	"del":  {newOp: func(s *step) clients.Op { return clients.OpDelete(s.Key) }},
	"incr": {allowsDelta: true, newOp: func(s *step) clients.Op { return clients.OpIncrement(s.Key, s.delta()) }},
	"add":  {allowsDelta: true, newOp: func(s *step) clients.Op { return clients.OpAdd(s.Key, s.delta()) }},
	"range": {usesRange: true, allowsLimit: true, newOp: func(s *step) clients.Op {
		return clients.OpRange(s.span(), clients.Limit(s.Limit))
	}},
	"del-range": {usesRange: true, newOp: func(s *step) clients.Op { return clients.OpDeleteRange(s.span()) }},
}

func stepNames() string { return strings.Join(slices.Sorted(maps.Keys(stepKinds)), ", ") }

var relations = map[string]clients.Relation{
	"=": clients.Equal, "!=": clients.NotEqual, "<": clients.Less, ">": clients.Greater,
	"<=": clients.LessOrEqual, ">=": clients.GreaterOrEqual,
}

func countTrue(all ...bool) (n int) {
	for _, one := range all {
		if one {
			n++
		}
	}
	return n
}

func (c *condition) toCompare() clients.Compare {
	switch relation := relations[c.Relation]; {
	case c.Number != nil:
		return clients.CompareNumber(c.Key, relation, *c.Number)
	case c.Version != nil:
		return clients.CompareVersion(c.Key, relation, *c.Version)
	case c.Exists != nil && *c.Exists:
		return clients.Exists(c.Key)
	case c.Exists != nil:
		return clients.Absent(c.Key)
	case c.Count != nil:
		return clients.CompareCount(c.span(), relation, *c.Count)
	case c.Lease != "":
		return clients.CompareLease(c.Key, relation, c.lease)
	default:
		return clients.CompareValue(c.Key, relation, c.bytes())
	}
}

func (s *step) operation() clients.Op { return stepKinds[s.Op].newOp(s) }

func (s *step) delta() int64 {
	if s.Delta == nil {
		return 1
	}
	return *s.Delta
}

// displayKey returns the key to print with the result.
func (s *step) displayKey() string {
	switch {
	case !stepKinds[s.Op].usesRange:
		return s.Key
	case s.Prefix != nil:
		return *s.Prefix
	default:
		return s.From
	}
}

// parseScript parses a transaction in JSON or in lines of text. Errors begin with FILE:LINE:COLUMN, like those of
// compilers.
func parseScript(name string, content []byte) (script, error) {
	var s script
	if trimmed := bytes.TrimSpace(content); len(trimmed) > 0 && trimmed[0] == '{' {
		return parseJSON(name, content)
	}
	number := 0
	for line := range strings.Lines(string(content)) {
		number++
		if column, err := s.parseLine(line); err != nil {
			return script{}, cli.UsageErrorf("%s:%d:%d: %v", name, number, column, err)
		}
	}
	return s, s.validate(name)
}

func parseJSON(name string, content []byte) (script, error) {
	var s script
	decoder := json.NewDecoder(bytes.NewReader(content))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(&s)
	if err == nil {
		if rest := bytes.TrimLeft(content[decoder.InputOffset():], " \t\r\n"); len(rest) > 0 {
			return script{}, cli.UsageErrorf("%s:%s: unexpected data after the closing brace", name,
				positionOf(content, int64(len(content)-len(rest)+1)))
		}
		return s, s.validate(name)
	}
	offset := decoder.InputOffset()
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		offset = syntax.Offset
	} else if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		offset = wrong.Offset
	}
	return script{}, cli.UsageErrorf("%s:%s: invalid JSON: %v", name, positionOf(content, offset), err)
}

// positionOf returns the position of a byte as LINE:COLUMN. Both count from 1.
func positionOf(content []byte, offset int64) string {
	before := content[:min(max(offset, 0), int64(len(content)))]
	begin := bytes.LastIndexByte(before, '\n') + 1
	return fmt.Sprintf("%d:%d", bytes.Count(before, []byte("\n"))+1, max(utf8.RuneCount(before[begin:]), 1))
}

// validate applies defaults and validates the transaction.
func (s *script) validate(name string) error {
	if len(s.If)+len(s.Then)+len(s.Else) == 0 {
		return cli.UsageErrorf("%s: the transaction is empty: see \"epaxos txn --help\"", name)
	}
	for i := range s.If {
		if err := s.If[i].validate(); err != nil {
			return cli.UsageErrorf("%s: condition %d: %v", name, i+1, err)
		}
	}
	for _, branch := range []struct {
		name  string
		steps []step
	}{{"then", s.Then}, {"else", s.Else}} {
		for i := range branch.steps {
			if err := branch.steps[i].validate(); err != nil {
				return cli.UsageErrorf("%s: operation %d of %s: %v", name, i+1, branch.name, err)
			}
		}
	}
	return nil
}

func (c *condition) validate() error {
	if c.Relation == "" {
		c.Relation = "="
	}
	if _, known := relations[c.Relation]; !known {
		return fmt.Errorf("relation %q: must be =, !=, <, <=, > or >=", c.Relation)
	}
	if c.fieldsSet()+countTrue(c.Number != nil, c.Version != nil, c.Exists != nil, c.Count != nil, c.Lease != "") != 1 {
		return errors.New("exactly one of value, value_base64, number, version, exists, count and lease is required")
	}
	if err := c.checkLease(); err != nil {
		return err
	}
	if c.Exists != nil && c.Relation != "=" {
		return errors.New("exists does not support a relation")
	}
	return c.keyRange.validate(c.Count != nil)
}

func (c *condition) checkLease() (err error) {
	if c.Lease == "" {
		return nil
	}
	if c.Relation != "=" && c.Relation != "!=" {
		return fmt.Errorf("relation %q of a lease: must be = or !=", c.Relation)
	}
	c.lease, err = parseLease(c.Lease)
	return err
}

func (s *step) validate() error {
	kind, known := stepKinds[s.Op]
	switch {
	case !known:
		return fmt.Errorf("unknown operation %q: must be one of %s", s.Op, stepNames())
	case kind.needsValue && s.fieldsSet() != 1:
		return fmt.Errorf("%s requires either value or value_base64", s.Op)
	case !kind.needsValue && s.fieldsSet() > 0:
		return fmt.Errorf("%s does not support a value", s.Op)
	case !kind.allowsDelta && s.Delta != nil:
		return fmt.Errorf("%s does not support a delta", s.Op)
	case !kind.allowsLimit && s.Limit != 0, s.Limit < 0:
		return fmt.Errorf("%s does not support limit %d", s.Op, s.Limit)
	case !kind.allowsLease && s.Lease != "":
		return fmt.Errorf("%s does not support a lease", s.Op)
	case kind.usesRange && s.Key != "":
		return fmt.Errorf("%s does not support a key: use prefix, or from and to", s.Op)
	}
	err := s.keyRange.validate(kind.usesRange)
	if err == nil && s.Lease != "" {
		s.lease, err = parseLease(s.Lease)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", s.Op, err)
	}
	return nil
}
