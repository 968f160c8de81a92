package redis

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/clients"
)

const (
	// budgetBytes limits what a step can allocate on a view, including the work of its scripts.
	budgetBytes   = 64 << 20
	errOverBudget = respError("ERR the script or transaction needs too much memory or too many instructions; " +
		"nothing was written")
)

// view is a local copy of some keys. It reads other keys when they are first used.
type view struct {
	ctx           context.Context
	client        *clients.Client
	memory        *memory.Reservation
	reservedBytes int // bytes taken from memory; they stay reserved for the next attempt
	entries       map[string]*entry
	readCount     int   // reads from the cluster; after two, the entries may be from different moments
	chargedBytes  int   // the used part of budgetBytes
	err           error // if it is set, replies are meaningless and nothing is committed
}

// entry is a key in a view. Values are shared with replies, and must not be changed in place.
type entry struct {
	version uint64 // the key's version in the cluster
	found   bool
	value   []byte
	expiry  expiry // expiry.keep is set until a step changes the expiry
	written bool
}

func getOps(keys []string) []clients.Op {
	ops := make([]clients.Op, len(keys))
	for i, key := range keys {
		ops[i] = clients.OpGet(key)
	}
	return ops
}

// readKeys reads keys atomically. A single key needs no transaction, and so no write to a disk.
func readKeys(ctx context.Context, client *clients.Client, keys []string) ([]clients.Result, error) {
	if len(keys) == 1 {
		result, err := client.Get(ctx, keys[0])
		return []clients.Result{result}, err
	}
	result, err := client.Txn(ctx).Then(getOps(keys)...).Commit()
	return result.Results, err
}

func (v *view) fetchKeys(keys []string) {
	if v.err != nil || len(keys) == 0 {
		return
	}
	if len(v.entries)+len(keys) > txnKeysMax {
		v.err = errTooManyKeys
		return
	}
	var results []clients.Result
	if results, v.err = readKeys(v.ctx, v.client, keys); v.err == nil {
		v.storeResults(keys, results)
	}
}

func (v *view) storeResults(keys []string, results []clients.Result) {
	if v.readCount++; v.entries == nil {
		v.entries = map[string]*entry{}
	}
	var omitted []string
	for i, r := range results {
		if r.Omitted {
			omitted = append(omitted, keys[i])
			continue
		}
		v.chargeBudget(len(r.Value))
		v.entries[keys[i]] = &entry{
			version: r.Version, found: r.Found, value: r.Value, expiry: expiry{at: r.Expires, keep: true},
		}
	}
	v.fetchKeys(omitted)
}

func (v *view) get(key string) *entry {
	if v.entries[key] == nil {
		v.fetchKeys([]string{key})
	}
	if v.err != nil {
		return &entry{}
	}
	return v.entries[key]
}

func (v *view) put(key string, value []byte, x expiry) {
	v.chargeBudget(len(value))
	e := v.get(key)
	if e.found, e.value, e.written = true, value, true; !x.keep {
		e.expiry = x
	}
}

func (v *view) delete(key string) {
	if e := v.get(key); e.found {
		*e = entry{version: e.version, written: true}
	}
}

// chargeBudget counts bytes against budgetBytes and the user's memory. If either is exhausted, it sets v.err. It
// reports whether the step can continue.
func (v *view) chargeBudget(bytes int) bool {
	if v.err != nil {
		return false
	}
	v.chargedBytes += bytes
	switch more := v.chargedBytes - v.reservedBytes + 1024; { // 1 KiB extra, to lock the pool less often
	case v.chargedBytes > budgetBytes:
		v.err = errOverBudget
	case v.chargedBytes <= v.reservedBytes:
	case v.memory.Take(more):
		v.reservedBytes += more
	default:
		v.err = errOutOfMemory
	}
	return v.err == nil
}

func (v *view) runStep(s step) reply {
	if v.err != nil {
		return nil
	}
	if s.run != nil {
		return s.run(v)
	}
	results := make([]clients.Result, len(s.ops))
	for i, o := range s.ops {
		results[i] = v.apply(o)
	}
	return s.makeReply(results)
}

// apply executes an operation as the cluster would.
func (v *view) apply(o op) clients.Result {
	e := v.get(o.key)
	result := clients.Result{Succeeded: true, Found: e.found, Value: e.value, Expires: e.expiry.at}
	switch o.kind {
	case opGet:
	case opPut, opPutIfAbsent, opPutIfPresent:
		if result.Succeeded = o.kind == opPut || e.found == (o.kind == opPutIfPresent); result.Succeeded {
			v.put(o.key, o.value, o.expiry)
		}
	case opDelete:
		v.delete(o.key)
	case opExpire:
		if e.found && !(o.expiry.at.IsZero() && e.expiry.at.IsZero()) {
			e.expiry, e.written = o.expiry, true
		}
	case opIncrement, opAdd:
		n, err := result.Int()
		if overflows := (n+o.delta < n) != (o.delta < 0); err != nil || overflows && o.kind == opIncrement {
			result.Succeeded = false
			break
		}
		result.Value = strconv.AppendInt(nil, n+o.delta, 10)
		if v.put(o.key, result.Value, keepExpiry); e.expiry.at.IsZero() {
			e.expiry = o.expiry
		}
	}
	return result
}

// changedKeys returns the sorted keys that commit would write.
func (v *view) changedKeys() (keys []string) {
	for key, e := range v.entries {
		if e.written {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// commit writes the changes if all keys still have their versions. Otherwise, it returns false, and the view contains
// the current state or an error.
func (v *view) commit(ctx context.Context) bool {
	keys := slices.Sorted(maps.Keys(v.entries))
	txn := v.client.Txn(ctx).Else(getOps(keys)...)
	for _, key := range keys {
		e := v.entries[key]
		txn.If(clients.CompareVersion(key, clients.Equal, e.version))
		switch {
		case e.written && e.found:
			txn.Then(clients.OpPut(key, e.value, e.expiry.putOptions()...))
		case e.written:
			txn.Then(clients.OpDelete(key))
		}
	}
	result, err := txn.Commit()
	*v = view{ctx: v.ctx, client: v.client, memory: v.memory, reservedBytes: v.reservedBytes, err: err}
	if err == nil && !result.Succeeded {
		v.storeResults(keys, result.Results)
	}
	return result.Succeeded
}
