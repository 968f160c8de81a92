package consul

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/clients"
)

// stagedEntry is an entry with the changes that a transaction has made so far.
type stagedEntry struct {
	entry
	putIndex int // if modifyIndex is uncommittedIndex: the position of its put in txnAttempt.clusterOps
}

// uncommittedIndex is the index of a staged entry that has been written. The cluster chooses the real one.
const uncommittedIndex = math.MaxUint64

// readIntoReadSet returns a key that prepare has read, and makes the commit depend on it.
func (t *txnAttempt) readIntoReadSet(key string) clients.Result {
	t.readSet[key] = true
	return t.fetchedKeys[key]
}

// stagedEntryOf returns a key as the earlier operations of the transaction have left it. It reads the key on its first
// use.
func (t *txnAttempt) stagedEntryOf(key string) *stagedEntry {
	d := t.stagedEntries[key]
	if d != nil {
		return d
	}
	d = &stagedEntry{key: key}
	if !slices.ContainsFunc(t.deletedPrefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) }) {
		result := t.readIntoReadSet(key)
		d.entry = parseEntry(key, result.Value, result.Version)
		if d.usesLockMarker() {
			d.applyLockMarker(t.readIntoReadSet(key + lockMarker).Value)
		}
	}
	t.stagedEntries[key] = d
	return d
}

// apply executes one operation on the staged entries. The error is what Consul reports if the operation fails.
func (t *txnAttempt) apply(op *kvOp) error {
	if op.Verb == "get-tree" || op.Verb == "delete-tree" {
		t.applyTree(op)
		return nil
	}
	d := t.stagedEntryOf(op.Key)
	if err := d.checkCondition(op); err != nil {
		return err
	}
	switch op.Verb {
	case "set", "cas":
		t.put(d, op)
	case "lock":
		if err := t.lock(d, op); err != nil {
			return err
		}
	case "unlock":
		t.unlock(d)
		t.put(d, op)
	case "delete", "delete-cas":
		t.unlock(d)
		t.clusterOps = append(t.clusterOps, clients.OpDelete(op.Key))
		d.entry = entry{key: op.Key}
		return nil
	case "check-not-exists":
		return nil
	case "get", "get-or-empty", "check-index", "check-session":
	default:
		return fmt.Errorf("unknown KV verb %.128q", op.Verb)
	}
	t.addResult(*d, strings.HasPrefix(op.Verb, "get"))
	return nil
}

// checkCondition returns an error if the condition of an operation does not hold.
func (e *entry) checkCondition(op *kvOp) error {
	exists, holder := e.modifyIndex != 0, e.toKVPair().Session
	holds := strings.EqualFold(holder, op.Session)
	switch verb := op.Verb; {
	case verb == "cas" && e.modifyIndex != op.Index:
		return fmt.Errorf("failed to set key %q, index is stale", e.key)
	case verb == "delete-cas" && exists && e.modifyIndex != op.Index:
		return fmt.Errorf("failed to delete key %q, index is stale", e.key)
	case verb == "unlock" && (holder == "" || e.Holder != parseSessionID(op.Session)):
		return fmt.Errorf("failed to unlock key %q, lock isn't held, or is held by another session", e.key)
	case verb == "get" && !exists:
		return fmt.Errorf("key %q doesn't exist", e.key)
	case verb == "check-not-exists" && exists:
		return fmt.Errorf("key %q exists", e.key)
	case (verb == "check-index" || verb == "check-session") && !exists:
		return fmt.Errorf("failed to check %s, key %q doesn't exist", strings.TrimPrefix(verb, "check-"), e.key)
	case verb == "check-index" && e.modifyIndex != op.Index:
		return fmt.Errorf("failed index check for key %q, current modify index %d != %d", e.key, e.modifyIndex, op.Index)
	case verb == "check-session" && !holds:
		return fmt.Errorf("failed session check for key %q, current session %q != %.128q", e.key, holder, op.Session)
	}
	return nil
}

// put writes the value and the flags of an operation. The key keeps its holder.
func (t *txnAttempt) put(d *stagedEntry, op *kvOp) {
	d.value, d.Flags = op.Value, op.Flags
	t.hasSemaphoreStep = t.hasSemaphoreStep || op.isSemaphoreStep()
	var options []clients.PutOption
	if d.Ephemeral {
		options = append(options, clients.WithLease(d.Holder))
	}
	if d.holderExpired {
		t.clusterOps = append(t.clusterOps, clients.OpPut(d.key, d.encode(), options...))
	}
	d.modifyIndex = uncommittedIndex
	d.holderExpired = false
	d.putIndex = len(t.clusterOps)
	t.clusterOps = append(t.clusterOps, clients.OpPut(d.key, d.encode(), options...))
}

