package wire

import (
	"bytes"
	"math"
)

// IsTxn reports whether an encoded operation is a transaction. It only decodes the kind.
func IsTxn(payload []byte) bool {
	txn, err := decode("Op", payload, func(d *decoder) bool {
		d.array("op", 1, math.MaxInt)
		kind := OpKind(d.uint("kind", uint64(OpGet), callKind))
		d.in.offset = len(d.in.body)
		return kind == OpTxn
	})
	return err == nil && txn
}

// usesVersion reports whether the operand is Version.
func (t CompareTarget) usesVersion() bool {
	return t == CompareVersion || t == CompareCount || t == CompareSize || t == CompareClaim || t == CompareLastVersion
}

// AppendOp appends an operation. It is not validated here: DecodeOp rejects invalid ones on all replicas.
func AppendOp(dst []byte, op *Op) []byte {
	c := newWriter(dst)
	c.op(op)
	return c.finishWriting()
}

// DecodeOp decodes the output of AppendOp. Keys and values are parts of the payload. If a part is too large, the error
// is that of Op.CheckLimits.
func DecodeOp(payload []byte) (Op, error) {
	var op Op
	c := newReader("Op", payload)
	c.op(&op)
	if c.r.ok() {
		c.r.err = op.CheckLimits()
	}
	return c.finishReading(op)
}

func (c *coder) op(op *Op) {
	defer c.end(c.begin("op"))
	c.boundedNumber("kind", &op.Kind, OpGet, OpKindMax)
	if op.Kind != OpTxn {
		c.opFields(op)
		return
	}
	c.txnList("conditions", &op.Compares, (*coder).compare)
	c.txnList("operations", &op.Then, (*coder).txnOp)
	c.txnList("operations", &op.Else, (*coder).txnOp)
	c.marks(op)
}

// txnOp writes or reads an operation of a transaction.
func (c *coder) txnOp(op *Op) {
	defer c.end(c.begin("op"))
	c.boundedNumber("kind", &op.Kind, OpGet, OpKindMax)
	c.require(op.Kind != OpTxn, "op", "a transaction inside a transaction")
	c.opFields(op)
}

// txnList is like list, with an error for users.
func (c *coder) txnList[T any](unit string, all *[]T, element func(*coder, *T)) {
	if !c.reading {
		c.list(unit, all, OpsMax, element)
		return
	}
	count := c.fieldCount + 1
	if n := c.r.array(unit, 1, math.MaxInt); n > OpsMax {
		c.r.err = txnLimitError(n, unit)
	} else {
		c.readElements(n, all, element)
	}
	c.fieldCount = count
}

func (c *coder) opFields(op *Op) {
	c.bytesNoCopy("key", &op.Key, math.MaxInt)
	if op.Kind.IsForJobs() {
		c.jobFields(op)
		return
	}
	switch op.Kind {
	case OpPut, OpAppend, OpSwap:
		c.bytesNoCopy("value", &op.Value, math.MaxInt)
	case OpCompareAndSet:
		c.bytesNoCopy("value", &op.Value, math.MaxInt)
		if c.reading {
			op.Compares = []Compare{{Key: op.Key}}
		}
		for i := range op.Compares {
			c.condition(&op.Compares[i], CompareVersion)
		}
	case OpIncrement, OpAdd:
		c.int("delta", &op.Delta)
	case OpClaim, OpRelease:
		c.positive("rank", &op.ClaimRank)
		return
	case OpRange, OpDeleteRange:
		c.rangeFields(op)
		return
	}
	hasExpiry := op.OmitValueIfCompareFails || op.Expiry != Expiry{}
	if c.hasOptional(1, hasExpiry || !op.Lease.IsZero()) {
		c.sessionID("lease", &op.Lease)
		c.require(op.Lease.IsZero() || op.Kind.CanAttachLease(), "lease", "this kind cannot have one")
		c.require(!op.Lease.IsZero() || c.hasOptional(1, true), "lease", "it is missing")
	}
	if c.hasOptional(1, hasExpiry) {
		c.expiry(&op.Expiry)
		c.require(op.Kind.CanSetExpiry(), "expiry", "this kind cannot have one")
	}
	if c.hasOptional(1, op.OmitValueIfCompareFails) {
		c.bool("no value", &op.OmitValueIfCompareFails)
		c.require(op.Kind == OpCompareAndSet, "no value", "it is only for compare-and-set")
	}
}

