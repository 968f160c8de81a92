package state

import (
	"cmp"
	"encoding/binary"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/panics"
	"github.com/epaxos/epaxos/internal/wire"
)

// A state machine can sort the keys of a prefix by a number other than their names, such as the jobs of a queue by the
// time at which they are due. This file keeps that index (rule X19 of docs/internals/protocol). An entry in
// epaxos.SpaceIndex is
//
//	key    the prefix, the rank in eight bytes, and the rest of the indexed key
//	value  the length of the prefix
//
// An entry only changes together with its key, and begins with a prefix of that key. So a footprint with this prefix
// orders a scan of the index with all changes that it can see.
//
// The first byte of a rank is 0. The entries of "a/" thus come before those of "a/b/", and a scan ends there. Only a
// longer prefix that continues with a 0 lies among them, and the value tells it apart.

const rankBytes = 8

// indexKey returns the key of an entry in epaxos.SpaceIndex. Its Key may be empty, for the first one with its rank.
func indexKey(e execution.IndexEntry) string {
	rank := binary.BigEndian.AppendUint64(nil, e.Rank)
	return e.Prefix + string(rank) + strings.TrimPrefix(e.Key, e.Prefix)
}

func indexValue(prefix string) []byte { return binary.AppendUvarint(nil, uint64(len(prefix))) }

// indexEntryOf returns the place of a key with this value, or the zero entry if it has none.
func (m *Machine) indexEntryOf(key string, value []byte) execution.IndexEntry {
	if len(value) == 0 {
		return execution.IndexEntry{}
	}
	return panics.CallOrFallback(execution.IndexEntry{}, func() execution.IndexEntry {
		e, ok := m.indexer.IndexEntry(key, headOf(value))
		isValid := e.Key == key && strings.HasPrefix(key, e.Prefix) && e.Rank <= execution.IndexRankMax
		if !ok || !isValid {
			return execution.IndexEntry{}
		}
		return e
	})
}

// updateIndex updates the entry of a key that is about to get a new value. The value is nil if the key is being
// deleted.
func (v *view) updateIndex(key string, value []byte) error {
	if v.machine.indexer == nil {
		return nil
	}
	c, err := v.state.load(epaxos.SpaceState, key)
	if err != nil {
		return err
	}
	before := v.machine.indexEntryOf(key, c.value)
	after := v.machine.indexEntryOf(key, value)
	if before == after {
		return nil
	}
	if before.Key != "" {
		v.state.Delete(epaxos.SpaceIndex, indexKey(before))
	}
	if after.Key != "" {
		v.state.Put(epaxos.SpaceIndex, indexKey(after), indexValue(after.Prefix))
	}
	return nil
}

// updateDerived updates what the state derives from the value of a key: its timer, and its entry in the index.
func (v *view) updateDerived(key string, value []byte) error {
	return cmp.Or(v.updateTimer(key, value), v.updateIndex(key, value))
}

// ScanIndex implements execution.View.
func (v *view) ScanIndex(from execution.IndexEntry, visit func(execution.IndexEntry) bool) {
	defer v.abortApplyOnError()
	prefix := from.Prefix
	if !v.checkScan(prefix, wire.PrefixEnd(prefix)) {
		return
	}
	ownValue := string(indexValue(prefix))
	entries := Scan{Space: epaxos.SpaceIndex, From: indexKey(from), To: prefix + "\x01"}
	v.scanWithinBudget(entries, func(e scanEntry) bool {
		if string(e.head) != ownValue {
			return true
		}
		rank := e.key[len(prefix):][:rankBytes]
		rest := e.key[len(prefix)+rankBytes:]
		entry := execution.IndexEntry{Prefix: prefix, Rank: binary.BigEndian.Uint64([]byte(rank)), Key: prefix + rest}
		more := false
		v.callMachine(func() error { // a panic of visit must not pass through the store
			more = visit(entry)
			return nil
		})
		return more && v.err == nil
	})
}
