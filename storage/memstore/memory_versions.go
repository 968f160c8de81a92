package memstore

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/storage"
)

// replaced is the previous value of a key that a group wrote. It is used to compute earlier states.
type replaced struct {
	group uint64
	key   string
	value []byte
	found bool
}

// forget deletes the values that are only required for states before the floor.
func (m *Store) forget(floor uint64) {
	keep, _ := slices.BinarySearchFunc(m.past, floor+1, func(r replaced, group uint64) int {
		return cmp.Compare(r.group, group)
	})
	m.past = slices.Delete(m.past, 0, keep)
}

// restart initializes the store after a restart. The held state is still available, but pinned ones are not.
func (m *Store) restart(held uint64) {
	m.holds.Restore(m.lastGroup(), held, 0)
	m.forget(m.holds.Floor())
}

// Changes implements Versions.
func (m *Store) Changes(since, at uint64, after []byte, visit func(storage.Write) error) error {
	writes, err := m.changes(since, at, after)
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

func (m *Store) changes(since, at uint64, after []byte) ([]storage.Write, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.shut != nil {
		return nil, storage.StoppedError(m.shut)
	}
	if err := m.holds.WhileAvailable(since, at, func(byte) error { return nil }); err != nil {
		return nil, err
	}
	earlier := map[string]replaced{} // the values at group at, if they have changed since
	var keys []string
	for _, r := range slices.Backward(m.past) {
		if r.group > at {
			earlier[r.key] = r
		}
		if (since == 0) == (r.group > at) && r.group > since {
			keys = append(keys, r.key)
		}
	}
	if since == 0 {
		keys = append(keys, m.keys...)
	}
	slices.Sort(keys)
	var writes []storage.Write
	for _, key := range slices.Compact(keys) {
		if after != nil && key <= string(after) {
			continue
		}
		value, found := m.state[key]
		if r, changed := earlier[key]; changed {
			value, found = r.value, r.found
		}
		if found || since > 0 {
			writes = append(writes, storage.Write{Key: []byte(key), Value: bytes.Clone(value), Delete: !found})
		}
	}
	return writes, nil
}

type memoryPast struct {
	store *Store
	group uint64
}

// At implements Versions.
func (m *Store) At(group uint64) (storage.Snapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.shut != nil {
		return nil, storage.StoppedError(m.shut)
	}
	if err := m.holds.PinAt(group); err != nil {
		return nil, err
	}
	return &memoryPast{store: m, group: group}, nil
}

// Get implements Past.
func (p *memoryPast) Get(key []byte) (value []byte, found bool, err error) {
	m := p.store
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.shut != nil {
		return nil, false, storage.StoppedError(m.shut)
	}
	if err := m.holds.CheckAvailable(p.group); err != nil {
		return nil, false, err
	}
	value, found = m.state[string(key)]
	for _, r := range m.past {
		if r.group > p.group && r.key == string(key) { // the first change since then
			value, found = r.value, r.found
			break
		}
	}
	return bytes.Clone(value), found, nil
}

// Scan implements Past.
func (p *memoryPast) Scan(from, to []byte, visit func(key, value []byte) error) error {
	return p.store.Changes(0, p.group, nil, func(w storage.Write) error {
		if bytes.Compare(w.Key, from) < 0 || to != nil && bytes.Compare(w.Key, to) >= 0 {
			return nil
		}
		return visit(w.Key, w.Value)
	})
}

// Close implements Past.
func (p *memoryPast) Close() { p.store.Unpin(p.group) }

// Pin implements Versions.
func (m *Store) Pin() (group uint64) { return m.holds.Pin() }

// Unpin implements Versions.
func (m *Store) Unpin(group uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.forget(m.holds.Unpin(group))
}

// Held implements Versions.
func (m *Store) Held() (group uint64) { return m.holds.Held() }

// memoryStaged is a staged state.
type memoryStaged struct {
	note  []byte
	keys  []string // ascending
	state map[string][]byte
}

func (s *memoryStaged) clone() *memoryStaged {
	c := &memoryStaged{note: s.note, keys: slices.Clone(s.keys), state: map[string][]byte{}}
	for _, key := range s.keys {
		c.state[key] = s.state[key]
	}
	return c
}

// Stage implements Staging. The writes are durable as soon as it returns.
func (m *Store) Stage(writes []storage.Write, note []byte) error {
	if err := m.alive(); err != nil {
		return err
	}
	if err := storage.ValidateStaged(writes); err != nil {
		return err
	}
	if limit := m.opts.BatchBytesMax / 4; len(note) > limit {
		return fmt.Errorf("%w: a note has %d of %d bytes", storage.ErrBatchTooLarge, len(note), limit)
	}
	if err := m.room(); err != nil {
		return err
	}
	if m.next != nil {
		return m.fail(fmt.Errorf("storage: stage: %w", m.next))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.staged == nil {
		m.staged = &memoryStaged{state: map[string][]byte{}}
	}
	m.staged.note = append([]byte{}, note...)
	for _, w := range writes {
		key := string(w.Key)
		if at, found := slices.BinarySearch(m.staged.keys, key); !found {
			m.staged.keys = slices.Insert(m.staged.keys, at, key)
		}
		m.staged.state[key] = append([]byte{}, w.Value...)
	}
	return nil
}

// Staged implements Staging.
func (m *Store) Staged() (note []byte, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.shut != nil || m.staged == nil {
		return nil, storage.StoppedError(m.shut)
	}
	return append([]byte{}, m.staged.note...), nil
}

// ScanStaged implements Staging.
func (m *Store) ScanStaged(after []byte, visit func(key, value []byte) error) error {
	m.mu.Lock()
	var writes []storage.Write
	err := storage.StoppedError(m.shut)
	if err == nil && m.staged != nil {
		for _, key := range m.staged.keys {
			if after != nil && key <= string(after) {
				continue
			}
			writes = append(writes, storage.Write{Key: []byte(key), Value: bytes.Clone(m.staged.state[key])})
		}
	}
	m.mu.Unlock()
	for i := 0; i < len(writes) && err == nil; i++ {
		err = visit(writes[i].Key, writes[i].Value)
	}
	return err
}

// DropStaged implements Staging.
func (m *Store) DropStaged() error {
	if err := m.alive(); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.staged = nil
	return nil
}

// Scrub implements Store.
func (m *Store) Scrub(from storage.ScrubPosition, budget int) (next storage.ScrubPosition, done bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.shut != nil {
		return from, false, storage.StoppedError(m.shut)
	}
	group, _ := from.Cursor.(uint64)
	group = max(group, m.first)
	for budget = max(1, budget); budget > 0; {
		if group > m.lastGroup() {
			return storage.ScrubPosition{}, true, nil
		}
		if m.damaged[group] {
			return from, false, fmt.Errorf("scrub: %w: group %d does not fit its checksum", storage.ErrDamaged, group)
		}
		budget -= 1 + len(m.groups[group-m.first])
		group++
	}
	return storage.ScrubPosition{Cursor: group}, false, nil
}
