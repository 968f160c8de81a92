package kv

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/internal/wire"
)

// deleteBytes counts towards wire.GrowthMax for each deleted key of a range, in addition to twice its length. It
// covers the version that remains and the overhead of two writes.
const deleteBytes = versionBytes + 2*128

// scanKeyBytes is the length for which a key counts once more towards wire.ScanMax. A page of long keys thus ends
// before it exceeds the budget.
const scanKeyBytes = 256

// copiesBytes is how much memory we allocate at once for copies of keys and values.
const copiesBytes = 32 << 10

// scan visits the keys in [from, end) in ascending order, until visit returns false. If the request has read too many
// keys, the next key is returned. Otherwise, scan returns nil. The values are incomplete unless values is set.
func (r *kvRun) scan(from, end []byte, values bool, visit func(key string, now record) bool) (next []byte) {
	scan := r.view.ScanHeads
	if values {
		scan = r.view.Scan
	}
	scan(string(from), string(end), func(key string, saved []byte) bool {
		if r.scans == 0 {
			next = []byte(key)
			return false
		}
		r.scans = max(0, r.scans-1-len(key)/scanKeyBytes)
		now, err := parseRecord(saved)
		if err != nil {
			r.fail(fmt.Errorf("key %q: %w", key, err))
			return false
		}
		return visit(key, now)
	})
	return next
}

// ranged executes a range operation. It has to use copies of r and op, because they are moved to the heap by the
// closures. Without the copies, operations on single keys would have to pay for this as well.
func (r *kvRun) ranged(op *wire.Op) (result wire.Result) {
	here, copied := *r, *op
	if op.Kind == wire.OpRange {
		result = here.readRange(&copied)
	} else {
		result = here.deleteRange(&copied)
	}
	*r = here
	return result
}

// readRange returns as many keys as possible within the limits, and where to continue.
func (r *kvRun) readRange(op *wire.Op) wire.Result {
	result := wire.Result{Status: wire.OpOK}
	var full []byte
	next := r.scan(op.Key, op.End, op.Options == 0, func(key string, now record) bool {
		if op.Limit > 0 && result.Count == op.Limit || !r.take(&result, op.Options, key, &now) {
			full = []byte(key)
			return false
		}
		result.Count++
		return true
	})
	result.Next = next
	if full != nil {
		result.Next = full
	}
	return result
}

// take adds a key to the result. It returns false if there isn't enough space.
func (r *kvRun) take(result *wire.Result, options wire.RangeOptions, key string, now *record) bool {
	if options == wire.RangeCount {
		return true
	}
	value := now.value
	if options == wire.RangeKeys {
		value = nil
	}
	size := len(key) + len(value)
	if r.answered+size+wire.PairOverhead > r.room {
		return false
	}
	r.answered += size + wire.PairOverhead
	if len(r.copies)+size > cap(r.copies) {
		r.copies = make([]byte, 0, max(size, copiesBytes))
	}
	r.copies = append(append(r.copies, key...), value...)
	both := r.copies[len(r.copies)-size:]
	pair := wire.Pair{Key: both[:len(key):len(key)], Version: now.version}
	if value != nil {
		pair.Value = both[len(key):]
	}
	if n := len(result.Pairs); n == cap(result.Pairs) {
		result.Pairs = slices.Grow(result.Pairs, min(3*n, r.scans+1)) // append would copy a long page five times
	}
	result.Pairs = append(result.Pairs, pair)
	return true
}

// deleteRange deletes as many keys as possible within the limits.
func (r *kvRun) deleteRange(op *wire.Op) wire.Result {
	type victim struct {
		key     string
		version uint64
	}
	var victims []victim
	var full []byte
	next := r.scan(op.Key, op.End, false, func(key string, now record) bool {
		size := 2*len(key) + deleteBytes
		if op.Limit > 0 && uint64(len(victims)) == op.Limit || r.grown+size > wire.GrowthMax {
			full = []byte(key)
			return false
		}
		r.grown += size
		victims = append(victims, victim{key, now.version + 1})
		return true
	})
	for _, v := range victims {
		r.view.DeleteWithTombstone(v.key, deletedRecord(v.version))
	}
	if full != nil {
		next = full
	}
	return wire.Result{Status: wire.OpOK, Count: uint64(len(victims)), Next: next}
}

// countHolds compares the number of keys in a range. It stops as soon as the result is certain.
func (r *kvRun) countHolds(c *wire.Compare) (holds, known bool) {
	var count uint64
	next := r.scan(c.Key, c.End, false, func(string, record) bool {
		count++
		return count <= c.Version
	})
	if next != nil {
		return false, false
	}
	return c.Relation.Holds(cmp.Compare(count, c.Version)), true
}
