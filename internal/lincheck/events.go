package lincheck

import (
	"slices"

	"github.com/epaxos/epaxos/internal/wire"
)

// addConditions records what the successful comparisons of a transaction imply.
func (o *precedenceGraph) addConditions(node int, compares []wire.Compare) {
	for i := range compares {
		c := &compares[i]
		switch {
		case c.Relation != wire.Equal:
		case c.Target == wire.CompareVersion:
			o.historyOf(c.Key).addVersionRead(node, c.Version)
		case c.Target == wire.CompareCount && c.Version == 0: // the range was empty
			o.rangeAccesses = append(o.rangeAccesses, rangeAccess{node: node, from: c.Key, end: c.End})
		}
	}
}

// addVersionRead records that an operation read a version without its value. Version 0 means that the key was absent.
func (t *keyHistory) addVersionRead(node int, version uint64) {
	t.reads = append(t.reads, versionAccess{node: node, version: version, isKeyAbsent: version == 0})
}

// addValueRead records that an operation read a version with its value.
func (t *keyHistory) addValueRead(node int, version uint64, value []byte) {
	t.reads = append(t.reads, versionAccess{node: node, version: version, value: string(value), hasValue: true})
}

// addWrite records that an operation wrote a value.
func (t *keyHistory) addWrite(node int, version uint64, value []byte) {
	t.writes = append(t.writes, versionAccess{node: node, version: version, value: string(value), hasValue: true})
}

func (o *precedenceGraph) addResult(node int, op *wire.Op, r *wire.Result) {
	if op.Kind.IsForRange() {
		o.addRange(node, op, r)
		return
	}
	t := o.historyOf(op.Key)
	switch ok := r.Status == wire.OpOK || r.Status == wire.OpResultTooLarge; {
	case op.Kind == wire.OpPut:
		t.addWrite(node, r.Version, op.Value)
	case op.Kind == wire.OpDelete || op.Kind == wire.OpTake || op.Kind == wire.OpSwap:
		t.addReplacement(node, op, r)
	case op.Kind == wire.OpAppend && ok:
		t.writes = append(t.writes, versionAccess{node: node, version: r.Version, suffix: string(op.Value)})
	case op.Kind == wire.OpCompareAndSet && ok:
		t.addWrite(node, r.Version, op.Value)
		if c := op.Compares[0]; c.Target == wire.CompareVersion && c.Relation == wire.Equal {
			t.addVersionRead(node, c.Version)
		}
	case op.Kind == wire.OpIncrement && ok:
		t.writes = append(t.writes, versionAccess{
			node: node, version: r.Version, value: string(r.Value), hasValue: true, delta: op.Delta, isIncrement: true,
		})
	case op.Kind == wire.OpClaim || op.Kind == wire.OpRelease:
		t.addVersionRead(node, r.Version)
	case op.Kind == wire.OpAdd && ok:
		t.unknownWriteCount++
	case op.Kind == wire.OpAdd: // the add failed because the value is not a number; its result has no version
	case op.Kind == wire.OpIncrement || op.Kind == wire.OpAppend || r.Status == wire.OpResultTooLarge || !r.Found:
		t.addVersionRead(node, r.Version)
	default:
		t.addValueRead(node, r.Version, r.Value)
	}
}

// addReplacement records a delete, swap or take. Their results say whether the key existed before.
func (t *keyHistory) addReplacement(node int, op *wire.Op, r *wire.Result) {
	switch {
	case op.Kind == wire.OpSwap:
		t.addWrite(node, r.Version, op.Value)
	case r.Found:
		t.writes = append(t.writes, versionAccess{node: node, version: r.Version, isKeyAbsent: true})
	}
	t.maybeDeleted = t.maybeDeleted || op.Kind != wire.OpSwap
	switch {
	case !r.Found:
		t.addVersionRead(node, 0)
	case op.Kind == wire.OpDelete || r.Status == wire.OpResultTooLarge:
		t.addVersionRead(node, r.Version-1)
	default:
		t.addValueRead(node, r.Version-1, r.Value)
	}
}

// rangeAccess is the result of an operation on a range of keys.
type rangeAccess struct {
	node      int
	from, end []byte
	pairs     []wire.Pair // all keys found, unless mayDelete is set
	mayDelete bool        // whether the operation may have deleted any key of the range
}

// rangeOfPage returns the part of its range that an operation has read or deleted.
func rangeOfPage(op *wire.Op, r *wire.Result) (from, end []byte) {
	switch {
	case r.NextKey == nil:
		return op.Key, op.End
	case op.Reverse:
		return r.NextKey, op.End
	}
	return op.Key, r.NextKey
}

func (o *precedenceGraph) addRange(node int, op *wire.Op, r *wire.Result) {
	s := rangeAccess{node: node, pairs: r.Pairs}
	s.from, s.end = rangeOfPage(op, r)
	if uint64(len(r.Pairs)) != r.Count {
		s.mayDelete = op.Kind == wire.OpDeleteRange
		if !s.mayDelete {
			return // a count does not say which keys exist
		}
	}
	for i := range r.Pairs {
		p := &r.Pairs[i]
		if t := o.historyOf(p.Key); op.Options == wire.RangeKeys {
			t.addVersionRead(node, p.Version)
		} else {
			t.addValueRead(node, p.Version, p.Value)
		}
	}
	o.rangeAccesses = append(o.rangeAccesses, s)
}

// applyRangeAccesses applies spans to the keys in their range. It runs last, when all keys are known.
func (o *precedenceGraph) applyRangeAccesses() {
	names := make([]string, 0, len(o.keys))
	for name := range o.keys {
		names = append(names, name)
	}
	slices.Sort(names)
	for i := range o.rangeAccesses {
		s := &o.rangeAccesses[i]
		seen := make(map[string]bool, len(s.pairs))
		for j := range s.pairs {
			seen[string(s.pairs[j].Key)] = true
		}
		at, _ := slices.BinarySearch(names, string(s.from))
		for _, name := range names[at:] {
			if !inRange(name, s.from, s.end) {
				break
			}
			switch t := o.keys[name]; {
			case s.mayDelete:
				t.maybeDeleted = true
				t.unknownWriteCount++
			case !seen[name]:
				t.addVersionRead(s.node, 0)
			}
		}
	}
}

// addUnknownOutcome records the possible effects of an operation with an unknown outcome.
func (o *precedenceGraph) addUnknownOutcome(node int, op *Operation) {
	ops := []wire.Op{op.Op}
	if op.Op.Kind == wire.OpTxn {
		ops = slices.Concat(op.Op.Then, op.Op.Else)
	}
	for i := range ops {
		kind := ops[i].Kind
		if kind.IsForRange() {
			if kind != wire.OpRange {
				o.rangeAccesses = append(o.rangeAccesses, rangeAccess{
					node: node, from: ops[i].Key, end: ops[i].End,
					mayDelete: kind == wire.OpDeleteRange,
				})
			}
			continue
		}
		t := o.historyOf(ops[i].Key)
		switch kind {
		case wire.OpGet, wire.OpClaim, wire.OpRelease:
		case wire.OpDelete, wire.OpTake:
			t.maybeDeleted = true
			t.unknownWriteCount++
		case wire.OpPut, wire.OpCompareAndSet, wire.OpSwap:
			t.unknownWriteCount++
			t.unknownPuts[string(ops[i].Value)] = append(t.unknownPuts[string(ops[i].Value)], node)
		default:
			t.unknownWriteCount++
		}
	}
}
