package execution

import (
	"fmt"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Reader is used to read the saved state. In production, this is storage.Store.
type Reader interface {
	// Get returns the value of a key and whether it exists. The caller can keep the value.
	Get(key []byte) (value []byte, found bool, err error)
	// Scan calls visit for each key in [from, to) in ascending order. If to is nil, there is no upper bound. Keys and
	// values are only valid during the call. If visit returns an error, Scan stops and returns it.
	Scan(from, to []byte, visit func(key, value []byte) error) error
}

// Write sets or deletes one key of the saved state.
type Write struct {
	Key    []byte
	Value  []byte
	Delete bool
}

// CacheBytesDefault is the default size of the cache for saved keys.
const CacheBytesDefault = 16 << 20

// State is the applied state of a replica. It consists of the saved state and the writes that have not been saved
// yet. In the store, the first byte of each key is its epaxos.Space, which is used to separate the records of
// sessions from the keys of the state machine.
//
// In a turn, commands are applied first, and their writes are then saved with the next log group:
//
//	results, err := state.Perform(machine, &vertex)  // any number of times
//	batch.Writes = state.Take()
//	err = store.Save(batch)
//	state.Saved()
//
// Between Take and Saved, the writes are still visible to reads. A State is not safe for concurrent use. If any
// method returns an error, the state is undefined and the replica has to be stopped.
type State struct {
	reader Reader
	view   view
	cells  map[string]*cell // by storage key
	key    []byte           // buffer

	windows map[epaxos.SessionID]*window // of the sessions that we have used
	history epaxos.History               // see Continue
	users   map[string]*wire.User        // whose rights we have read

	dirty        []*cell // in the order of their first write
	pendingBytes int
	taken        []*cell
	frozen       Unsaved // copies of dirty and taken; nil after a change

	clean      cell // ring of clean cells, most recently used first
	cleanBytes int
	cleanMax   int

	recording bool
	changes   []Change                        // since the last TakeChanges
	retimed   func(user string, t wire.Timer) // see OnTimer
	sender    string                          // see OnTimer

	work   uint64
	buried uint64
	intact bool // no key has remains, see SeekRemains
}

// cell is a key of the state in memory.
//
// Invariant: a cell is in dirty, in taken, or in both. Otherwise it is in the ring of clean cells.
type cell struct {
	key          string // including the space
	value        []byte
	found        bool
	dirty        bool // written since the last Take
	taken        bool // not saved yet
	older, newer *cell
}

// cellBytes is the approximate memory overhead of a cell.
const cellBytes = 128

func (c *cell) size() int { return cellBytes + len(c.key) + len(c.value) }

// NewState returns a State that is based on a saved state.
func NewState(reader Reader) *State {
	s := &State{reader: reader, cells: make(map[string]*cell), users: map[string]*wire.User{}, cleanMax: CacheBytesDefault}
	s.clean.older, s.clean.newer = &s.clean, &s.clean
	s.view.state = s
	return s
}

// LimitCache sets the size of the cache for saved keys in bytes. Use 0 to disable it.
func (s *State) LimitCache(bytes int) {
	s.cleanMax = bytes
	s.evict()
}

// Apply executes the requests of a command in order and returns their results. It ignores sessions and users, so only
// experiments and tests should use it. Otherwise, use Perform.
func (s *State) Apply(m StateMachine, cmd *epaxos.Command) (results [][]byte, err error) {
	results = make([][]byte, 0, len(cmd.Requests))
	for i := range cmd.Requests {
		result, err := s.Run(m, cmd.Footprint, cmd.Requests[i].Payload)
		if err != nil {
			return nil, fmt.Errorf("apply request %d of %d: %w", i+1, len(cmd.Requests), err)
		}
		results = append(results, result)
	}
	return results, nil
}

// Run executes a single request within a footprint.
func (s *State) Run(m StateMachine, footprint epaxos.Footprint, payload []byte) (result []byte, err error) {
	s.view.open(m, footprint)
	result, err = m.Apply(&s.view, payload)
	if fault := s.view.close(); fault != nil {
		return nil, fault
	}
	if err != nil {
		return nil, fmt.Errorf("the state machine returned an error: %w", err)
	}
	return result, nil
}

// Work returns how much work has been done with this state since it was created. One unit takes about half a
// microsecond.
func (s *State) Work() uint64 { return s.work }

// worked adds the cost of reading or writing one key.
func (s *State) worked(value []byte) { s.work += 1 + uint64(len(value))>>12 }

// Get returns a value of the applied state. The caller must not modify it.
func (s *State) Get(space epaxos.Space, key string) (value []byte, found bool, err error) {
	c, err := s.load(space, key)
	if err != nil {
		return nil, false, err
	}
	s.worked(c.value)
	return c.value, c.found, nil
}

// Put sets a value. The caller must not modify the slice afterwards.
func (s *State) Put(space epaxos.Space, key string, value []byte) {
	if space == epaxos.SpaceState {
		s.note(key, ChangePut, value)
	}
	s.write(space, key, value, true)
}

// Delete removes a key.
func (s *State) Delete(space epaxos.Space, key string) {
	if space == epaxos.SpaceState {
		s.note(key, ChangeDelete, nil)
	}
	s.write(space, key, nil, false)
}

// PendingBytes returns the size of the writes that Take would return now.
func (s *State) PendingBytes() int { return s.pendingBytes }

// Take returns the writes since the last call, sorted by key, with at most one write per key. The caller must not
// modify them. They have to be saved with the next group, and Saved should be called before the next call to Take. If
// Take is called again without Saved, the writes of the first call are assumed to be saved.
func (s *State) Take() []Write {
	s.Saved()
	if len(s.dirty) == 0 {
		return nil
	}
	slices.SortFunc(s.dirty, func(a, b *cell) int { return strings.Compare(a.key, b.key) })
	writes := make([]Write, len(s.dirty))
	for i, c := range s.dirty {
		writes[i] = Write{Key: []byte(c.key), Value: c.value, Delete: !c.found}
		c.dirty, c.taken = false, true
	}
	s.taken, s.dirty = s.dirty, s.taken[:0]
	s.pendingBytes = 0
	return writes
}

// Saved must be called when the writes returned by Take have been saved.
func (s *State) Saved() {
	if len(s.taken) > 0 {
		s.frozen = nil
	}
	for i, c := range s.taken {
		c.taken = false
		if !c.dirty {
			s.cache(c)
		}
		s.taken[i] = nil
	}
	s.taken = s.taken[:0]
	s.evict()
}

// storageKey returns the key in the store. It is valid until the next call.
func (s *State) storageKey(space epaxos.Space, key string) []byte {
	s.key = append(append(s.key[:0], byte(space)), key...)
	return s.key
}

// load returns the cell of a key. If necessary, it is read from the store.
func (s *State) load(space epaxos.Space, key string) (*cell, error) {
	name := s.storageKey(space, key)
	if c := s.cells[string(name)]; c != nil {
		if !c.dirty && !c.taken {
			s.uncache(c)
			s.cache(c)
		}
		return c, nil
	}
	s.work += loadWork
	value, found, err := s.reader.Get(name)
	if err != nil {
		return nil, fmt.Errorf("read key %q: %w", key, err)
	}
	c := &cell{key: string(name), value: value, found: found}
	s.cells[c.key] = c
	s.cache(c)
	s.evict()
	return c, nil
}

func (s *State) write(space epaxos.Space, key string, value []byte, found bool) {
	s.worked(value)
	if space == epaxos.SpaceSession {
		s.learn(key, value, found)
	}
	name := s.storageKey(space, key)
	c := s.cells[string(name)]
	switch {
	case c == nil:
		c = &cell{key: string(name)}
		s.cells[c.key] = c
	case c.dirty:
		s.pendingBytes -= len(c.key) + len(c.value)
	case !c.taken:
		s.uncache(c)
	}
	if !c.dirty {
		c.dirty = true
		s.dirty = append(s.dirty, c)
	}
	c.value, c.found = value, found
	s.frozen = nil
	s.pendingBytes += len(c.key) + len(c.value)
}

// cache makes a clean cell the most recently used one.
func (s *State) cache(c *cell) {
	c.newer, c.older = &s.clean, s.clean.older
	c.older.newer, s.clean.older = c, c
	s.cleanBytes += c.size()
}

func (s *State) uncache(c *cell) {
	c.newer.older, c.older.newer = c.older, c.newer
	c.newer, c.older = nil, nil
	s.cleanBytes -= c.size()
}

// evict drops the least recently used clean cells. This must only depend on the requests, to ensure that a run can be
// reproduced exactly by tests.
func (s *State) evict() {
	for s.cleanBytes > s.cleanMax && s.clean.newer != &s.clean {
		c := s.clean.newer
		s.uncache(c)
		delete(s.cells, c.key)
	}
}
