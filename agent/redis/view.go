package redis

import (
	"context"
	"strconv"

	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/clients"
)

const (
	errOverBudget = respError("ERR the command, script or transaction needs too much memory or too many " +
		"instructions: the limit is 64 MiB, of which an instruction takes 16 bytes; nothing was written")
	errKeyNotRead = respError("NOTAPPLIED a key has not been read yet") // no client sees it, because the batch tries again
)

// view contains the keys of a snapshot with the changes of the invocations so far. It never waits for the cluster. If
// an invocation needs a key or value that the snapshot lacks, the view records this and guesses that it is empty. So
// one evaluation is often right, and otherwise usually finds everything that the batch has to read for the next one.
type view struct {
	ctx            context.Context // ends the scripts of the current job
	snapshot       map[string]clients.Result
	entries        map[string]*entry // the keys that invocations have used
	declaredKeys   keySet
	totalKeyCost   int  // the keyCost of the declared keys and of all entries
	forbidsGuesses bool // whether to abort an invocation instead of guessing

	hasUnreadKeys bool     // whether some entries are not in the snapshot
	omittedKeys   []string // keys whose values were needed, but are omitted in the snapshot

	// These fields describe the current invocation.
	previousEntries map[string]entry    // the entries that it has changed, as they were before
	memory          *memory.Reservation // nil if the view charges nothing
	budgetBytes     int
	chargedBytes    int   // the used part of budgetBytes
	reservedBytes   int   // bytes taken from memory
	newKeyBytes     int   // the memory for the undeclared keys that it has added to entries
	err             error // if it is set, the reply is meaningless and the invocation must be undone
}

// entry is a key in a view. Values are shared with replies, and must not be changed in place.
type entry struct {
	version        uint64 // the key's version in the cluster
	found          bool
	value          []byte
	isValueOmitted bool   // whether value is unknown, and not in view.omittedKeys
	expiry         expiry // expiry.keepsExisting is set until an invocation changes the expiry
	isWritten      bool
}

func (b *batch) newView(snapshot map[string]clients.Result) *view {
	return &view{
		snapshot: snapshot, declaredKeys: b.declaredKeys, totalKeyCost: b.declaredKeysCost,
		forbidsGuesses: b.forbidsGuessesAndClaims,
		entries:        map[string]*entry{}, previousEntries: map[string]entry{},
	}
}

func (v *view) beginInvocation(memory *memory.Reservation, budgetBytes int) {
	if len(v.previousEntries) > 0 {
		v.previousEntries = map[string]entry{}
	}
	v.memory = memory
	v.budgetBytes = budgetBytes
	v.chargedBytes = 0
	v.reservedBytes = 0
	v.err = nil
	v.newKeyBytes = 0
}

func (v *view) undoInvocation() {
	for key, e := range v.previousEntries {
		*v.entries[key] = e
	}
}

// writtenBytes returns the size of the values that the current invocation has written.
func (v *view) writtenBytes() (bytes int) {
	for key := range v.previousEntries {
		bytes += len(v.entries[key].value)
	}
	return bytes
}

// getMetadata returns a key without making sure that it has its value.
func (v *view) getMetadata(key string) *entry {
	if v.err != nil {
		return &entry{}
	}
	if e := v.entries[key]; e != nil {
		return e
	}
	if !v.declaredKeys[key] {
		if v.totalKeyCost+keyCost(key) > txnKeyBytesMax {
			v.err = errTooManyKeys
			return &entry{}
		}
		v.totalKeyCost += keyCost(key)
		v.newKeyBytes += keyOverheadBytes + longKeyBytes(keyCost(key), 1)
	}
	r, known := v.snapshot[key]
	if !known {
		v.hasUnreadKeys = true
		v.noteGuess()
	}
	v.entries[key] = &entry{
		version:        r.Version,
		found:          r.Found,
		value:          r.Value,
		isValueOmitted: r.Omitted,
		expiry:         expiry{at: r.Expires, keepsExisting: true},
	}
	return v.entries[key]
}

