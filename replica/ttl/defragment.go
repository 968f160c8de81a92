package ttl

const (
	// timersPerBlock is enough for a block not to share pages with other objects.
	timersPerBlock = 512
	blocksPerTick  = 8
)

// timerPacker moves timers into blocks, in the order of their keys.
type timerPacker struct {
	lastKey string            // the timers before this key have moved
	room    []timer           // the rest of the current block
	users   map[string]string // one copy of each name
}

// Defragment lets the next ticks move all timers into large objects, because each could keep a page of the heap (rule
// U23). A block stays in memory until its last timer ends or moves again, so this repeats when many have ended.
func (ts *Timers) Defragment() {
	if ts.packer == nil {
		ts.packer = &timerPacker{users: map[string]string{}}
		ts.blocks.Reset()
	}
}

// continuePacking does the work of Defragment for one tick.
func (ts *Timers) continuePacking() {
	if ts.blocks.IsSparse() {
		ts.Defragment()
	}
	for i := 0; i < blocksPerTick && ts.packer != nil; i++ {
		ts.packer.room = make([]timer, timersPerBlock)
		if ts.root = ts.packTree(ts.root); len(ts.packer.room) > 0 {
			ts.packer = nil
		}
	}
}

// packTree moves the next timers of a tree until the block is full, and returns the new root.
func (ts *Timers) packTree(t *timer) *timer {
	p := ts.packer
	if t == nil || len(p.room) == 0 {
		return t
	}
	if t.Key >= p.lastKey {
		// A batch refers to its timers, which are in no block.
		if t.left = ts.packTree(t.left); len(p.room) > 0 && !t.batched {
			t = ts.moveToBlock(t)
		}
	}
	t.right = ts.packTree(t.right)
	return t
}

// moveToBlock replaces a timer by a copy everywhere except in its parent.
func (ts *Timers) moveToBlock(old *timer) *timer {
	p := ts.packer
	t := &p.room[0]
	if _, found := p.users[old.user]; !found {
		p.users[old.user] = old.user
	}
	*t = *old
	t.user, p.lastKey, p.room = p.users[old.user], old.Key, p.room[1:]
	(*ts.unbatched[t.user])[t.heapIndex] = t
	ts.keys.replace(old, t)
	ts.release(old)
	ts.blocks.NotePacked(1)
	return t
}
