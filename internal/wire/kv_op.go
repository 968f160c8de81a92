package wire

import "math"

// Since an operation is part of a replicated command, there must be a fixed number of fields for each kind.

const (
	opMinBytes      = 3 // the array, the kind and one field
	compareMinBytes = 5 // the array, a key, target, relation and operand

	compareFields = 4 // in a transaction; a range has one more
)

// AppendOp appends an operation: an array with its kind and the fields of that kind. For OpCompareAndSet, the key of
// the comparison is always Op.Key.
//
// The operation is not validated here. Invalid ones, such as nested transactions, will be rejected on all replicas by
// DecodeOp.
func AppendOp(dst []byte, op *Op) []byte {
	e := newEncoder(dst)
	e.op(op)
	return e.finish()
}

// DecodeOp decodes the output of AppendOp. Keys and values are parts of the payload.
func DecodeOp(payload []byte) (Op, error) {
	return decode("Op", payload, func(d *decoder) Op { return d.op(true) })
}

func (e *encoder) op(op *Op) {
	switch op.Kind {
	case OpPut, OpAppend, OpSwap:
		e.array(3 + op.optionalFields())
		e.uint(uint64(op.Kind))
		e.bytes(op.Key)
		e.bytes(op.Value)
		e.optional(op)
	case OpRange, OpDeleteRange:
		e.rangeOp(op)
	case OpCompareAndSet:
		e.array(3 + 3*len(op.Compares) + op.optionalFields())
		e.uint(uint64(op.Kind))
		e.bytes(op.Key)
		e.bytes(op.Value)
		for i := range op.Compares {
			e.condition(&op.Compares[i])
		}
		e.optional(op)
	case OpIncrement, OpAdd:
		e.array(3 + op.optionalFields())
		e.uint(uint64(op.Kind))
		e.bytes(op.Key)
		e.int(op.Delta)
		e.optional(op)
	case OpTxn:
		e.array(4)
		e.uint(uint64(op.Kind))
		e.array(len(op.Compares))
		for i := range op.Compares {
			e.compare(&op.Compares[i])
		}
		e.ops(op.Then)
		e.ops(op.Else)
	default:
		e.array(2 + op.optionalFields())
		e.uint(uint64(op.Kind))
		e.bytes(op.Key)
		e.optional(op)
	}
}

// optionalFields returns the number of optional fields: the lease, the expiry and NoValue, up to the last one that is set.
func (op *Op) optionalFields() int {
	switch {
	case op.NoValue:
		return 3
	case op.Expiry != Expiry{}:
		return 2
	case !op.Lease.IsZero():
		return 1
	default:
		return 0
	}
}

func (e *encoder) optional(op *Op) {
	fields := op.optionalFields()
	if fields > 0 {
		e.sessionID(&op.Lease)
	}
	if fields > 1 {
		e.expiry(&op.Expiry)
	}
	if fields > 2 {
		e.bool(op.NoValue)
	}
}

func (e *encoder) ops(ops []Op) {
	e.array(len(ops))
	for i := range ops {
		e.op(&ops[i])
	}
}

func (e *encoder) rangeOp(op *Op) {
	e.array(opFields[op.Kind])
	e.uint(uint64(op.Kind))
	e.bytes(op.Key)
	e.bytes(op.End)
	e.uint(op.Limit)
	if op.Kind == OpRange {
		e.uint(uint64(op.Options))
	}
}

// compare encodes a comparison of a transaction. For a range, the end is the last field.
func (e *encoder) compare(c *Compare) {
	fields := compareFields
	if c.Target == CompareCount {
		fields++
	}
	e.array(fields)
	e.bytes(c.Key)
	e.condition(c)
	if c.Target == CompareCount {
		e.bytes(c.End)
	}
}

// usesVersion reports whether the operand is Version.
func (t CompareTarget) usesVersion() bool { return t == CompareVersion || t == CompareCount }

// condition encodes the fields of a comparison after its key.
func (e *encoder) condition(c *Compare) {
	e.uint(uint64(c.Target))
	e.uint(uint64(c.Relation))
	switch {
	case c.Target.usesVersion():
		e.uint(c.Version)
	case c.Target == CompareNumber:
		e.int(c.Number)
	default:
		e.bytes(c.Value)
	}
}

