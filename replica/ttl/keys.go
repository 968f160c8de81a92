package ttl

import "strings"

// keyBlockBytes is above the sizes for which Go's allocator lets objects share pages, and four times the longest key.
const keyBlockBytes = 64 << 10

// keyArena holds the keys of timers in large blocks. Go frees the pages for small objects only when all of them are
// garbage, and only reuses them for objects of the same size. As separate strings, keys could thus each keep 8 KiB
// for as long as their TTL, in sizes that a user chooses.
//
// The arena only grows while all its full blocks are at least half in use. It shrinks with each call of compact.
type keyArena struct {
	open   *keyBlock   // gets the next key
	sparse []*keyBlock // full blocks of which less than half is in use
}

// keyBlock contains keys. It never changes those that it has.
type keyBlock struct {
	text      strings.Builder
	first     *timer // begins the list of the timers that use the block
	liveBytes int    // of their keys
	isSparse  bool
}

// keyLink is the place of a timer in a keyArena.
type keyLink struct {
	block          *keyBlock // contains the key
	previous, next *timer    // in the list of the block
}

// add replaces the key of a new timer by a copy.
func (s *keyArena) add(t *timer) {
	before := s.open
	if s.copyKey(t); s.open != before {
		s.compact()
	}
}

// replace passes the key of a timer to its successor. The caller must then remove the old timer.
func (s *keyArena) replace(old, t *timer) {
	t.Key = old.Key
	old.block.link(t)
}

// remove releases the key of a timer. t.Key stays valid, but keeps the block in memory.
func (s *keyArena) remove(t *timer) {
	b := t.block
	if b.unlink(t); b != s.open {
		s.noteUsage(b)
	}
}

// compact frees one sparse block, if there is any.
func (s *keyArena) compact() {
	for moved := false; !moved && len(s.sparse) > 0; {
		last := len(s.sparse) - 1
		b := s.sparse[last]
		s.sparse[last], s.sparse = nil, s.sparse[:last]
		for ; b.first != nil; moved = true { // the block may have become unused meanwhile
			t := b.first
			b.unlink(t)
			s.copyKey(t)
		}
	}
}

// copyKey makes a timer use a copy of its key in the open block, which is replaced if it is full.
func (s *keyArena) copyKey(t *timer) {
	if full := s.open; full == nil || full.text.Len()+len(t.Key) > keyBlockBytes {
		s.open = &keyBlock{}
		s.open.text.Grow(keyBlockBytes)
		if full != nil {
			s.noteUsage(full)
		}
	}
	text := &s.open.text
	text.WriteString(t.Key)
	t.Key = text.String()[text.Len()-len(t.Key):]
	s.open.link(t)
}

// noteUsage frees a full block if it is unused, and otherwise remembers it if it has become sparse.
func (s *keyArena) noteUsage(b *keyBlock) {
	if b.first == nil {
		b.text.Reset()
	} else if b.liveBytes < keyBlockBytes/2 && !b.isSparse {
		b.isSparse, s.sparse = true, append(s.sparse, b)
	}
}

func (b *keyBlock) link(t *timer) {
	if t.keyLink = (keyLink{block: b, next: b.first}); t.next != nil {
		t.next.previous = t
	}
	b.first, b.liveBytes = t, b.liveBytes+len(t.Key)
}

func (b *keyBlock) unlink(t *timer) {
	if t.next != nil {
		t.next.previous = t.previous
	}
	if t.previous != nil {
		t.previous.next = t.next
	} else {
		b.first = t.next
	}
	t.keyLink, b.liveBytes = keyLink{}, b.liveBytes-len(t.Key)
}
