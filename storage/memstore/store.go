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

// Options configures a Store. Zero values mean the defaults.
type Options struct {
	// BatchBytesMax is what Store.BatchBytesMax returns. The default is that of package diskstore.
	BatchBytesMax int
	// SaveBytesMax is the size of the largest batch.
	SaveBytesMax int
}

// Store is a deterministic storage.Store without a disk, for simulations. It can also simulate crashes and disk
// failures. In addition to Save, there is WriteUnsynced, which writes a batch, and Sync, which makes it durable. This
// allows a crash to happen in between. A batch cannot be read before Sync.
//
// Other goroutines may only use Versions, LastGroup, Usage, Scrub and the reads of Staging.
type Store struct {
	opts          Options
	unsynced      []storage.Batch // batches that are written but not synced
	damagedGroups map[uint64]bool
	injectedErr   error // returned by the next Save
	stopErr       error

	mu            sync.Mutex // protects what other goroutines read; the goroutine that saves only locks it to write
	firstGroup    uint64     // the oldest group kept
	groups        [][]byte   // group n is at index n-firstGroup
	keys          []string   // keys of state, ascending
	state         map[string][]byte
	diskFull      bool
	sharedStopErr error // stopErr, for other goroutines
	retention     retention.Tracker
	heldChecksum  uint64
	heldBytes     uint64
	stateBytes    uint64
	oldValues     []oldValue
	stagedState   *stagedState // nil if nothing is staged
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
	return &Store{opts: o, firstGroup: 1, state: map[string][]byte{}, damagedGroups: map[uint64]bool{}}
}

// BatchBytesMax returns the size up to which a store on disk would save a batch in one transaction.
func (s *Store) BatchBytesMax() int { return s.opts.BatchBytesMax }

// Save implements storage.Store.
func (s *Store) Save(batch storage.Batch) error {
	if err := s.WriteUnsynced(batch); err != nil {
		return err
	}
	return s.Sync()
}

// WriteUnsynced writes a batch without making it durable. It returns the same errors as Save.
func (s *Store) WriteUnsynced(batch storage.Batch) error {
	if err := s.checkRunning(); err != nil {
		return err
	}
	kept := len(s.groups)
	for i := range s.unsynced {
		kept += 1 - s.unsynced[i].DropGroups
	}
	if err := batch.Validate(s.opts.SaveBytesMax, uint64(kept)); err != nil {
		return err
	}
	if (batch.Adopt || batch.Merge) && !s.hasUnusedStagedState() {
		return storage.ErrNotStaged
	}
	if err := s.retention.CheckKeepFrom(s.LastGroup()+uint64(len(s.unsynced))+1, &batch); err != nil {
		return err
	}
	if batch.Checksum != nil && *batch.Checksum != s.checksumAfter(batch) {
		return storage.ErrChecksum
	}
	if err := s.checkSpace(); err != nil {
		return err
	}
	if s.injectedErr != nil {
		return s.fail(fmt.Errorf("storage: save group %d: %w", s.LastGroup()+1, s.injectedErr))
	}
	s.unsynced = append(s.unsynced, batch.Clone())
	return nil
}

// checksumAfter returns the checksum that the state would have after a batch.
func (s *Store) checksumAfter(batch storage.Batch) uint64 {
	c := s.Clone()
	c.unsynced = append(slices.Clone(s.unsynced), batch)
	c.applyUnsynced()
	return c.Checksum()
}

// hasUnusedStagedState reports whether there is a staged state that no unsynced batch is adopting.
func (s *Store) hasUnusedStagedState() bool {
	return s.stagedState != nil &&
		!slices.ContainsFunc(s.unsynced, func(b storage.Batch) bool { return b.Adopt || b.Merge })
}

func (s *Store) checkSpace() error {
	if s.diskFull {
		return fmt.Errorf("%w: the simulated disk is full", storage.ErrNoSpace)
	}
	return nil
}

// fail stops the store for good.
func (s *Store) fail(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopErr, s.sharedStopErr = err, err
	return err
}

// Sync makes all written batches durable, in order.
func (s *Store) Sync() error {
	if err := s.checkRunning(); err != nil {
		return err
	}
	s.applyUnsynced()
	return nil
}

func (s *Store) applyUnsynced() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, batch := range s.unsynced {
		s.groups = append(s.groups[batch.DropGroups:], batch.Group)
		s.firstGroup += uint64(batch.DropGroups)
		number := s.lastGroup()
		if batch.Adopt {
			s.keys = nil
			s.state = map[string][]byte{}
			s.stateBytes = 0
		}
		if batch.Adopt || batch.Merge {
			for _, w := range s.stagedState.writes {
				s.write(number, w)
			}
			s.stagedState = nil
		}
		for _, w := range batch.Writes {
			s.write(number, w)
		}
		if batch.Adopt {
			s.oldValues = nil
		}
		if batch.Hold == storage.HoldThis {
			s.heldChecksum, s.heldBytes = s.Checksum(), s.stateBytes
		}
		s.discardOldValues(s.retention.Publish(number, batch, 0, 0))
	}
	s.unsynced = nil
}

