// Package memstore implements storage.Store in memory, with simulated crashes and disk failures. It is not a stable
// API.
package memstore

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/internal/retention"
)

// Options configures a Memory. Zero values mean the defaults.
type Options struct {
	// The method of the same name returns BatchBytesMax. The default is that of a Badger with default options.
	BatchBytesMax int
	// SaveBytesMax is the size of the largest batch.
	SaveBytesMax int
}

// Store is a deterministic Store without a disk, which is used for simulations. It can also simulate crashes and
// disk failures. In addition to Save, there is Begin, which writes a batch, and Sync, which makes it durable. This
// allows a crash to happen in between. A batch cannot be read before Sync.
//
// Unless the documentation of Store says otherwise, only one goroutine should use a Memory.
type Store struct {
	opts    Options
	begun   []storage.Batch // written, not synced
	damaged map[uint64]bool
	next    error // returned by the next Save
	dead    error

	mu     sync.Mutex // protects what other goroutines read; the goroutine that saves only locks it to write
	first  uint64     // the oldest group kept
	groups [][]byte   // group n is at n-first
	keys   []string   // keys of state, ascending
	state  map[string][]byte
	full   bool
	shut   error // dead, for other goroutines
	holds  retention.Tracker
	past   []replaced
	staged *memoryStaged // nil if nothing is staged
}

var _ storage.Store = (*Store)(nil)

// New returns an empty store.
func New(o Options) *Store {
	if o.BatchBytesMax == 0 {
		o.BatchBytesMax = storage.BatchBytesMax(0)
	}
	if o.SaveBytesMax == 0 {
		o.SaveBytesMax = storage.SaveBytesMax
	}
	return &Store{opts: o, first: 1, state: map[string][]byte{}, damaged: map[uint64]bool{}}
}

// BatchBytesMax returns the size up to which a store on disk would save a batch in one transaction.
func (m *Store) BatchBytesMax() int { return m.opts.BatchBytesMax }

// Save implements Store.
func (m *Store) Save(batch storage.Batch) error {
	if err := m.Begin(batch); err != nil {
		return err
	}
	return m.Sync()
}

// Begin writes a batch without making it durable. It returns the same errors as Save.
func (m *Store) Begin(batch storage.Batch) error {
	if err := m.alive(); err != nil {
		return err
	}
	kept := len(m.groups)
	for i := range m.begun {
		kept += 1 - m.begun[i].DropGroups
	}
	if err := batch.Validate(m.opts.SaveBytesMax, uint64(kept)); err != nil {
		return err
	}
	if batch.Adopt && !m.adoptable() {
		return storage.ErrNotStaged
	}
	if err := m.room(); err != nil {
		return err
	}
	if m.next != nil {
		return m.fail(fmt.Errorf("storage: save group %d: %w", m.LastGroup()+1, m.next))
	}
	m.begun = append(m.begun, batch.Clone())
	return nil
}

// adoptable reports whether there is a staged state that no unsynced batch is adopting.
func (m *Store) adoptable() bool {
	return m.staged != nil && !slices.ContainsFunc(m.begun, func(b storage.Batch) bool { return b.Adopt })
}

func (m *Store) room() error {
	if m.full {
		return fmt.Errorf("%w: the simulated disk is full", storage.ErrNoSpace)
	}
	return nil
}

// fail ensures that all later calls will fail.
func (m *Store) fail(err error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dead, m.shut = err, err
	return err
}

// Sync makes all written batches durable, in order.
func (m *Store) Sync() error {
	if err := m.alive(); err != nil {
		return err
	}
	m.syncBegun()
	return nil
}

func (m *Store) syncBegun() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, batch := range m.begun {
		m.groups = append(m.groups[batch.DropGroups:], batch.Group)
		m.first += uint64(batch.DropGroups)
		number := m.lastGroup()
		if batch.Adopt {
			m.keys, m.state = m.staged.keys, m.staged.state
			m.staged, m.past = nil, nil
		}
		for _, w := range batch.Writes {
			m.write(number, w)
		}
		m.forget(m.holds.Publish(number, batch, 0, 0))
	}
	m.begun = nil
}

func (m *Store) write(number uint64, w storage.Write) {
	key := string(w.Key)
	at, found := slices.BinarySearch(m.keys, key)
	m.past = append(m.past, replaced{group: number, key: key, value: m.state[key], found: found})
	switch {
	case w.Delete && found:
		m.keys = slices.Delete(m.keys, at, at+1)
		delete(m.state, key)
	case !w.Delete:
		if !found {
			m.keys = slices.Insert(m.keys, at, key)
		}
		m.state[key] = w.Value
	}
}

