package diskstore

import (
	"bytes"
	"slices"
	"sort"
	"sync"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/epaxos/epaxos/storage"
)

// gaps is used to remember ranges of the state that don't contain any key. Badger keeps deleted keys until they are
// compacted, and a scan has to skip them one by one. If a queue once had a hundred thousand items, each scan of it
// would take a tenth of a second without gaps.
type gaps struct {
	mu     sync.Mutex
	known  []gap  // in the newest group, ascending and disjoint; replaced on each change, never modified
	newest uint64 // the group that is saved, or is being saved
	puts   []put  // the latest ones, so that we can learn gaps that were found in an earlier group
	bytes  int    // of puts
	since  uint64 // puts contains the keys of all later groups
}

// gap is a range [from, to) without keys. If to is empty, there is no upper bound.
type gap struct{ from, to string }

type put struct {
	group uint64
	key   string
}

const (
	gapsMax = 1 << 10
	// putsBytesMax limits the memory for puts, each of which takes putBytes and its key.
	putsBytesMax = 1 << 20
	putBytes     = 32
)

// gapAfter is the number of deleted keys and old versions from which a scan remembers the gap that they are in.
var gapAfter = 64

// seekAfter is the number of old versions of a key from which it is faster to seek the next key.
const seekAfter = 8

// skip returns the first place at or after this one that is not in a gap. If ended is true, no key follows.
func skip(known []gap, place []byte) (next []byte, ended bool) {
	at := sort.Search(len(known), func(i int) bool { return known[i].from > string(place) }) - 1
	switch {
	case at < 0 || known[at].to != "" && known[at].to <= string(place):
		return place, false
	case known[at].to == "":
		return nil, true
	default:
		return []byte(known[at].to), false
	}
}

// save updates the gaps before a group is saved.
func (g *gaps) save(group uint64, batch *storage.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.newest = group
	if batch.Adopt {
		g.known, g.puts, g.bytes, g.since = nil, nil, 0, group
		return
	}
	before := len(g.puts)
	for i := range batch.Writes {
		if w := &batch.Writes[i]; !w.Delete {
			g.puts = append(g.puts, put{group, string(w.Key)})
			g.bytes += putBytes + len(w.Key)
		}
	}
	g.cut(g.puts[before:])
	if g.bytes <= putsBytesMax {
		return
	}
	for ; g.bytes > putsBytesMax/2; g.puts = g.puts[1:] {
		g.since = g.puts[0].group
		g.bytes -= putBytes + len(g.puts[0].key)
	}
	g.puts = slices.Clone(g.puts)
}

// of returns the gaps if group is the newest one.
func (g *gaps) of(group uint64) []gap {
	g.mu.Lock()
	defer g.mu.Unlock()
	if group != g.newest {
		return nil
	}
	return g.known
}

// learn adds gaps that a scan found in the state at a group.
func (g *gaps) learn(group uint64, found []gap) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(found) == 0 || group < g.since {
		return
	}
	for _, one := range found {
		if one.from != one.to || one.to == "" {
			g.add(one)
		}
	}
	later := sort.Search(len(g.puts), func(i int) bool { return g.puts[i].group > group })
	g.cut(g.puts[later:])
}

// add adds a gap. If it touches existing ones, they are merged.
func (g *gaps) add(one gap) {
	first := sort.Search(len(g.known), func(i int) bool { return g.known[i].to == "" || g.known[i].to >= one.from })
	behind := first
	for ; behind < len(g.known) && (one.to == "" || g.known[behind].from <= one.to); behind++ {
		one.from = min(one.from, g.known[behind].from)
		if to := g.known[behind].to; to == "" || one.to != "" && to > one.to {
			one.to = to
		}
	}
	if len(g.known) >= gapsMax {
		g.known = []gap{one} // scans will find the other ones again if necessary
		return
	}
	g.known = slices.Concat(g.known[:first], []gap{one}, g.known[behind:])
}

