package state

import (
	"slices"
	"strings"

	"github.com/epaxos/epaxos/storage"
)

// A backup reads the entries of the store in all spaces, without the state machine. These methods add the unsaved
// writes to them.

// scanValues visits the keys of the store from a key on, with their values after the unsaved writes.
func (u Unsaved) scanValues(saved storage.Reader, from []byte, visit func(key, value []byte) error) error {
	first, _ := slices.BinarySearchFunc(u, string(from), func(c cacheEntry, key string) int {
		return strings.Compare(c.key, key)
	})
	rest := u[first:]
	visitNextUnsaved := func() error {
		c := &rest[0]
		rest = rest[1:]
		if !c.found {
			return nil
		}
		return visit([]byte(c.key), c.value)
	}
	err := storage.ScanValues(saved, from, nil, func(key, value []byte) error {
		for len(rest) > 0 && rest[0].key < string(key) {
			if err := visitNextUnsaved(); err != nil {
				return err
			}
		}
		if len(rest) > 0 && rest[0].key == string(key) {
			return visitNextUnsaved()
		}
		return visit(key, value)
	})
	for err == nil && len(rest) > 0 {
		err = visitNextUnsaved()
	}
	return err
}

// Checksum returns the checksum that a saved state has after the unsaved writes (rule S10).
func (u Unsaved) Checksum(saved storage.Reader, savedChecksum uint64) (uint64, error) {
	checksum := savedChecksum
	for i := range u {
		key := []byte(u[i].key)
		old, found, err := saved.Get(key)
		if err != nil {
			return 0, err
		}
		if found {
			checksum -= storage.EntryHash(key, old)
		}
		if u[i].found {
			checksum += storage.EntryHash(key, u[i].value)
		}
	}
	return checksum, nil
}
