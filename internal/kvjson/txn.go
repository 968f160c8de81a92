package kvjson

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// Txn is a transaction.
type Txn struct {
	If   []Condition `json:"if,omitempty"`
	Then []Step      `json:"then,omitempty"`
	Else []Step      `json:"else,omitempty"`
}

// Condition compares the value of a key, or whichever of number, version, existence, count and lease is set.
type Condition struct {
	Key      Key    `json:"key,omitempty"`
	Relation string `json:"relation,omitempty"`
	Value
	Number  *int64  `json:"number,omitempty"`
	Version *uint64 `json:"version,omitempty"`
	Exists  *bool   `json:"exists,omitempty"`
	Range
	Count *uint64 `json:"count,omitempty"`
	Lease string  `json:"lease,omitempty"` // a lease ID, or "-" for none

	lease clients.LeaseID
}

// Step is one operation in the branch "then" or "else" of a transaction.
type Step struct {
	Op  string `json:"op,omitempty"`
	Key Key    `json:"key,omitempty"`
	Value
	Delta *int64 `json:"delta,omitempty"`
	Range
	Limit int     `json:"limit,omitempty"`
	Lease string  `json:"lease,omitempty"`
	TTL   float64 `json:"ttl_s,omitempty"` // in seconds; 0 for none

	lease clients.LeaseID
}

// Range is a range: the keys with a prefix, or those from From up to but not including To.
type Range struct {
	Prefix *Key `json:"prefix,omitempty"`
	From   Key  `json:"from,omitempty"`
	To     Key  `json:"to,omitempty"`
}

// Span converts a valid range.
func (r *Range) Span() clients.Span {
	if r.Prefix != nil {
		return clients.Prefix(string(*r.Prefix))
	}
	return clients.Span{From: string(r.From), End: string(r.To)}
}

// Validate rejects a range with both a prefix and bounds, and any range if needed is false.
func (r *Range) Validate(needed bool) error {
	bounds := r.From != "" || r.To != ""
	switch {
	case r.Prefix != nil && bounds:
		return errors.New("use either prefix, or from and to")
	case !needed && (r.Prefix != nil || bounds):
		return errors.New("does not support a range")
	}
	return nil
}

// StepKind describes a type of operation.
type StepKind struct {
	NeedsValue  bool // whether it requires a value
	AllowsDelta bool // whether it supports a delta
	UsesRange   bool // whether it uses a range instead of a key
	AllowsLimit bool // whether it supports a limit
	AllowsLease bool // whether it supports a lease
	AllowsTTL   bool // whether it supports a TTL
	ReadsOnly   bool
	newOp       func(s *Step) clients.Op
}

// StepKinds contains the operations by their names.
var StepKinds = map[string]StepKind{
	"get": {ReadsOnly: true, newOp: func(s *Step) clients.Op { return clients.OpGet(string(s.Key)) }},
	"put": {NeedsValue: true, AllowsLease: true, AllowsTTL: true, newOp: func(s *Step) clients.Op {
		return clients.OpPut(string(s.Key), s.Data(), s.putOptions()...)
	}},
	"put-if-absent": {NeedsValue: true, AllowsLease: true, AllowsTTL: true, newOp: func(s *Step) clients.Op {
		return clients.OpPutIfAbsent(string(s.Key), s.Data(), s.putOptions(clients.WithCurrentValue())...)
	}},
	"append": {NeedsValue: true, newOp: func(s *Step) clients.Op {
		return clients.OpAppend(string(s.Key), s.Data())
	}},
	"swap": {NeedsValue: true, AllowsLease: true, AllowsTTL: true, newOp: func(s *Step) clients.Op {
		return clients.OpSwap(string(s.Key), s.Data(), s.putOptions()...)
	}},
	"take": {newOp: func(s *Step) clients.Op { return clients.OpTake(string(s.Key)) }},
	"del":  {newOp: func(s *Step) clients.Op { return clients.OpDelete(string(s.Key)) }},
	"incr": {AllowsDelta: true, newOp: func(s *Step) clients.Op {
		return clients.OpIncrement(string(s.Key), s.delta())
	}},
	"add": {AllowsTTL: true, AllowsDelta: true, newOp: func(s *Step) clients.Op {
		if s.TTL > 0 {
			return clients.OpAddWithTTL(string(s.Key), s.delta(), Seconds(s.TTL))
		}
		return clients.OpAdd(string(s.Key), s.delta())
	}},
	"expire": {AllowsTTL: true, newOp: func(s *Step) clients.Op {
		if s.TTL > 0 {
			return clients.OpExpire(string(s.Key), Seconds(s.TTL))
		}
		return clients.OpPersist(string(s.Key))
	}},
	"range": {ReadsOnly: true, UsesRange: true, AllowsLimit: true, newOp: func(s *Step) clients.Op {
		return clients.OpRange(s.Span(), clients.Limit(s.Limit))
	}},
	"del-range": {UsesRange: true, newOp: func(s *Step) clients.Op { return clients.OpDeleteRange(s.Span()) }},
}

// StepNames lists the operations for a message.
func StepNames() string { return strings.Join(slices.Sorted(maps.Keys(StepKinds)), ", ") }

