package kv

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// deleteOverheadBytes counts towards wire.GrowthBytesMax for each deleted key of a range, in addition to twice its
// length. It covers the tombstone and the overhead of two writes.
const deleteOverheadBytes = versionBytes + 2*128

// scanKeyBytes makes long keys count as several towards wire.ScanKeysMax: a key counts once, and once more for each
// scanKeyBytes bytes of its length. A page of long keys thus ends before it exceeds the budget.
const scanKeyBytes = 256

// A new scan costs much more than the next key of a scan. So we step over the first keys of a folder, and only seek to
// its end if there are more.
const (
	keysBeforeFolderSeekMax = 4
	keysChargedPerSeek      = 8 // keys that a seek counts towards wire.ScanKeysMax, which keeps a page within the budget
)

// copyBufferBytes is how much memory we allocate at once for copies of keys and values.
const copyBufferBytes = 32 << 10

// scan visits the keys of a range, until visit returns false. If the request has read too many keys, the next key is
// returned. Otherwise, scan returns nil.
func (e *executor) scan(r execution.Range, visit func(key string, rec keyState) bool) (next []byte) {
	e.view.ScanRange(r, func(key string, saved []byte) bool {
		if e.scanKeysLeft == 0 {
			next = []byte(key)
			return false
		}
		e.countScannedKey(key)
		rec, err := parseKeyState(saved)
		if err != nil {
			e.fail(fmt.Errorf("key %q: %w", key, err))
			return false
		}
		return visit(key, rec)
	})
	return next
}

// rangeOf returns the keys that an operation scans.
func rangeOf(op *wire.Op) execution.Range {
	needsValues := op.Kind == wire.OpRange && (op.Options == 0 || op.Options == wire.RangeTTLs)
	return execution.Range{From: string(op.Key), To: string(op.End), Reverse: op.Reverse, HeadsOnly: !needsValues}
}

func (e *executor) countScannedKey(key string) {
	e.scanKeysLeft = max(0, e.scanKeysLeft-1-len(key)/scanKeyBytes)
}

// scanFolders is like scan for the range of op, but only visits the first key of each folder. What it returns is never
// inside a folder that it has visited.
func (e *executor) scanFolders(op *wire.Op, visit func(key string, rec keyState) bool) (next []byte) {
	for r := rangeOf(op); ; {
		folder, steps := "", 0
		inFolder := func(key string) bool { return folder != "" && strings.HasPrefix(key, folder) }
		next = e.scan(r, func(key string, rec keyState) bool {
			if inFolder(key) {
				steps++
				return steps < keysBeforeFolderSeekMax
			}
			folder, steps = op.Folders.Of(key), 0
			return visit(key, rec)
		})
		if steps < keysBeforeFolderSeekMax && !inFolder(string(next)) {
			return next
		}
		r.From = wire.PrefixEnd(folder)
		if r.From == "" || r.To != "" && r.From >= r.To {
			return nil
		}
		e.scanKeysLeft = max(0, e.scanKeysLeft-keysChargedPerSeek)
		if e.scanKeysLeft == 0 {
			return []byte(r.From)
		}
	}
}

// applyRange executes a range operation. It has to use copies of e and op, because they are moved to the heap by the
// closures. Without the copies, operations on single keys would have to pay for this as well.
func (e *executor) applyRange(op *wire.Op) (result wire.Result) {
	escaping, copied := *e, *op
	if op.Kind == wire.OpRange {
		result = escaping.readRange(&copied)
	} else {
		result = escaping.deleteRange(&copied)
	}
	*e = escaping
	return result
}

// readRange returns as many keys as possible within the limits, and where to continue.
func (e *executor) readRange(op *wire.Op) wire.Result {
	result := wire.Result{Status: wire.OpOK}
	var firstOmitted []byte
	var lastKey string
	next := e.scanFolders(op, func(key string, rec keyState) bool {
		if op.Limit > 0 && result.Count == op.Limit || !e.appendPair(&result, op.Options, key, &rec) {
			firstOmitted = []byte(key)
			return false
		}
		result.Count++
		lastKey = key
		return true
	})
	result.NextKey = next
	if firstOmitted != nil {
		result.NextKey = firstOmitted
	}
	if op.Reverse && result.NextKey != nil {
		end := cmp.Or(lastKey, endAfter(string(result.NextKey)))
		if end == "" { // an empty NextKey would tell the client that no keys are left
			return wire.Result{Status: wire.OpResultTooLarge}
		}
		result.NextKey = []byte(end)
	}
	return result
}