func (c *coder) rangeFields(op *Op) {
	c.bytesNoCopy("end", &op.End, math.MaxInt)
	c.uint("limit", &op.Limit)
	if op.Kind == OpRange {
		c.boundedNumber("options", &op.Options, 0, RangeKeys|RangeCount|RangeTTLs)
		c.require(op.Options.IsValid(), "options", "a range returns either only keys, or only a count, or TTLs")
	}
	if c.hasOptional(2, op.Folders.Separator != "") {
		c.blob("separator", &op.Folders.Separator, KeyBytesMax)
		c.boundedNumber("offset", &op.Folders.Offset, 0, KeyBytesMax)
		c.require(op.Kind == OpRange && op.Folders.Separator != "", "separator", "it is empty, or not for a range")
	}
	if c.hasOptional(1, op.Reverse) {
		c.bool("reverse", &op.Reverse)
		c.require(op.Kind == OpRange && op.Reverse, "reverse", "it is false, or not for the read of a range")
	}
}

func (c *coder) compare(v *Compare) {
	defer c.end(c.begin("compare"))
	c.bytesNoCopy("compare key", &v.Key, math.MaxInt)
	c.condition(v, CompareTargetMax)
	if v.Target == CompareCount {
		c.bytesNoCopy("compare end", &v.End, math.MaxInt)
	}
}

// condition writes or reads the fields of a comparison after its key. It rejects targets above last.
func (c *coder) condition(v *Compare, last CompareTarget) {
	c.boundedNumber("compare target", &v.Target, CompareValue, last)
	c.boundedNumber("compare relation", &v.Relation, Equal, GreaterOrEqual)
	switch {
	case v.Target.usesVersion():
		c.uint("compare version", &v.Version)
	case v.Target == CompareNumber:
		c.int("compare number", &v.Number)
	default:
		c.bytesNoCopy("compare value", &v.Value, math.MaxInt)
	}
}

func (c *coder) expiry(x *Expiry) {
	defer c.end(c.begin("expiry"))
	c.boundedNumber("ttl", &x.TTLMillis, 0, TTLMillisMax)
	c.boundedNumber("expires at", &x.AtUnixMillis, 0, math.MaxInt64)
	c.bool("keep ttl", &x.Keep)
	if c.hasOptional(1, x.IsLock) {
		c.bool("is lock", &x.IsLock)
		c.require(x.IsLock && x.TTLMillis > 0, "is lock", "a lock needs a TTL")
	}
}

// AppendResult appends the result of an operation. The last fields are omitted if they are not needed.
func AppendResult(dst []byte, r *Result) []byte {
	c := newWriter(dst)
	c.result(r, OpsMax)
	return c.finishWriting()
}

// DecodeResult decodes the output of AppendResult. Values share one copy of b.
func DecodeResult(b []byte) (Result, error) {
	var r Result
	c := newReader("Result", bytes.Clone(b))
	c.result(&r, OpsMax)
	return c.finishReading(r)
}

func (c *coder) result(r *Result, nestedMax int) {
	defer c.endSkippingNew(c.begin("result"))
	c.boundedNumber("status", &r.Status, OpOK, opStatusLast)
	c.bool("found", &r.Found)
	c.bytesNoCopy("value", &r.Value, ValueBytesMax)
	c.uint("version", &r.Version)
	c.bool("succeeded", &r.Succeeded)
	c.list("results", &r.Results, nestedMax, func(c *coder, r *Result) { c.result(r, 0) })
	hasLease := r.Job != nil || r.Claim != 0 || r.FailedCondition != 0 || !r.Lease.IsZero() || r.ExpiresAt != 0
	if !c.hasOptional(3, hasLease || len(r.Pairs) > 0 || r.Count > 0 || r.NextKey != nil) {
		return
	}
	c.list("pairs", &r.Pairs, ScanKeysMax, (*coder).pair)
	c.uint("count", &r.Count)
	c.bytesNoCopy("next", &r.NextKey, KeyBytesMax)
	if c.hasOptional(1, hasLease) {
		c.sessionID("lease", &r.Lease)
	}
	if c.hasOptional(1, hasLease) {
		c.boundedNumber("expires", &r.ExpiresAt, 0, math.MaxInt64)
	}
	if !c.hasOptional(3, r.Job != nil) {
		c.trailingNumbers("claim or condition", &r.Claim, &r.FailedCondition)
		return
	}
	c.uint("claim", &r.Claim)
	c.uint("condition", &r.FailedCondition)
	c.pointer("job", &r.Job, (*coder).jobState)
}

func (c *coder) pair(p *Pair) {
	defer c.endSkippingNew(c.begin("pair"))
	c.bytesNoCopy("pair key", &p.Key, KeyBytesMax)
	c.bytesNoCopy("pair value", &p.Value, ValueBytesMax)
	c.uint("pair version", &p.Version)
	hasMore := p.ExpiresAt != 0 || p.IsLeased || p.ScheduledMillis != 0
	if c.hasOptional(1, p.DueMillis != 0 || hasMore) {
		c.uint("pair due", &p.DueMillis)
	}
	if c.hasOptional(2, hasMore) {
		c.uint("pair expiry", &p.ExpiresAt)
		c.bool("pair lease", &p.IsLeased)
		c.trailingNumbers("pair scheduled", &p.ScheduledMillis)
	}
}
