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
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/internal/strictjson"
	"github.com/epaxos/epaxos/internal/wire"
)

// Op is one operation, on its own or in a transaction. OpKinds says which fields it has.
type Op struct {
	Name string `json:"op,omitempty"`
	Key  Key    `json:"key,omitempty"`
	Value
	Delta *int64 `json:"delta,omitempty" doc:"The default is 1."`
	Range
	Limit           *int     `json:"limit,omitempty" minimum:"1" doc:"The greatest number of keys in the page."`
	KeysOnly        bool     `json:"keys_only,omitempty" doc:"Omit the values."`
	CountOnly       bool     `json:"count_only,omitempty" doc:"Only return the number of keys."`
	Reverse         bool     `json:"reverse,omitempty" doc:"Begin with the greatest key. To continue, pass next as to."`
	AllowsOpenRange bool     `json:"all,omitempty" doc:"Allow a range that lacks a beginning or an end."`
	Lease           *string  `json:"lease,omitempty" doc:"The key is deleted when this lease ends."`
	TTL             *float64 `json:"ttl_s,omitempty" exclusiveMinimum:"0" doc:"The key expires after this many seconds."`

	Queue string     `json:"queue,omitempty"`
	ID    Key        `json:"id,omitempty" doc:"Identifies the job, so it must be unique."`
	Due   *time.Time `json:"due,omitempty" doc:"No worker gets the job before this time."`

	lease clients.LeaseID
}

// OpKind describes a type of operation. If it has the fields value and value_base64, it requires one of them.
type OpKind struct {
	Fields
	ReadsOnly           bool
	ReturnsStoredValues bool // whether its result can contain stored values, and so be much larger than the request
	newOp               func(o *Op) clients.Op
}

var keyFields, putFields = fields("op key", ""), fields("op key", "value value_base64 ttl_s lease")

// OpKinds contains the operations by their names.
var OpKinds = map[string]OpKind{
	"get": {Fields: keyFields, ReadsOnly: true, ReturnsStoredValues: true, newOp: func(o *Op) clients.Op {
		return clients.OpGet(string(o.Key))
	}},
	"put": {Fields: putFields, newOp: func(o *Op) clients.Op {
		return clients.OpPut(string(o.Key), o.Data(), o.putOptions()...)
	}},
	"put-if-absent": {Fields: putFields, ReturnsStoredValues: true, newOp: func(o *Op) clients.Op {
		return clients.OpPutIfAbsent(string(o.Key), o.Data(), o.putOptions(clients.WithCurrentValue())...)
	}},
	"swap": {Fields: putFields, ReturnsStoredValues: true, newOp: func(o *Op) clients.Op {
		return clients.OpSwap(string(o.Key), o.Data(), o.putOptions()...)
	}},
	"append": {Fields: fields("op key", "value value_base64"), newOp: func(o *Op) clients.Op {
		return clients.OpAppend(string(o.Key), o.Data())
	}},
	"take": {Fields: keyFields, ReturnsStoredValues: true, newOp: func(o *Op) clients.Op {
		return clients.OpTake(string(o.Key))
	}},
	"del": {Fields: keyFields, newOp: func(o *Op) clients.Op { return clients.OpDelete(string(o.Key)) }},
	"incr": {Fields: fields("op key", "delta"), newOp: func(o *Op) clients.Op {
		return clients.OpIncrement(string(o.Key), o.delta())
	}},
	"add": {Fields: fields("op key", "delta ttl_s"), newOp: func(o *Op) clients.Op {
		if o.TTL != nil {
			return clients.OpAddWithTTL(string(o.Key), o.delta(), DurationFromSeconds(*o.TTL))
		}
		return clients.OpAdd(string(o.Key), o.delta())
	}},
	"expire": {Fields: fields("op key", "ttl_s"), newOp: func(o *Op) clients.Op {
		if o.TTL != nil {
			return clients.OpExpire(string(o.Key), DurationFromSeconds(*o.TTL))
		}
		return clients.OpPersist(string(o.Key))
	}},
	"enqueue": {Fields: fields("op queue id", "value value_base64 due"), newOp: func(o *Op) clients.Op {
		return recipes.NewJobQueue(o.Queue).OpEnqueue(string(o.ID), *cmp.Or(o.Due, &time.Time{}), o.Data())
	}},
	"range": {
		Fields: fields("op", "prefix from to limit keys_only count_only reverse"), ReadsOnly: true, ReturnsStoredValues: true,
		newOp: func(o *Op) clients.Op { return clients.OpRange(o.Span(), o.rangeOptions()...) },
	},
	"del-range": {Fields: fields("op", "prefix from to all"), newOp: func(o *Op) clients.Op {
		return clients.OpDeleteRange(o.Span())
	}},
}

