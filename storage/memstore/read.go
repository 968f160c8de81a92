package memstore

import (
	"bytes"
	"slices"

	"github.com/epaxos/epaxos/storage"
)

// Heads and scans. The memory store returns the shortest heads that are allowed, so that the simulator finds code that
// expects more. It has no deleted keys to skip, so its scans neither yield nor stop early.

func truncateToHead(value []byte, found bool, err error) ([]byte, int, bool, error) {
	return bytes.Clone(value[:min(len(value), storage.HeadBytes)]), len(value), found, err
}

// Head implements storage.Reader.
func (s *Store) Head(key []byte) ([]byte, int, bool, error) { return truncateToHead(s.Get(key)) }

// Head implements storage.Reader.
func (snap *snapshot) Head(key []byte) ([]byte, int, bool, error) {
	return truncateToHead(snap.Get(key))
}

// Scan implements storage.Reader.
func (s *Store) Scan(scan storage.Scan, visit storage.Visitor) (storage.ScanResult, error) {
	if err := s.checkRunning(); err != nil {
		return storage.ScanResult{}, err
	}
	return storage.ScanResult{}, scanState(s.keys, s.state, scan, visit)
}

// Scan implements storage.Reader.
func (snap *snapshot) Scan(scan storage.Scan, visit storage.Visitor) (storage.ScanResult, error) {
	all, err := snap.store.changes(0, snap.group, nil)
	if err != nil {
		return storage.ScanResult{}, err
	}
	keys := make([]string, len(all))
	state := make(map[string][]byte, len(all))
	for i, w := range all {
		keys[i] = string(w.Key)
		state[keys[i]] = w.Value
	}
	return storage.ScanResult{}, scanState(keys, state, scan, visit)
}

// scanState scans a state, given its keys in ascending order.
func scanState(keys []string, state map[string][]byte, scan storage.Scan, visit storage.Visitor) error {
	first, _ := slices.BinarySearch(keys, string(scan.From))
	keys = keys[first:]
	if scan.To != nil {
		end, _ := slices.BinarySearch(keys, string(scan.To))
		keys = keys[:end]
	}
	var value []byte
	load := func() ([]byte, error) { return value, nil }
	for i, key := range keys {
		if scan.Reverse {
			key = keys[len(keys)-1-i]
		}
		value = bytes.Clone(state[key])
		head := value[:min(len(value), storage.HeadBytes)]
		if err := visit(storage.Entry{Key: []byte(key), Head: head, Size: len(value), Load: load}); err != nil {
			return err
		}
	}
	return nil
}
