package lincheck

import (
	"slices"

	"github.com/epaxos/epaxos/internal/wire"
)

// SplitByKey splits a history into one history for each key, ordered by key. A transaction is replaced with the
// operations that were executed. If the whole history is linearizable, each part is linearizable as well. The reverse
// is not true, because the parts contain neither the conditions of transactions nor their atomicity. However, it is
// possible to search each part separately.
func SplitByKey(operations []Operation) [][]Operation {
	keys, all := map[string][]Operation{}, allKeys(operations)
	for i := range operations {
		for _, o := range operations[i].splitTxn() {
			for _, o := range o.splitRange(all) {
				keys[string(o.Op.Key)] = append(keys[string(o.Op.Key)], o)
			}
		}
	}
	names := make([]string, 0, len(keys))
	for name := range keys {
		names = append(names, name)
	}
	slices.Sort(names)
	parts := make([][]Operation, 0, len(names))
	for _, name := range names {
		parts = append(parts, keys[name])
	}
	return parts
}

// splitTxn splits a transaction into its operations. Other operations are returned unchanged.
func (o *Operation) splitTxn() []Operation {
	if o.Op.Kind != wire.OpTxn {
		return []Operation{*o}
	}
	ops := slices.Concat(o.Op.Then, o.Op.Else)
	if o.Outcome == wire.OutcomeApplied {
		ops = o.Op.Else
		if o.Result.Succeeded {
			ops = o.Op.Then
		}
		ops = ops[:min(len(ops), len(o.Result.Results))]
	}
	var all []Operation
	for i := range ops {
		one := *o
		one.Op, one.Result = ops[i], wire.Result{}
		if o.Outcome == wire.OutcomeApplied {
			one.Result = o.Result.Results[i]
		}
		if one.Result.Status != wire.OpResultTooLarge {
			all = append(all, one)
		}
	}
	return all
}

// splitRange splits an operation on a range into operations on single keys. It is equivalent to read a range or to read
// each key in it, including those that were absent. If a range was deleted, any of its keys may have been deleted,
// since the result only contains their number.
func (o Operation) splitRange(all []string) []Operation {
	if !o.Op.Kind.IsForRange() {
		return []Operation{o}
	}
	from, end := rangeOfPage(&o.Op, &o.Result)
	pairs := map[string]*wire.Pair{}
	for i := range o.Result.Pairs {
		pairs[string(o.Result.Pairs[i].Key)] = &o.Result.Pairs[i]
	}
	complete := o.Outcome == wire.OutcomeApplied && uint64(len(pairs)) == o.Result.Count
	var each []Operation
	for _, name := range all {
		if !inRange(name, from, end) {
			continue
		}
		one := o
		one.Op, one.Result = wire.Op{Kind: wire.OpGet, Key: []byte(name)}, wire.Result{Status: wire.OpOK}
		pair := pairs[name]
		switch {
		case !complete && o.Op.Kind == wire.OpDeleteRange:
			one.Op.Kind, one.Outcome = wire.OpDelete, wire.OutcomeUnknown
		case !complete, pair != nil && o.Op.Options == wire.RangeKeys:
			continue
		case pair != nil:
			one.Result.Found = true
			one.Result.Value = pair.Value
			one.Result.Version = pair.Version
		}
		each = append(each, one)
	}
	return each
}