// Get implements Store.
func (m *Store) Get(key []byte) (value []byte, found bool, err error) {
	if err := m.alive(); err != nil {
		return nil, false, err
	}
	value, found = m.state[string(key)]
	return bytes.Clone(value), found, nil
}

// Scan implements Store.
func (m *Store) Scan(from, to []byte, visit func(key, value []byte) error) error {
	if err := m.alive(); err != nil {
		return err
	}
	at, _ := slices.BinarySearch(m.keys, string(from))
	for _, key := range m.keys[at:] {
		if to != nil && key >= string(to) {
			return nil
		}
		if err := visit([]byte(key), bytes.Clone(m.state[key])); err != nil {
			return err
		}
	}
	return nil
}

// Checksum implements Store. It reads the whole state.
func (m *Store) Checksum() (checksum uint64) {
	for _, key := range m.keys {
		checksum += storage.EntryHash([]byte(key), m.state[key])
	}
	return checksum
}

// Groups implements Store.
func (m *Store) Groups(visit func(number uint64, group []byte) error) error {
	if err := m.alive(); err != nil {
		return err
	}
	for i, group := range m.groups {
		number := m.first + uint64(i)
		if m.damaged[number] {
			return fmt.Errorf("%w: group %d does not fit its checksum", storage.ErrDamaged, number)
		}
		if err := visit(number, bytes.Clone(group)); err != nil {
			return err
		}
	}
	return nil
}

// LastGroup implements Store.
func (m *Store) LastGroup() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lastGroup()
}

func (m *Store) lastGroup() uint64 { return m.first + uint64(len(m.groups)) - 1 }

// Usage implements Store. Sizes do not include any overhead, and the free space is either unlimited or 0.
func (m *Store) Usage() storage.Usage {
	m.mu.Lock()
	defer m.mu.Unlock()
	u := storage.Usage{GroupFirst: m.first, GroupLast: m.lastGroup(), FreeBytes: math.MaxUint64}
	if m.full {
		u.FreeBytes = 0
	}
	for _, group := range m.groups {
		u.DiskBytes += uint64(len(group))
	}
	for _, key := range m.keys {
		u.DiskBytes += uint64(len(key) + len(m.state[key]))
	}
	return m.holds.FillUsage(u)
}

// Close implements Store. Batches that were not synced are lost.
func (m *Store) Close() error {
	_ = m.fail(storage.ErrClosed)
	return nil
}

// Crash simulates a crash of the process, and returns the store that will be found after a restart. It contains the
// data that was synced. If keepBegun is true, it also contains what was only written, since both can happen. The
// store might still be damaged or full. From now on, the old store returns ErrClosed.
func (m *Store) Crash(keepBegun bool) *Store {
	if keepBegun {
		m.syncBegun()
	}
	successor := &Store{
		opts: m.opts, first: m.first, groups: m.groups, keys: m.keys, state: m.state,
		damaged: m.damaged, full: m.full, staged: m.staged, past: m.past,
	}
	successor.restart(m.holds.Held())
	_ = m.fail(storage.ErrClosed)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.groups, m.keys, m.state, m.damaged, m.begun = nil, nil, nil, map[uint64]bool{}, nil
	m.staged, m.past = nil, nil
	return successor
}

// Clone returns a copy of the durable data, like a backup of the disk.
func (m *Store) Clone() *Store {
	c := New(m.opts)
	c.full, c.first = m.full, m.first
	c.keys = slices.Clone(m.keys)
	c.groups = slices.Clone(m.groups) // groups and values are never modified
	for _, key := range m.keys {
		c.state[key] = m.state[key]
	}
	c.past = slices.Clone(m.past)
	c.restart(m.holds.Held())
	if m.staged != nil {
		c.staged = m.staged.clone()
	}
	for number := m.first; number <= m.LastGroup(); number++ {
		if m.damaged[number] {
			c.damaged[number] = true
		}
	}
	return c
}

// FailNextSave makes the next call to Save or Begin return err. The store can no longer be used after that, as after
// a failed sync.
func (m *Store) FailNextSave(err error) {
	if err == nil {
		err = errors.New("injected failure")
	}
	m.next = err
}

// SetFull makes Save return ErrNoSpace until Full is called with false.
func (m *Store) SetFull(full bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.full = full
}

// Corrupt damages a group, so that Groups will return ErrDamaged when it reaches it. The damage remains after a
// Crash.
func (m *Store) Corrupt(number uint64) { m.damaged[number] = true }

func (m *Store) alive() error { return storage.StoppedError(m.dead) }
