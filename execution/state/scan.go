package state

import (
	"cmp"
	"container/heap"
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
)

// The cost of starting a scan of the store and of reading a key, in units of State.Work.
const (
	scanWork = 64
	loadWork = 8
)

// entryCounter is a Reader whose scans also spend time on entries that they do not visit, such as deleted keys. The
// count differs between replicas, so it is part of State.Work, but not of any budget (rule X11).
type entryCounter interface{ ScannedEntries() uint64 }

// errStopScan stops a scan of the store early.
var errStopScan = errors.New("enough was read")

// Scan calls visit for each key of a space in [from, to) in ascending order, until visit returns false. If to is
// empty, there is no upper bound. Values are only valid during the call and must not be modified. visit must not
// change the state.
func (s *State) Scan(space epaxos.Space, from, to string, visit func(key string, value []byte) bool) (err error) {
	accessErr := s.scanHeads(space, from, to, func(e scanEntry) bool {
		var value []byte
		value, err = s.loadEntry(e)
		return err == nil && visit(e.key, value)
	})
	return cmp.Or(accessErr, err)
}

// scanEntry is a key that a scan visits.
type scanEntry struct {
	key       string
	head      []byte // at least HeadBytes of the value, or all of it
	valueSize int    // size of the whole value
	load      func() ([]byte, error)
}

// loadEntry returns the whole value of the key that is being visited.
func (s *State) loadEntry(e scanEntry) ([]byte, error) {
	s.work += uint64(e.valueSize) >> 10
	if len(e.head) == e.valueSize {
		return e.head, nil
	}
	return e.load()
}

// scanHeads is like Scan, but leaves it to visit whether a large value is read.
//
// The saved keys are merged with the unsaved writes. There are only a few of these and they are not sorted, so each
// scan looks at all of them, and uses a heap to sort as many as required. The cache isn't used, because a long range
// would evict frequently used keys.
func (s *State) scanHeads(space epaxos.Space, from, to string, visit func(scanEntry) bool) error {
	first, last := string([]byte{byte(space)})+from, string([]byte{byte(space)})+to
	if to == "" {
		last = string([]byte{byte(space) + 1})
	}
	unsaved := s.unsavedInRange(first, last)
	s.work += scanWork + uint64(len(s.dirty))/32
	// before visits the unsaved writes below a key. It returns false if the scan must stop.
	before := func(key string) bool {
		for len(unsaved) > 0 && unsaved[0].key < key {
			c := heap.Pop(&unsaved).(*cacheEntry)
			s.work++
			if c.found && !visit(scanEntry{c.key[1:], c.value, c.valueSize, nil}) {
				return false
			}
		}
		return true
	}
	merge := func(saved, head []byte, length int, load func() ([]byte, error)) error {
		key := string(saved)
		s.work++
		if !before(key) {
			return errStopScan
		}
		if len(unsaved) > 0 && unsaved[0].key == key {
			return nil // the key has an unsaved write, which the next call to before visits instead
		}
		if !visit(scanEntry{key[1:], head, length, load}) {
			return errStopScan
		}
		return nil
	}
	if c, ok := s.reader.(entryCounter); ok {
		defer func(before uint64) { s.work += c.ScannedEntries() - before }(c.ScannedEntries())
	}
	switch err := s.reader.ScanHeads([]byte(first), []byte(last), merge); {
	case errors.Is(err, errStopScan):
		return nil
	case err != nil:
		return fmt.Errorf("read the keys from %q on: %w", from, err)
	}
	before(last)
	return nil
}

// unsavedInRange returns the entries in [first, last) whose current value has not been saved.
func (s *State) unsavedInRange(first, last string) entryHeap {
	var unsaved entryHeap
	for _, c := range s.dirty {
		if first <= c.key && c.key < last {
			unsaved = append(unsaved, c)
		}
	}
	for _, c := range s.saving {
		if !c.dirty && first <= c.key && c.key < last { // dirty entries are already in the list
			unsaved = append(unsaved, c)
		}
	}
	heap.Init(&unsaved)
	return unsaved
}

// entryHeap is a heap for container/heap, with the lowest key first.
type entryHeap []*cacheEntry

func (h entryHeap) Len() int           { return len(h) }
func (h entryHeap) Less(i, j int) bool { return h[i].key < h[j].key }
func (h entryHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *entryHeap) Push(c any)        { *h = append(*h, c.(*cacheEntry)) }

func (h *entryHeap) Pop() any {
	last := len(*h) - 1
	c := (*h)[last]
	*h = (*h)[:last]
	return c
}
