package kvjson

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/strictjson"
)

// Condition tests one property of a key or a range, see ConditionKinds.
type Condition struct {
	Key      Key    `json:"key,omitempty"`
	Relation string `json:"relation,omitempty" enum:"=,!=,<,<=,>,>=" doc:"The default is =."`
	Value
	Number  *int64  `json:"number,omitempty" doc:"Compares the value as a whole number. A missing key counts as 0."`
	Version *uint64 `json:"version,omitempty" doc:"A missing key has version 0."`
	Exists  *bool   `json:"exists,omitempty"`
	Range
	Count *uint64 `json:"count,omitempty" doc:"The number of keys in the range."`
	Lease *string `json:"lease,omitempty" doc:"The lease of the key, or - for none."`

	lease clients.LeaseID
}

// numberPattern matches what people write as a number, such as 10, -9.50, 1,000 or 1e3.
var numberPattern = regexp.MustCompile(`^\s*[+-]?[.,]?\d[\d.,_]*([eE][+-]?\d+)?\s*$`)

// UnmarshalJSONFrom refuses conditions that seem to say something else than they would test.
func (c *Condition) UnmarshalJSONFrom(in *jsontext.Decoder) error {
	type plain Condition
	c.Relation = "="
	err := json.UnmarshalDecode(in, (*plain)(c))
	switch {
	case err != nil:
	case c.Relation == "":
		err = errors.New("the relation is empty")
	case c.Text != nil && c.hasOrderRelation() && numberPattern.MatchString(*c.Text):
		err = fmt.Errorf("%s %.20q would compare bytes, by which 9 is greater than 10: compare a whole number with "+
			"number, or bytes with value_base64", c.Relation, *c.Text)
	}
	return err
}

// hasOrderRelation reports whether the relation asks which side is greater.
func (c *Condition) hasOrderRelation() bool {
	return slices.Contains([]string{"<", "<=", ">", ">="}, c.Relation)
}

// ConditionKinds contains the fields of each kind of condition, by the field that it tests.
var ConditionKinds = map[string]Fields{
	"value":        fields("key value", "relation"),
	"value_base64": fields("key value_base64", "relation"),
	"number":       fields("key number", "relation"),
	"version":      fields("key version", "relation"),
	"lease":        fields("key lease", "relation"),
	"exists":       fields("key exists", "relation"),
	"count":        fields("count", "prefix from to relation"),
}

// Relations contains the relations by their names.
var Relations = map[string]clients.Relation{
	"=": clients.Equal, "!=": clients.NotEqual, "<": clients.Less, ">": clients.Greater,
	"<=": clients.LessOrEqual, ">=": clients.GreaterOrEqual,
}

var conditionFields = strictjson.FieldsOf[Condition]()

// validate returns an error unless the condition tests exactly one thing, with a relation that suits it. It also sets
// the default relation.
func (c *Condition) validate() error {
	var tested []string
	for name := range conditionFields.NonZero(c) {
		if _, ok := ConditionKinds[name]; ok {
			tested = append(tested, name)
		}
	}
	if len(tested) != 1 {
		return errors.New("exactly one of value, value_base64, number, version, exists, count and lease is required")
	}
	err := ConditionKinds[tested[0]].Check("a test of "+tested[0], conditionFields.NonZero(c))
	c.Relation = cmp.Or(c.Relation, "=")
	relation, known := Relations[c.Relation]
	switch {
	case err != nil:
	case !known:
		err = fmt.Errorf("relation %.40q: must be =, !=, <, <=, > or >=", c.Relation)
	case c.Exists != nil && relation != clients.Equal:
		err = errors.New("exists does not support a relation")
	case c.Lease != nil && c.hasOrderRelation():
		err = fmt.Errorf("relation %q of a lease: must be = or !=", c.Relation)
	case c.Lease != nil:
		c.lease, err = ParseLease(*c.Lease)
	case c.Count != nil:
		err = c.Range.Validate()
	}
	return err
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
	case c.Lease != nil:
		return clients.CompareLease(string(c.Key), relation, c.lease)
	default:
		return clients.CompareValue(string(c.Key), relation, c.Data())
	}
}