func (t *txnAttempt) lock(d *stagedEntry, op *kvOp) error {
	id := parseSessionID(op.Session)
	description := t.readIntoReadSet(t.sessionKey(id))
	s := storedSessionOf(description.Value, description.Version)
	switch {
	case s == nil || id.IsZero() || description.Lease != id:
		return fmt.Errorf("%w %.128q", errInvalidSession, op.Session)
	case d.Holder == id:
		t.put(d, op)
		return nil
	case !d.Holder.IsZero():
		return fmt.Errorf("failed to lock key %q, lock is already held", d.key)
	case t.inLockDelay(d.key):
		return fmt.Errorf("failed to lock key %q due to lock delay", d.key)
	}
	d.LockIndex++
	t.leasesWithNewKeys[id] = true
	d.Holder, d.Ephemeral = id, s.Behavior == "delete"
	if !d.Ephemeral {
		t.clusterOps = append(t.clusterOps, clients.OpPut(d.key+lockMarker, id[:], clients.WithLease(id)))
	}
	if !s.DelayLease.IsZero() {
		t.leasesWithNewKeys[s.DelayLease] = true
		t.clusterOps = append(t.clusterOps, clients.OpPut(d.key+delayMarker, id[:], clients.WithLease(s.DelayLease)))
	}
	t.put(d, op)
	return nil
}

// unlock removes the holder of a key and its markers. If the holder has already ended, its lock delay continues.
func (t *txnAttempt) unlock(d *stagedEntry) {
	if !d.Holder.IsZero() {
		d.Holder, d.Ephemeral = clients.LeaseID{}, false
		t.clusterOps = append(t.clusterOps, clients.OpDelete(d.key+lockMarker), clients.OpDelete(d.key+delayMarker))
	}
}

// inLockDelay reports whether a key was in its lock delay before this transaction: it had a delay marker, but the
// session in the marker no longer held it.
func (t *txnAttempt) inLockDelay(key string) bool {
	marker := t.readIntoReadSet(key + delayMarker)
	if !marker.Found {
		return false
	}
	before := parseEntry(key, t.readIntoReadSet(key).Value, 0)
	before.applyLockMarker(t.readIntoReadSet(key + lockMarker).Value)
	return !bytes.Equal(marker.Value, before.Holder[:])
}

// addResult adds the current state of a staged entry to the results.
func (t *txnAttempt) addResult(d stagedEntry, withValue bool) {
	if !withValue {
		d.value = nil
	}
	t.stagedResultBytes += escapedBytes(d.key) + len(d.value)
	t.resultBuilders = append(t.resultBuilders, func(results []clients.Result) []entry {
		if d.modifyIndex == uncommittedIndex {
			d.modifyIndex = results[d.putIndex].Version
		}
		return []entry{d.entry}
	})
}

// treeGrowthBytes returns by how much a written entry and its markers may enlarge a tree.
func (t *txnAttempt) treeGrowthBytes(d *stagedEntry) int {
	keyBytes, old := escapedBytes(d.key)+pairOverheadBytes, t.fetchedKeys[d.key]
	growth := max(len(headerMagic)+binary.Size(d.header)+len(d.value)-len(old.Value), 0)
	if !old.Found {
		growth += keyBytes
	}
	if !d.Holder.IsZero() {
		growth += 2*(keyBytes+len(d.Holder)) + escapedBytes(lockMarker+delayMarker)
	}
	return growth
}

// applyTree adds get-tree or delete-tree to t.clusterOps as range operations, which the cluster executes after the
// earlier writes. A deletion also drops the staged entries in the tree.
func (t *txnAttempt) applyTree(op *kvOp) {
	if op.Verb == "get-tree" {
		for key, d := range t.stagedEntries {
			if d.modifyIndex == uncommittedIndex && strings.HasPrefix(key, op.Key) {
				t.treeResultBytes += t.treeGrowthBytes(d)
			}
		}
		for _, span := range treeSpans(op.Key) {
			at := len(t.clusterOps)
			t.clusterOps = append(t.clusterOps, clients.OpRange(span))
			t.resultBuilders = append(t.resultBuilders, func(results []clients.Result) []entry {
				return entriesOf(results[at].Page.Pairs)
			})
		}
		return
	}
	for _, span := range treeSpans(op.Key) {
		guards, deletes := deleteExceptMarkers(span, t.keptDelayMarkers[span], clients.OpDeleteRange)
		t.treeConditions, t.clusterOps = append(t.treeConditions, guards...), append(t.clusterOps, deletes...)
	}
	t.deletedPrefixes = append(t.deletedPrefixes, op.Key)
	for key := range t.stagedEntries {
		if strings.HasPrefix(key, op.Key) {
			delete(t.stagedEntries, key)
		}
	}
}