// endAfter returns the lowest valid end of a range that contains a key, or "" for the greatest possible key. A reverse
// page continues there if a transaction had no room for any of its keys. Others continue at their last key (rule X20).
func endAfter(key string) string {
	if len(key) < wire.KeyBytesMax {
		return key + "\x00"
	}
	return wire.PrefixEnd(key)
}

// appendPair adds a key to the result. It returns false if there isn't enough space.
func (e *executor) appendPair(result *wire.Result, options wire.RangeOptions, key string, rec *keyState) bool {
	if options == wire.RangeCount {
		return true
	}
	value := rec.value
	if options == wire.RangeKeys {
		value = nil
	}
	size := len(key) + len(value) + wire.PairOverheadBytes
	if options == wire.RangeTTLs {
		size += wire.PairTTLBytes
	}
	if e.resultBytes+size > e.resultBytesMax {
		return false
	}
	e.resultBytes += size
	both := e.copyToBuffer(key, value)
	pair := wire.Pair{Key: both[:len(key):len(key)], Version: rec.version, DueMillis: rec.job.DueMillis}
	if value != nil {
		pair.Value = both[len(key):]
	}
	if options == wire.RangeTTLs {
		pair.ExpiresAt, pair.IsLeased = rec.expiry.deadline, !rec.lease.IsZero()
	}
	if n := len(result.Pairs); n == cap(result.Pairs) {
		// Grow fourfold; the small steps of append would copy a long page about five times over.
		result.Pairs = slices.Grow(result.Pairs, min(3*n, e.scanKeysLeft+1))
	}
	result.Pairs = append(result.Pairs, pair)
	return true
}

// copyToBuffer returns a copy of a key that is followed by a value. It is never nil.
func (e *executor) copyToBuffer(key string, value []byte) []byte {
	size := len(key) + len(value)
	if e.copyBuffer == nil || len(e.copyBuffer)+size > cap(e.copyBuffer) {
		e.copyBuffer = make([]byte, 0, max(size, copyBufferBytes))
	}
	e.copyBuffer = append(append(e.copyBuffer, key...), value...)
	return e.copyBuffer[len(e.copyBuffer)-size:]
}

// deleteRange deletes as many keys as possible within the limits.
func (e *executor) deleteRange(op *wire.Op) wire.Result {
	type deletion struct {
		key     string
		version uint64
	}
	var deletions []deletion
	var firstOmitted []byte
	next := e.scan(rangeOf(op), func(key string, rec keyState) bool {
		size := 2*len(key) + deleteOverheadBytes
		if op.Limit > 0 && uint64(len(deletions)) == op.Limit || e.growthBytes+size > wire.GrowthBytesMax {
			firstOmitted = []byte(key)
			return false
		}
		e.growthBytes += size
		deletions = append(deletions, deletion{key, rec.version + 1})
		return true
	})
	for _, v := range deletions {
		e.labelDeletedRangeKey()
		e.view.DeleteWithTombstone(v.key, encodeTombstone(v.version))
	}
	if firstOmitted != nil {
		next = firstOmitted
	}
	return wire.Result{Status: wire.OpOK, Count: uint64(len(deletions)), NextKey: next}
}

// evaluateCount compares the number of keys in a range. It stops as soon as the result is certain.
func (e *executor) evaluateCount(c *wire.Compare) (holds, known bool) {
	var count uint64
	keys := execution.Range{From: string(c.Key), To: string(c.End), HeadsOnly: true}
	next := e.scan(keys, func(string, keyState) bool {
		count++
		return count <= c.Version
	})
	if next != nil {
		return false, false
	}
	return c.Relation.Holds(cmp.Compare(count, c.Version)), true
}
