package memstore

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/storage"
)

// oldValue is the previous value of a key that a group wrote. Earlier states are computed from these.
type oldValue struct {
	group uint64
	key   string
	value []byte
	found bool
}

// discardOldValues deletes the values that are only required for states before the floor.
func (s *Store) discardOldValues(floor uint64) {
	keep, _ := slices.BinarySearchFunc(s.oldValues, floor+1, func(r oldValue, group uint64) int {
		return cmp.Compare(r.group, group)
	})
	s.oldValues = slices.Delete(s.oldValues, 0, keep)
}

// inheritAfterRestart initializes the store as the successor of another one. The held and kept states are still
// available, but pinned ones are not.
func (s *Store) inheritAfterRestart(old *Store) {
	s.heldChecksum = old.heldChecksum
	s.heldBytes = old.heldBytes
	s.stateBytes = old.stateBytes
	s.retention.Restore(s.lastGroup(), old.Held(), old.Kept(), 0)
	s.discardOldValues(s.retention.Floor())
}

// Changes implements storage.Versions.
func (s *Store) Changes(since, at uint64, after []byte, visit func(storage.Write) error) error {
	writes, err := s.changes(since, at, after)
	if err != nil {
		return err
	}
	for _, w := range writes {
		if err := visit(w); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) changes(since, at uint64, after []byte) ([]storage.Write, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sharedStopErr != nil {
		return nil, storage.StoppedError(s.sharedStopErr)
	}
	if err := s.retention.WhileAvailable(since, at, func(byte) error { return nil }); err != nil {
		return nil, err
	}
	earlier := map[string]oldValue{} // the values at group at, if they have changed since
	var keys []string
	for _, r := range slices.Backward(s.oldValues) {
		if r.group > at {
			earlier[r.key] = r
		}
		if (since == 0) == (r.group > at) && r.group > since {
			keys = append(keys, r.key)
		}
	}
	if since == 0 {
		keys = append(keys, s.keys...)
	}
	slices.Sort(keys)
	var writes []storage.Write
	for _, key := range slices.Compact(keys) {
		if after != nil && key <= string(after) {
			continue
		}
		value, found := s.state[key]
		if r, changed := earlier[key]; changed {
			value, found = r.value, r.found
		}
		if found || since > 0 {
			writes = append(writes, storage.Write{Key: []byte(key), Value: bytes.Clone(value), Delete: !found})
		}
	}
	return writes, nil
}

type snapshot struct {
	store *Store
	group uint64
}

// At implements storage.Versions.
func (s *Store) At(group uint64) (storage.Snapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sharedStopErr != nil {
		return nil, storage.StoppedError(s.sharedStopErr)
	}
	if err := s.retention.PinAt(group); err != nil {
		return nil, err
	}
	return &snapshot{store: s, group: group}, nil
}

// Get implements storage.Reader.
func (snap *snapshot) Get(key []byte) (value []byte, found bool, err error) {
	s := snap.store
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sharedStopErr != nil {
		return nil, false, storage.StoppedError(s.sharedStopErr)
	}
	if err := s.retention.CheckAvailable(snap.group); err != nil {
		return nil, false, err
	}
	value, found = s.state[string(key)]
	for _, r := range s.oldValues {
		if r.group > snap.group && r.key == string(key) { // the first change since then
			value, found = r.value, r.found
			break
		}
	}
	return bytes.Clone(value), found, nil
}

// Close implements storage.Snapshot.
func (snap *snapshot) Close() { snap.store.Unpin(snap.group) }

// Pin implements storage.Versions.
func (s *Store) Pin() (group uint64) { return s.retention.Pin() }

// Unpin implements storage.Versions.
func (s *Store) Unpin(group uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.discardOldValues(s.retention.Unpin(group))
}

// Held implements storage.Versions.
func (s *Store) Held() (group uint64) { return s.retention.Held() }

// HeldChecksum implements storage.Versions.
func (s *Store) HeldChecksum() uint64 { return s.heldChecksum }

// HeldBytes implements storage.Versions.
func (s *Store) HeldBytes() uint64 { return s.heldBytes }

// Kept implements storage.Versions.
func (s *Store) Kept() (group uint64) { return s.retention.Kept() }

// stagedState contains the writes that the store keeps until a batch adopts or merges them.
type stagedState struct {
	note   []byte
	writes []storage.Write // ascending by key
}

// Stage implements storage.Staging. The writes are durable as soon as it returns.
func (s *Store) Stage(writes []storage.Write, note []byte) error {
	if err := s.checkRunning(); err != nil {
		return err
	}
	if err := storage.ValidateWrites(writes); err != nil {
		return err
	}
	if limit := s.opts.BatchBytesMax / 4; len(note) > limit {
		return fmt.Errorf("%w: a note has %d of %d bytes", storage.ErrBatchTooLarge, len(note), limit)
	}
	if err := s.checkSpace(); err != nil {
		return err
	}
	if s.injectedErr != nil {
		return s.fail(fmt.Errorf("storage: stage: %w", s.injectedErr))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stagedState == nil {
		s.stagedState = &stagedState{}
	}
	s.stagedState.note = append([]byte{}, note...)
	for _, w := range (storage.Batch{Writes: writes}).Clone().Writes {
		at, found := slices.BinarySearchFunc(s.stagedState.writes, w, func(a, b storage.Write) int {
			return bytes.Compare(a.Key, b.Key)
		})
		if !found {
			s.stagedState.writes = slices.Insert(s.stagedState.writes, at, w)
		}
		s.stagedState.writes[at] = w
	}
	return nil
}

// Staged implements storage.Staging.
func (s *Store) Staged() (note []byte, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sharedStopErr != nil || s.stagedState == nil {
		return nil, storage.StoppedError(s.sharedStopErr)
	}
	return append([]byte{}, s.stagedState.note...), nil
}

// ScanStaged implements storage.Staging.
func (s *Store) ScanStaged(after []byte, visit func(key, value []byte) error) error {
	s.mu.Lock()
	var writes []storage.Write
	err := storage.StoppedError(s.sharedStopErr)
	if err == nil && s.stagedState != nil {
		for _, w := range s.stagedState.writes {
			if after == nil || bytes.Compare(w.Key, after) > 0 {
				writes = append(writes, storage.Write{Key: bytes.Clone(w.Key), Value: bytes.Clone(w.Value)})
			}
		}
	}
	s.mu.Unlock()
	for i := 0; i < len(writes) && err == nil; i++ {
		err = visit(writes[i].Key, writes[i].Value)
	}
	return err
}

// DropStaged implements storage.Staging.
func (s *Store) DropStaged() error {
	if err := s.checkRunning(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stagedState = nil
	return nil
}

// Scrub implements storage.Store.
func (s *Store) Scrub(from storage.ScrubPosition, budget int) (next storage.ScrubPosition, done bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sharedStopErr != nil {
		return from, false, storage.StoppedError(s.sharedStopErr)
	}
	group, _ := from.Cursor.(uint64)
	group = max(group, s.firstGroup)
	for budget = max(1, budget); budget > 0; {
		if group > s.lastGroup() {
			return storage.ScrubPosition{}, true, nil
		}
		if s.damagedGroups[group] {
			return from, false, fmt.Errorf("scrub: %w: group %d does not fit its checksum", storage.ErrDamaged, group)
		}
		budget -= 1 + len(s.groups[group-s.firstGroup])
		group++
	}
	return storage.ScrubPosition{Cursor: group}, false, nil
}