// cut removes keys from the gaps that contain them. If there are many gaps, it only keeps what is behind the last key.
// Scans will find the rest again if necessary.
func (g *gaps) cut(puts []put) {
	if len(puts) == 0 || len(g.known) == 0 {
		return
	}
	keys := make([]string, len(puts))
	for i := range puts {
		keys[i] = puts[i].key
	}
	slices.Sort(keys)
	full := len(g.known) >= gapsMax
	known := make([]gap, 0, len(g.known)+len(keys))
	for _, one := range g.known {
		at, _ := slices.BinarySearch(keys, one.from)
		for keys = keys[at:]; len(keys) > 0 && (one.to == "" || keys[0] < one.to); keys = keys[1:] {
			if one.from < keys[0] && !full {
				known = append(known, gap{one.from, keys[0]})
			}
			one.from = keys[0] + "\x00"
		}
		if one.to == "" || one.from < one.to {
			known = append(known, one)
		}
	}
	g.known = known
}

// scan visits the keys of a state.
//
// Its iterator must return all versions. Otherwise, Badger skips deleted keys and old versions itself, one by one. It
// also reads two keys ahead, so it would do that within known gaps and beyond the end of the range.
type scan struct {
	it     *badger.Iterator
	prefix []byte // of the state keys
	values valueReader
	known  []gap
	found  []gap // new ones

	place   []byte // all keys before it are done
	gapFrom []byte // after the last key that exists
	skipped int    // entries since gapFrom
}

// run visits the keys in [from, to), ascending.
func (s *scan) run(from, to []byte, visit storage.HeadVisitor) error {
	s.place, s.gapFrom = slices.Clone(from), slices.Clone(from)
	for {
		next, ended := skip(s.known, s.place)
		if ended || to != nil && bytes.Compare(next, to) >= 0 {
			s.note(next, ended)
			return nil
		}
		s.place = slices.Clone(next)
		jumps, err := s.on(to, visit)
		if err != nil || !jumps {
			return err
		}
	}
}

// on visits keys until it is faster to seek, and reports whether that is why it stopped.
func (s *scan) on(to []byte, visit storage.HeadVisitor) (jumps bool, err error) {
	ended, versions := true, 0
	var storedKey, storedValue []byte
	load := func() ([]byte, error) { return s.values.value(storedKey, storedValue) }
	step := func(item *badger.Item, stored []byte) error {
		key := item.Key()[len(s.prefix):]
		switch {
		case bytes.Compare(key, s.place) < 0: // an old version
			s.skipped++
			versions++
			jumps = versions >= seekAfter
			return nil
		case to != nil && bytes.Compare(key, to) >= 0:
			s.note(key, false)
			return errStop
		}
		s.place, versions = append(append(s.place[:0], key...), 0), 0
		next, none := skip(s.known, s.place)
		jumps = none || !bytes.Equal(next, s.place)
		if item.IsDeletedOrExpired() {
			s.skipped++
			return nil
		}
		s.note(key, false)
		s.gapFrom, s.skipped = append(s.gapFrom[:0], s.place...), 0
		storedKey, storedValue = item.Key(), stored
		head, size, err := s.values.prefix(storedKey, stored, storage.HeadBytes)
		if err != nil {
			return err
		}
		return visit(key, head, size, load)
	}
	err = walk(s.it, slices.Concat(s.prefix, s.place), func(item *badger.Item, stored []byte) error {
		err := step(item, stored)
		if jumps = jumps && err == nil; jumps {
			err = errStop
		}
		ended = err == nil
		return err
	})
	if ended && err == nil {
		s.note(nil, true)
	}
	return jumps, err
}

// note remembers the gap before a key, or up to the end of the state, if the scan has skipped many entries in it.
func (s *scan) note(key []byte, ended bool) {
	// A gap must not end with the empty key, because an empty end means that there is no upper bound.
	if s.skipped >= gapAfter && (ended || len(key) > 0) {
		s.found = append(s.found, gap{string(s.gapFrom), string(key)})
	}
}
