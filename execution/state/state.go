package state

import (
	"fmt"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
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

// headReader is a Reader that can read the beginning of a value without the rest, see storage.HeadReader.
type headReader interface {
	Reader
	Head(key []byte) (head []byte, size int, found bool, err error)
	ScanHeads(from, to []byte, visit headVisitor) error
}

type headVisitor = func(key, head []byte, size int, load func() ([]byte, error)) error

// wholeValues is a headReader whose heads are the whole values.
type wholeValues struct{ Reader }

func (r wholeValues) Head(key []byte) ([]byte, int, bool, error) {
	value, found, err := r.Get(key)
	return value, len(value), found, err
}

func (r wholeValues) ScanHeads(from, to []byte, visit headVisitor) error {
	return r.Scan(from, to, func(key, value []byte) error { return visit(key, value, len(value), nil) })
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
	reader  headReader
	budgets Budgets
	undo    undoLog
	view    view
	cells   map[string]*cell // by storage key
	key     []byte           // buffer

	windows map[epaxos.SessionID]*window // of the sessions that we have used
	history epaxos.History               // see Continue
	users   map[string]*wire.User        // whose rights we have read
	usage   usage

	dirty        []*cell // in the order of their first write
	pendingBytes int
	taken        []*cell
	frozen       Unsaved // copies of dirty and taken; nil after a change

	clean      cell // ring of clean cells, most recently used first
	cleanBytes int
	cleanMax   int

	recording bool
	changes   []execution.Change              // since the last TakeChanges
	retimed   func(user string, t wire.Timer) // see OnTimer
	sender    string                          // see OnTimer

	recorded int // by how many bytes the current request has grown the records of its session
	work     uint64
	buried   uint64
	intact   bool // no key has remains, see DetectTombstones
}

// cell is a key of the state in memory.
//
// Invariant: a cell is in dirty, in taken, or in both. Otherwise it is in the ring of clean cells.
type cell struct {
	key          string // including the space
	value        []byte // in a clean cell, this may be only the head
	length       int    // of the whole value
	found        bool
	dirty        bool // written since the last Take
	taken        bool // not saved yet
	older, newer *cell
}

// cellBytes is the approximate memory overhead of a cell.
const cellBytes = 128

func (c *cell) size() int { return cellBytes + len(c.key) + len(c.value) }

// New returns a State that is based on a saved state.
func New(reader Reader) *State {
	heads, ok := reader.(headReader)
	if !ok {
		heads = wholeValues{reader}
	}
	s := &State{
		reader: heads, budgets: DefaultBudgets(), cleanMax: CacheBytesDefault,
		cells: map[string]*cell{}, users: map[string]*wire.User{},
	}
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
func (s *State) Apply(m execution.StateMachine, cmd *epaxos.Command) (results [][]byte, err error) {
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

// Work returns how much work has been done with this state since it was created. One unit takes about half a
// microsecond.
func (s *State) Work() uint64 { return s.work }

// worked adds the cost of reading or writing one key.
func (s *State) worked(value []byte) { s.work += 1 + uint64(len(value))>>10 }

// Get returns a value of the applied state. The caller must not modify it.
func (s *State) Get(space epaxos.Space, key string) (value []byte, found bool, err error) {
	c, err := s.load(space, key)
	if err != nil {
		return nil, false, err
	}
	value, err = s.valueOf(c)
	return value, c.found, err
}

// valueOf returns the whole value of a cell that load has just returned.
func (s *State) valueOf(c *cell) ([]byte, error) {
	value := c.value
	if len(value) < c.length {
		var err error
		if value, _, err = s.reader.Get([]byte(c.key)); err != nil {
			return nil, fmt.Errorf("read key %q: %w", c.key[1:], err)
		}
		if c.newer != nil { // it is in the cache
			s.cleanBytes += len(value) - len(c.value)
			c.value = value
			s.evict()
		}
	}
	s.worked(value)
	return value, nil
}

// headOf cuts a value to the length that is the same on all replicas, whatever they have in memory.
func headOf(value []byte) []byte { return value[:min(len(value), execution.HeadBytes)] }

// Put sets a value. The caller must not modify the slice afterwards.
func (s *State) Put(space epaxos.Space, key string, value []byte) {
	if space == epaxos.SpaceState {
		s.note(key, execution.ChangePut, value)
	}
	s.write(space, key, value, true)
}

// Delete removes a key.
func (s *State) Delete(space epaxos.Space, key string) {
	if space == epaxos.SpaceState {
		s.note(key, execution.ChangeDelete, nil)
	}
	s.write(space, key, nil, false)
}

// PendingBytes returns the size of the writes that Take would return now.
func (s *State) PendingBytes() int { return s.pendingBytes }

// TakeWrites returns the writes since the last call, sorted by key, with at most one write per key. The caller must not
// modify them. They have to be saved with the next group, and Saved should be called before the next call to Take. If
// Take is called again without Saved, the writes of the first call are assumed to be saved.
func (s *State) TakeWrites() []Write {
	s.MarkSaved()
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

// MarkSaved must be called when the writes returned by Take have been saved.
func (s *State) MarkSaved() {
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

// load returns the cell of a key. If necessary, the head of its value is read from the store.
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
	value, length, found, err := s.reader.Head(name)
	if err != nil {
		return nil, fmt.Errorf("read key %q: %w", key, err)
	}
	c := &cell{key: string(name), value: value, length: length, found: found}
	s.cells[c.key] = c
	s.cache(c)
	s.evict()
	return c, nil
}

func (s *State) write(space epaxos.Space, key string, value []byte, found bool) {
	s.worked(value)
	if space == epaxos.SpaceState {
		s.countWrite(key, value, found)
	}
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
	if s.undo.active {
		s.undo.writes = append(s.undo.writes, undoRecord{c, c.value, c.found, c.dirty})
	}
	if !c.dirty {
		c.dirty = true
		s.dirty = append(s.dirty, c)
	}
	c.value, c.length, c.found = value, len(value), found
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

// RecordChanges starts to record changes. From now on, TakeChanges needs to be called regularly.
func (s *State) RecordChanges() { s.recording = true }

// TakeChanges returns the changes since the last call, in order. The slice is valid until the next change, whereas
// the keys and values can be kept.
func (s *State) TakeChanges() []execution.Change {
	changes := s.changes
	s.changes = s.changes[:0]
	return changes
}

func (s *State) note(key string, kind execution.ChangeKind, value []byte) {
	if s.recording {
		s.changes = append(s.changes, execution.Change{Key: key, Kind: kind, Value: value})
	}
}