func (s *Store) write(number uint64, w storage.Write) {
	key := string(w.Key)
	at, found := slices.BinarySearch(s.keys, key)
	s.oldValues = append(s.oldValues, oldValue{group: number, key: key, value: s.state[key], found: found})
	if found {
		s.stateBytes -= uint64(len(key) + len(s.state[key]))
	}
	switch {
	case w.Delete && found:
		s.keys = slices.Delete(s.keys, at, at+1)
		delete(s.state, key)
	case !w.Delete:
		if !found {
			s.keys = slices.Insert(s.keys, at, key)
		}
		s.state[key] = w.Value
		s.stateBytes += uint64(len(key) + len(w.Value))
	}
}

// Get implements storage.Reader.
func (s *Store) Get(key []byte) (value []byte, found bool, err error) {
	if err := s.checkRunning(); err != nil {
		return nil, false, err
	}
	value, found = s.state[string(key)]
	return bytes.Clone(value), found, nil
}

// Checksum implements storage.Store. It reads the whole state.
func (s *Store) Checksum() (checksum uint64) {
	for _, key := range s.keys {
		checksum += storage.EntryHash([]byte(key), s.state[key])
	}
	return checksum
}

// StateBytes implements storage.Store.
func (s *Store) StateBytes() uint64 { return s.stateBytes }

// CompactionsLag implements storage.Store.
func (s *Store) CompactionsLag() bool { return false }

// Groups implements storage.Store.
func (s *Store) Groups(visit func(number uint64, group []byte) error) error {
	if err := s.checkRunning(); err != nil {
		return err
	}
	for i, group := range s.groups {
		number := s.firstGroup + uint64(i)
		if s.damagedGroups[number] {
			return fmt.Errorf("%w: group %d does not fit its checksum", storage.ErrDamaged, number)
		}
		if err := visit(number, bytes.Clone(group)); err != nil {
			return err
		}
	}
	return nil
}

// LastGroup implements storage.Store.
func (s *Store) LastGroup() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastGroup()
}

func (s *Store) lastGroup() uint64 { return s.firstGroup + uint64(len(s.groups)) - 1 }

// Usage implements storage.Store. Sizes do not include any overhead, and the free space is either unlimited or 0.
func (s *Store) Usage() storage.Usage {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := storage.Usage{FirstGroup: s.firstGroup, LastGroup: s.lastGroup(), FreeBytes: math.MaxUint64}
	if s.diskFull {
		u.FreeBytes = 0
	}
	for _, group := range s.groups {
		u.DiskBytes += uint64(len(group))
	}
	u.DiskBytes += s.stateBytes
	return u
}

// Reclaim implements storage.Store. There is never anything to do.
func (s *Store) Reclaim(uint64) (needsBatch bool) { return false }

// ReclaimWaitsFor implements storage.Store.
func (s *Store) ReclaimWaitsFor() (group uint64) { return 0 }

// Close implements storage.Store. Batches that were not synced are lost.
func (s *Store) Close() error {
	_ = s.fail(storage.ErrClosed)
	return nil
}

// Crash simulates a crash of the process, and returns the store that is found after a restart. It contains the data
// that was synced. If keepUnsynced is true, it also contains what was only written, since both can happen. The store
// may still be damaged or full. From now on, the old store returns ErrClosed.
func (s *Store) Crash(keepUnsynced bool) *Store {
	if keepUnsynced {
		s.applyUnsynced()
	}
	successor := &Store{
		opts: s.opts, firstGroup: s.firstGroup, groups: s.groups, keys: s.keys, state: s.state,
		damagedGroups: s.damagedGroups, diskFull: s.diskFull, stagedState: s.stagedState, oldValues: s.oldValues,
	}
	successor.inheritAfterRestart(s)
	_ = s.fail(storage.ErrClosed)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.groups = nil
	s.keys = nil
	s.state = nil
	s.damagedGroups = map[uint64]bool{}
	s.unsynced = nil
	s.stagedState, s.oldValues = nil, nil
	return successor
}

// Clone returns a copy of the durable data, like a backup of the disk.
func (s *Store) Clone() *Store {
	c := New(s.opts)
	c.diskFull, c.firstGroup = s.diskFull, s.firstGroup
	c.keys = slices.Clone(s.keys)
	c.groups = slices.Clone(s.groups) // groups and values are never modified
	for _, key := range s.keys {
		c.state[key] = s.state[key]
	}
	c.oldValues = slices.Clone(s.oldValues)
	c.inheritAfterRestart(s)
	if s.stagedState != nil {
		c.stagedState = &stagedState{note: s.stagedState.note, writes: slices.Clone(s.stagedState.writes)}
	}
	for number := s.firstGroup; number <= s.LastGroup(); number++ {
		if s.damagedGroups[number] {
			c.damagedGroups[number] = true
		}
	}
	return c
}

// FailNextSave makes the next call to Save or WriteUnsynced return err. The store can no longer be used after that, as
// after a failed sync.
func (s *Store) FailNextSave(err error) {
	if err == nil {
		err = errors.New("injected failure")
	}
	s.injectedErr = err
}

// SetFull makes Save return ErrNoSpace until it is called with false.
func (s *Store) SetFull(full bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.diskFull = full
}

// Corrupt damages a group, so that Groups returns ErrDamaged when it reaches it. The damage remains after a Crash.
func (s *Store) Corrupt(number uint64) { s.damagedGroups[number] = true }

func (s *Store) checkRunning() error { return storage.StoppedError(s.stopErr) }

// Load implements storage.Store. In memory, nothing is faster than Save, so there is no loader.
func (s *Store) Load() (storage.Loader, error) { return nil, nil }
