package state

import (
	"bytes"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
)

// Remains (rules X8 and X9 in docs/protocol.md) are small values that can be kept when a key is removed, such as the
// last version of the key. They are stored separately, so that they don't have to be skipped by range scans. Remains
// are deleted later. They are then replaced by the floor, a single value that is used for all keys without a value
// and without remains.

// floorKey is the key of the floor. It cannot conflict with a key of the state machine, because those are never
// empty.
const floorKey = ""

// tombstoneOrFloor returns what a request sees of a key without a value: what remains of it, or the floor.
func (s *State) tombstoneOrFloor(key string) (value []byte, found bool, err error) {
	tombstone, hasTombstone, err := s.tombstone(key)
	if err != nil {
		return nil, false, err
	}
	floor, raised, err := s.Get(epaxos.SpaceRemains, floorKey)
	if bytes.Compare(floor, tombstone) > 0 {
		tombstone = floor
	}
	return tombstone, hasTombstone || raised, err
}

// tombstone returns what remains of a key.
func (s *State) tombstone(key string) (tombstone []byte, found bool, err error) {
	if s.noTombstones {
		return nil, false, nil
	}
	return s.Get(epaxos.SpaceRemains, key)
}

// DetectTombstones finds out whether there are any remains. Otherwise we need not look for those of each new key.
func (s *State) DetectTombstones() error {
	s.noTombstones = true
	return s.ScanTombstones("", "", func(string, []byte) bool {
		s.noTombstones = false
		return false
	})
}

// set sets the value of a key, and deletes its remains.
func (s *State) set(key string, value []byte) error {
	if err := s.removeTombstone(key); err != nil {
		return err
	}
	s.write(epaxos.SpaceState, key, value, true)
	return nil
}

// deleteWithTombstone removes a key. Its remains are stored, unless the floor is at least as high.
func (s *State) deleteWithTombstone(key string, tombstone []byte) error {
	floor, _, err := s.Get(epaxos.SpaceRemains, floorKey)
	if err != nil {
		return err
	}
	s.write(epaxos.SpaceState, key, nil, false)
	if bytes.Compare(tombstone, floor) > 0 {
		s.write(epaxos.SpaceRemains, key, tombstone, true)
		s.noTombstones = false
		s.tombstonesWritten++
	}
	return nil
}

// removeTombstone deletes the remains of a key. This has to be done when the key is set, since a key with a value has no remains.
func (s *State) removeTombstone(key string) error {
	if c := s.entries[string(s.storageKey(epaxos.SpaceState, key))]; c != nil && c.found {
		return nil
	}
	_, hasTombstone, err := s.tombstone(key)
	if hasTombstone {
		s.write(epaxos.SpaceRemains, key, nil, false)
	}
	return err
}

// TombstonesWritten returns how often a key has left remains so far. Some of them might have been deleted since.
func (s *State) TombstonesWritten() uint64 { return s.tombstonesWritten }

// TombstoneFloor returns the minimum of what remains of any key without a value, or nil if there is no floor.
func (s *State) TombstoneFloor() ([]byte, error) {
	floor, _, err := s.Get(epaxos.SpaceRemains, floorKey)
	return floor, err
}

// RaiseTombstoneFloor raises the floor to a new value, unless it is already higher (rule X8).
func (s *State) RaiseTombstoneFloor(to []byte) error {
	floor, err := s.TombstoneFloor()
	if err == nil && bytes.Compare(to, floor) > 0 {
		s.write(epaxos.SpaceRemains, floorKey, to, true)
	}
	return err
}

// ScanTombstones visits the remains of the keys in [from, to) in ascending order, until visit returns false. If to is empty,
// there is no upper bound.
func (s *State) ScanTombstones(from, to string, visit func(key string, tombstone []byte) bool) error {
	return s.Scan(epaxos.SpaceRemains, max(from, floorKey+"\x00"), to, visit)
}

// CollectTombstones deletes the remains of the keys in [from, to) that are not above floor. Requests will not notice this,
// because the actual floor must be at least as high (rule X9).
func (s *State) CollectTombstones(from, to string, floor []byte) error {
	raised, err := s.TombstoneFloor()
	if err != nil {
		return err
	}
	if bytes.Compare(floor, raised) > 0 {
		return fmt.Errorf("collect what is left of keys up to %x: the floor is %x", floor, raised)
	}
	var keys []string
	err = s.ScanTombstones(from, to, func(key string, tombstone []byte) bool {
		if bytes.Compare(tombstone, floor) <= 0 {
			keys = append(keys, key)
		}
		return true
	})
	for _, key := range keys {
		s.write(epaxos.SpaceRemains, key, nil, false)
	}
	return err
}