// Relations contains the relations by their names.
var Relations = map[string]clients.Relation{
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

func (c *Condition) toCompare() clients.Compare {
	switch relation := Relations[c.Relation]; {
	case c.Number != nil:
		return clients.CompareNumber(string(c.Key), relation, *c.Number)
	case c.Version != nil:
		return clients.CompareVersion(string(c.Key), relation, *c.Version)
	case c.Exists != nil && *c.Exists:
		return clients.Exists(string(c.Key))
	case c.Exists != nil:
		return clients.Absent(string(c.Key))
	case c.Count != nil:
		return clients.CompareCount(c.Span(), relation, *c.Count)
	case c.Lease != "":
		return clients.CompareLease(string(c.Key), relation, c.lease)
	default:
		return clients.CompareValue(string(c.Key), relation, c.Data())
	}
}

// Operation converts a valid step.
func (s *Step) Operation() clients.Op { return StepKinds[s.Op].newOp(s) }

func (s *Step) delta() int64 {
	if s.Delta == nil {
		return 1
	}
	return *s.Delta
}

// putOptions returns the lease and the TTL of a step, and further options.
func (s *Step) putOptions(more ...clients.PutOption) []clients.PutOption {
	if s.TTL > 0 {
		more = append(more, clients.WithTTL(Seconds(s.TTL)))
	}
	return append(more, clients.WithLease(s.lease))
}

// Seconds converts a number of seconds, which must be below 290 years.
func Seconds(s float64) time.Duration { return time.Duration(math.Round(s * float64(time.Second))) }

// Result converts the result of the step.
func (s *Step) Result(r clients.Result) Result {
	key := cmp.Or(s.Key, s.From)
	if s.Prefix != nil {
		key = *s.Prefix
	}
	return NewResult(s.Op, string(key), r)
}

// Validate applies defaults and validates the transaction.
func (s *Txn) Validate() error {
	if len(s.If)+len(s.Then)+len(s.Else) == 0 {
		return errors.New(`the transaction is empty: see "epaxos txn --help"`)
	}
	for i := range s.If {
		if err := s.If[i].validate(); err != nil {
			return fmt.Errorf("condition %d: %w", i+1, err)
		}
	}
	for _, branch := range []struct {
		name  string
		steps []Step
	}{{"then", s.Then}, {"else", s.Else}} {
		for i := range branch.steps {
			if err := branch.steps[i].Validate(); err != nil {
				return fmt.Errorf("operation %d of %s: %w", i+1, branch.name, err)
			}
		}
	}
	return nil
}

// ErrInvalidLease is the cause of the error of ParseLease.
var ErrInvalidLease = errors.New("must be 32 hexadecimal digits, or - for none")

// ParseLease parses a lease ID in a transaction. "-" means no lease.
func ParseLease(text string) (clients.LeaseID, error) {
	if text == "-" {
		return clients.LeaseID{}, nil
	}
	id, err := clients.ParseLeaseID(text)
	if err != nil {
		return id, fmt.Errorf("lease %q: %w", text, ErrInvalidLease)
	}
	return id, nil
}

func (c *Condition) validate() error {
	if c.Relation == "" {
		c.Relation = "="
	}
	if _, known := Relations[c.Relation]; !known {
		return fmt.Errorf("relation %q: must be =, !=, <, <=, > or >=", c.Relation)
	}
	if c.FieldsSet()+countTrue(c.Number != nil, c.Version != nil, c.Exists != nil, c.Count != nil, c.Lease != "") != 1 {
		return errors.New("exactly one of value, value_base64, number, version, exists, count and lease is required")
	}
	if err := c.checkLease(); err != nil {
		return err
	}
	if c.Exists != nil && c.Relation != "=" {
		return errors.New("exists does not support a relation")
	}
	return c.Range.Validate(c.Count != nil)
}

func (c *Condition) checkLease() (err error) {
	if c.Lease == "" {
		return nil
	}
	if c.Relation != "=" && c.Relation != "!=" {
		return fmt.Errorf("relation %q of a lease: must be = or !=", c.Relation)
	}
	c.lease, err = ParseLease(c.Lease)
	return err
}

// Validate validates the step.
func (s *Step) Validate() error {
	kind, known := StepKinds[s.Op]
	switch {
	case !known:
		return fmt.Errorf("unknown operation %q: must be one of %s", s.Op, StepNames())
	case kind.NeedsValue && s.FieldsSet() != 1:
		return fmt.Errorf("%s requires either value or value_base64", s.Op)
	case !kind.NeedsValue && s.FieldsSet() > 0:
		return fmt.Errorf("%s does not support a value", s.Op)
	case !kind.AllowsDelta && s.Delta != nil:
		return fmt.Errorf("%s does not support a delta", s.Op)
	case !kind.AllowsLimit && s.Limit != 0, s.Limit < 0:
		return fmt.Errorf("%s does not support limit %d", s.Op, s.Limit)
	case !kind.AllowsLease && s.Lease != "":
		return fmt.Errorf("%s does not support a lease", s.Op)
	case !kind.AllowsTTL && s.TTL != 0:
		return fmt.Errorf("%s does not support ttl_s", s.Op)
	case s.TTL < 0, s.TTL*1000 > wire.TTLMillisMax:
		return fmt.Errorf("ttl_s is %v, but must be between 0 and %d", s.TTL, wire.TTLMillisMax/1000)
	case kind.UsesRange && s.Key != "":
		return fmt.Errorf("%s does not support a key: use prefix, or from and to", s.Op)
	}
	err := s.Range.Validate(kind.UsesRange)
	if err == nil && s.Lease != "" {
		s.lease, err = ParseLease(s.Lease)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", s.Op, err)
	}
	return nil
}

// Build adds the conditions and operations of a valid transaction to txn.
func (s *Txn) Build(txn *clients.Txn) *clients.Txn {
	for _, condition := range s.If {
		txn.If(condition.toCompare())
	}
	for _, step := range s.Then {
		txn.Then(step.Operation())
	}
	for _, step := range s.Else {
		txn.Else(step.Operation())
	}
	return txn
}
