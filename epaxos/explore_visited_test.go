package epaxos_test

import "hash/maphash"

// stateSet is a set of 128-bit hashes. It requires less memory than a Go map, because it consists of 256 tables with
// open addressing that grow one by one. Thus, it never needs twice its size.
type stateSet struct {
	seeds  [2]maphash.Seed
	tables [256]hashTable
	count  int
}

type hashTable struct {
	slots [][2]uint64 // zero means free
	used  int
}

func newStateSet() *stateSet {
	return &stateSet{seeds: [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}}
}

func (v *stateSet) hash(state []byte) [2]uint64 {
	return [2]uint64{maphash.Bytes(v.seeds[0], state) | 1, maphash.Bytes(v.seeds[1], state)}
}

// add inserts the hash of a state, and reports whether it is new.
func (v *stateSet) add(state []byte) bool {
	h := v.hash(state)
	t := &v.tables[h[1]&255]
	if 4*t.used >= 3*len(t.slots) {
		t.grow()
	}
	at := t.find(h)
	if t.slots[at] == h {
		return false
	}
	t.slots[at] = h
	t.used++
	v.count++
	return true
}

func (t *hashTable) find(h [2]uint64) int {
	mask := len(t.slots) - 1
	at := int(h[0]>>8) & mask
	for t.slots[at] != h && t.slots[at] != [2]uint64{} {
		at = (at + 1) & mask
	}
	return at
}

func (t *hashTable) grow() {
	old := t.slots
	t.slots = make([][2]uint64, max(256, 2*len(old)))
	for _, h := range old {
		if h != ([2]uint64{}) {
			t.slots[t.find(h)] = h
		}
	}
}

// bytes returns the memory in use.
func (v *stateSet) bytes() int {
	n := 0
	for i := range v.tables {
		n += 16 * len(v.tables[i].slots)
	}
	return n
}

// stateQueue contains the states of one depth, in order. Chunks are released after they have been read.
type stateQueue struct {
	chunks [][]byte
	count  int
}

const chunkBytes = 1 << 20

// push appends the length of a state and the state.
func (q *stateQueue) push(state []byte) {
	last := len(q.chunks) - 1
	if last < 0 || len(q.chunks[last])+len(state)+2 > chunkBytes {
		q.chunks = append(q.chunks, make([]byte, 0, chunkBytes))
		last++
	}
	q.chunks[last] = append(q.chunks[last], byte(len(state)), byte(len(state)>>8))
	q.chunks[last] = append(q.chunks[last], state...)
	q.count++
}

// drain calls take for all states in order, until it returns false.
func (q *stateQueue) drain(take func(state []byte) bool) bool {
	for i, chunk := range q.chunks {
		for len(chunk) > 0 {
			n := int(chunk[0]) | int(chunk[1])<<8
			if !take(chunk[2 : 2+n]) {
				return false
			}
			chunk = chunk[2+n:]
		}
		q.chunks[i] = nil
	}
	return true
}

func (q *stateQueue) bytes() int { return len(q.chunks) * chunkBytes }

// parentTable stores how each state was first reached: the previous state and the input.
type parentTable struct {
	parents [][]uint32
	inputs  [][]inputID
	count   int
}

const parentTableChunk = 1 << 18

func (l *parentTable) add(parent int, by inputID) {
	if l.count%parentTableChunk == 0 {
		l.parents = append(l.parents, make([]uint32, parentTableChunk))
		l.inputs = append(l.inputs, make([]inputID, parentTableChunk))
	}
	l.parents[l.count/parentTableChunk][l.count%parentTableChunk] = uint32(parent)
	l.inputs[l.count/parentTableChunk][l.count%parentTableChunk] = by
	l.count++
}

func (l *parentTable) lookup(state int) (int, inputID) {
	return int(l.parents[state/parentTableChunk][state%parentTableChunk]),
		l.inputs[state/parentTableChunk][state%parentTableChunk]
}

func (l *parentTable) bytes() int { return 6 * parentTableChunk * len(l.parents) }
