package ttl

import "strings"

const (
	// keyBlockBytes is above the sizes for which Go's allocator lets objects share pages, and four times the longest key.
	keyBlockBytes  = 64 << 10
	keyLengthBytes = 2
)

// keyStore holds the keys of timers in large blocks. Go frees the pages for small objects only when all of them are
// garbage, and only reuses them for objects of the same size. As separate strings, keys could thus each keep several KiB
// for as long as their TTL, in sizes that a user chooses.
//
// The store only grows while all its full blocks are at least half in use.
type keyStore struct {
	open   *keyBlock   // gets the next key
	sparse []*keyBlock // full blocks of which less than half is in use
}

// keyBlock contains keys, each after its length. It never changes those that it has.
type keyBlock struct {
	text      strings.Builder
	liveBytes int // of the keys that timers use, with their lengths
	isSparse  bool
}

// add replaces the key of a new timer by a copy. root is the tree with all other timers of the store.
func (s *keyStore) add(t, root *timer) {
	if full := s.open; full == nil || full.text.Len()+keyLengthBytes+len(t.Key) > keyBlockBytes {
		s.open = &keyBlock{}
		s.open.text.Grow(keyBlockBytes)
		if full != nil {
			s.noteUsage(full)
		}
		s.emptySparseBlock(root)
	}
	s.open.append(t)
}

// remove releases the key of a timer. t.Key stays valid.
func (s *keyStore) remove(t *timer) {
	if t.block.liveBytes -= keyLengthBytes + len(t.Key); t.block != s.open {
		s.noteUsage(t.block)
	}
}

// noteUsage frees a full block if it is unused, and otherwise remembers it if it has become sparse.
func (s *keyStore) noteUsage(b *keyBlock) {
	if b.liveBytes == 0 {
		b.text.Reset()
	} else if b.liveBytes < keyBlockBytes/2 && !b.isSparse {
		b.isSparse, s.sparse = true, append(s.sparse, b)
	}
}

// emptySparseBlock moves the keys of one sparse block to the open one, which must be empty.
func (s *keyStore) emptySparseBlock(root *timer) {
	for len(s.sparse) > 0 && s.open.liveBytes == 0 { // blocks may have become unused meanwhile
		last := len(s.sparse) - 1
		b := s.sparse[last]
		s.sparse[last], s.sparse = nil, s.sparse[:last]
		for rest := b.text.String(); rest != ""; {
			end := keyLengthBytes + int(rest[0])<<8 + int(rest[1])
			if t := root.find(rest[keyLengthBytes:end]); t != nil && t.block == b {
				s.open.append(t)
			}
			rest = rest[end:]
		}
	}
}

// append copies the key of a timer, and makes the timer use the copy.
func (b *keyBlock) append(t *timer) {
	b.text.Write([]byte{byte(len(t.Key) >> 8), byte(len(t.Key))})
	b.text.WriteString(t.Key)
	b.liveBytes += keyLengthBytes + len(t.Key)
	t.Key, t.block = b.text.String()[b.text.Len()-len(t.Key):], b
}