func (v *view) get(key string) *entry {
	e := v.getMetadata(key)
	if e.isValueOmitted {
		e.isValueOmitted, v.omittedKeys = false, append(v.omittedKeys, key)
		v.noteGuess()
	}
	return e
}

// noteGuess is called when the view assumes something about a key that it has not read. With forbidsGuesses, this
// aborts the invocation.
func (v *view) noteGuess() {
	if v.forbidsGuesses {
		v.err = errKeyNotRead
	}
}

// entryForWrite returns the entry of a key that the current invocation is about to write.
func (v *view) entryForWrite(key string) *entry {
	e := v.getMetadata(key)
	if v.err != nil {
		return &entry{}
	}
	if _, saved := v.previousEntries[key]; !saved {
		v.previousEntries[key] = *e
	}
	e.isWritten = true
	return e
}

func (v *view) put(key string, value []byte, x expiry) {
	v.chargeBudget(len(value))
	e := v.entryForWrite(key)
	e.found = true
	e.value = value
	e.isValueOmitted = false
	if !x.keepsExisting {
		e.expiry.replace(x)
	}
}

func (v *view) delete(key string) {
	if v.getMetadata(key).found {
		e := v.entryForWrite(key)
		*e = entry{version: e.version, isWritten: true}
	}
}

// chargeBudget counts bytes against the budget and the user's memory. If either is exhausted, it sets v.err. It
// reports whether the invocation can continue.
func (v *view) chargeBudget(bytes int) bool {
	if v.err != nil || v.memory == nil {
		return v.err == nil
	}
	v.chargedBytes += bytes
	switch more := v.chargedBytes - v.reservedBytes + 1024; { // 1 KiB extra, to lock the pool less often
	case v.chargedBytes > v.budgetBytes:
		v.err = errOverBudget
	case v.chargedBytes <= v.reservedBytes:
	case v.memory.TryGrow(more):
		v.reservedBytes += more
	default:
		v.err = errOutOfMemory
	}
	return v.err == nil
}

// runInvocation runs a part of a script or transaction.
func (v *view) runInvocation(inv invocation) reply {
	if v.err != nil {
		return nil
	}
	if inv.runOnView != nil {
		return inv.runOnView(v)
	}
	results := make([]clients.Result, len(inv.ops))
	for i, o := range inv.ops {
		results[i] = v.apply(o)
	}
	return inv.makeReply(results)
}

// apply executes an operation as the cluster would.
func (v *view) apply(o op) clients.Result {
	e := v.getMetadata(o.key)
	if o.needsOldValue || o.kind == opIncrement || o.kind == opAdd {
		e = v.get(o.key)
	}
	result := clients.Result{Succeeded: true, Found: e.found, Value: e.value, Expires: e.expiry.at}
	switch o.kind {
	case opGet, opPeek:
	case opPut, opPutIfAbsent, opPutIfPresent:
		result.Succeeded = o.kind == opPut || e.found == (o.kind == opPutIfPresent)
		if result.Succeeded {
			v.put(o.key, o.value, o.expiry)
		}
	case opDelete:
		v.delete(o.key)
	case opExpire:
		if e.found && !(o.expiry.at.IsZero() && e.expiry.at.IsZero()) {
			v.get(o.key) // the commit writes the value again
			v.entryForWrite(o.key).expiry.replace(o.expiry)
		}
	case opIncrement, opAdd:
		n, err := intOf(result)
		if overflows := (n+o.delta < n) != (o.delta < 0); err != nil || overflows && o.kind == opIncrement {
			result.Succeeded = false
			break
		}
		result.Value = strconv.AppendInt(nil, n+o.delta, 10)
		v.put(o.key, result.Value, keepExpiry)
		if e.expiry.at.IsZero() {
			v.entryForWrite(o.key).expiry = o.expiry
		}
	}
	return result
}