// OpNames lists the operations for a message.
func OpNames() string { return strings.Join(slices.Sorted(maps.Keys(OpKinds)), ", ") }

var opFields = strictjson.FieldsOf[Op]()

// Validate validates the operation.
func (o *Op) Validate() error {
	kind, known := OpKinds[o.Name]
	if !known {
		return fmt.Errorf("unknown operation %.40q: must be one of %s", o.Name, OpNames())
	}
	err := kind.Check(o.Name, opFields.NonZero(o))
	switch {
	case err != nil:
	case kind.Has("value") && o.CountSetFields() != 1:
		err = fmt.Errorf("%s requires either value or value_base64", o.Name)
	case o.TTL != nil && (*o.TTL <= 0 || *o.TTL*1000 > wire.TTLMillisMax):
		err = fmt.Errorf("ttl_s is %v, but must be above 0, and at most %d: omit it for a key that does not expire",
			*o.TTL, wire.TTLMillisMax/1000)
	case kind.Has("queue"):
		err = recipes.NewJobQueue(o.Queue).Validate()
	case o.Lease != nil:
		o.lease, err = ParseLease(*o.Lease)
	case kind.Has("prefix"):
		err = o.validateRange(kind)
	}
	return err
}

func (o *Op) validateRange(kind OpKind) error {
	switch {
	case o.Limit != nil && *o.Limit < 1:
		return fmt.Errorf("limit is %d, but must be at least 1: omit it to get a whole page", *o.Limit)
	case o.KeysOnly && o.CountOnly:
		return errors.New("use either keys_only or count_only")
	case o.AllowsOpenRange && o.isBounded(): // the caller may expect that it deletes all pages at once
		return errors.New("all is only for a range without a beginning or an end: omit it, and continue at next")
	case o.AllowsOpenRange && o.Range == Range{}:
		return nil
	case kind.Has("all") && !o.AllowsOpenRange && !o.isBounded():
		return errors.New(`del-range requires a prefix that is not empty, or both from and to; ` +
			`add "all": true to delete from the first key of the cluster, or up to the last`)
	case o.Reverse && o.Prefix != nil && o.To != nil:
		return o.Range.validateEndInPrefix()
	}
	return o.Range.Validate()
}

// ToClientOp converts a valid operation.
func (o *Op) ToClientOp() clients.Op { return OpKinds[o.Name].newOp(o) }

func (o *Op) delta() int64 {
	if o.Delta == nil {
		return 1
	}
	return *o.Delta
}

// putOptions returns the lease and the TTL of an operation, and further options.
func (o *Op) putOptions(more ...clients.PutOption) []clients.PutOption {
	if o.TTL != nil {
		more = append(more, clients.WithTTL(DurationFromSeconds(*o.TTL)))
	}
	return append(more, clients.WithLease(o.lease))
}

func (o *Op) rangeOptions() (options []clients.RangeOption) {
	if o.Limit != nil {
		options = append(options, clients.Limit(*o.Limit))
	}
	if o.KeysOnly {
		options = append(options, clients.KeysOnly())
	}
	if o.CountOnly {
		options = append(options, clients.CountOnly())
	}
	if o.Reverse {
		options = append(options, clients.Reverse())
	}
	return options
}

// DurationFromSeconds converts a number of seconds, which must be below 290 years.
func DurationFromSeconds(s float64) time.Duration {
	return time.Duration(math.Round(s * float64(time.Second)))
}

// Result converts the result of the operation.
func (o *Op) Result(r clients.Result) Result {
	key := cmp.Or(o.Key, o.From)
	if o.Prefix != nil {
		key = *o.Prefix
	}
	result := NewResult(o.Name, string(key), r)
	result.Reverse = o.Reverse
	return result
}