// op decodes an operation. Transactions must not be nested.
func (d *decoder) op(txn bool) Op {
	fields := d.array("op", 1, math.MaxInt)
	op := Op{Kind: OpKind(d.uint("kind", uint64(OpGet), uint64(OpLast)))}
	if !d.ok() {
		return Op{}
	}
	leased := op.Kind.Leasable() && fields == opFields[op.Kind]+1
	flagged := op.Kind == OpCompareAndSet && fields == opFields[op.Kind]+3
	expires := flagged || op.Kind.Expirable() && fields == opFields[op.Kind]+2
	if known := opFields[op.Kind]; fields != known && !leased && !expires {
		d.fail("op", "%d fields, want %d for kind %d", fields, known, op.Kind)
		return Op{}
	}
	if op.Kind == OpTxn {
		if !txn {
			d.fail("op", "a transaction inside a transaction")
			return Op{}
		}
		op.Compares, op.Then, op.Else = d.compares(), d.ops("then"), d.ops("else")
		return op
	}
	op.Key = d.bytesNoCopy("key", KeyMax)
	switch op.Kind {
	case OpPut, OpAppend, OpSwap:
		op.Value = d.bytesNoCopy("value", ValueMax)
	case OpCompareAndSet:
		op.Value = d.bytesNoCopy("value", ValueMax)
		op.Compares = []Compare{d.condition(op.Key, CompareVersion)}
	case OpIncrement, OpAdd:
		op.Delta = d.int64("delta")
	case OpRange, OpDeleteRange:
		op.End, op.Limit = d.bytesNoCopy("end", KeyMax), d.uint64("limit")
		if op.Kind == OpRange {
			op.Options = RangeOptions(d.uint("options", 0, uint64(RangeCount)))
		}
	}
	if leased {
		op.Lease = d.sessionID("lease")
	}
	if expires {
		op.Lease, op.Expiry = d.sessionIDOrNone("lease"), d.expiry()
		if !op.Lease.IsZero() && !op.Kind.Leasable() {
			d.fail("lease", "kind %d cannot have one", op.Kind)
		}
	}
	op.NoValue = flagged && d.bool("no value")
	return op
}

// opFields is the number of fields of each kind, including the kind. Some kinds have optional fields as well.
var opFields = [OpLast + 1]int{
	OpGet: 2, OpPut: 3, OpDelete: 2, OpCompareAndSet: 6, OpIncrement: 3, OpTxn: 4,
	OpAppend: 3, OpAdd: 3, OpSwap: 3, OpTake: 2, OpRange: 5, OpDeleteRange: 4, OpExpire: 2,
}

func (d *decoder) ops(field string) []Op {
	n := d.array(field, opMinBytes, OpsMax)
	if n == 0 {
		return nil
	}
	ops := make([]Op, 0, n)
	for i := 0; i < n && d.ok(); i++ {
		ops = append(ops, d.op(false))
	}
	return ops
}

func (d *decoder) compares() []Compare {
	n := d.array("compares", compareMinBytes, OpsMax)
	if n == 0 {
		return nil
	}
	compares := make([]Compare, 0, n)
	for i := 0; i < n && d.ok(); i++ {
		compares = append(compares, d.compare())
	}
	return compares
}

func (d *decoder) compare() Compare {
	fields := d.array("compare", 1, math.MaxInt)
	c := d.condition(d.bytesNoCopy("compare key", KeyMax), CompareNumber)
	known := compareFields
	if c.Target == CompareCount {
		known++
		c.End = d.bytesNoCopy("compare end", KeyMax)
	}
	if d.ok() && fields != known {
		d.fail("compare", "%d fields instead of %d", fields, known)
	}
	return c
}

// condition decodes a comparison. It rejects targets above last.
func (d *decoder) condition(key []byte, last CompareTarget) Compare {
	c := Compare{
		Key:      key,
		Target:   CompareTarget(d.uint("compare target", uint64(CompareValue), uint64(last))),
		Relation: CompareRelation(d.uint("compare relation", uint64(Equal), uint64(GreaterOrEqual))),
	}
	switch {
	case c.Target.usesVersion():
		c.Version = d.uint64("compare version")
	case c.Target == CompareNumber:
		c.Number = d.int64("compare number")
	default:
		c.Value = d.bytesNoCopy("compare value", ValueMax)
	}
	return c
}
