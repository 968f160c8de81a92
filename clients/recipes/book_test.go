package recipes

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// book checks a run. It is only based on the documented guarantees of the recipes.
type book struct {
	w *world
	// honest is set if no process is suspended and all clocks are correct. In this case, two holders must never believe
	// at the same time that they have the lock, even without a fence.
	honest bool

	mu        sync.Mutex
	tokens    map[string]string // holder of each token of a lock
	believers map[string][]*believer
	resources map[string]*resource
	terms     map[uint64]string // candidate of each term
	items     map[string]*item
	drained   []*item
	lostTakes int // number of dequeues with an unknown outcome
	tally     tally
}

// tally counts events, to ensure that a run has covered what it should.
type tally struct {
	acquired, waited, cancelled, lost, busy int
	stale                                   int // accesses that a fence has rejected
	overlaps                                int // two holders at the same time
	observed, items                         int
	unknowns, pauses, kills, crashes, jumps int
}

func (t *tally) add(o tally) {
	t.acquired += o.acquired
	t.waited += o.waited
	t.cancelled += o.cancelled
	t.lost += o.lost
	t.busy += o.busy
	t.stale += o.stale
	t.overlaps += o.overlaps
	t.observed += o.observed
	t.items += o.items
	t.unknowns += o.unknowns
	t.pauses += o.pauses
	t.kills += o.kills
	t.crashes += o.crashes
	t.jumps += o.jumps
}

func newBook(w *world) *book {
	return &book{
		w: w, tokens: map[string]string{}, believers: map[string][]*believer{}, resources: map[string]*resource{},
		terms: map[uint64]string{}, items: map[string]*item{},
	}
}

func (b *book) violated(name, format string, args ...any) {
	b.w.mu.Lock()
	defer b.w.mu.Unlock()
	b.w.fail(name, format, args...)
}

// believer is a process that believes that it holds a lock.
type believer struct {
	who     string
	token   uint64
	session *Session
	writes  bool
	left    bool
}

// took records that a process has acquired a lock.
func (b *book) took(lock string, one *believer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.tally.acquired++
	name := fmt.Sprintf("%s/%d", lock, one.token)
	if before := b.tokens[name]; before != "" || one.token == 0 {
		b.violated("exclusion", "%s and %s have token %d of %s", before, one.who, one.token, lock)
	}
	b.tokens[name] = one.who
	if one.session.Err() != nil {
		return // it was notified at the same moment
	}
	kept := b.believers[lock][:0]
	for _, other := range b.believers[lock] {
		if other.left || other.session.Err() != nil {
			continue
		}
		kept = append(kept, other)
		if !one.writes && !other.writes {
			continue
		}
		b.tally.overlaps++
		if b.honest {
			b.violated("exclusion", "%s holds %s with token %d, and so does %s with token %d",
				one.who, lock, one.token, other.who, other.token)
		}
	}
	b.believers[lock] = append(kept, one)
}

func (b *book) leaves(one *believer) {
	b.mu.Lock()
	one.left = true
	b.mu.Unlock()
}

// resource is a number that a lock and a fence protect. It is also used to check the fence.
type resource struct {
	fence  Fence
	value  int
	writes int
	last   uint64 // largest token of an access
	wrote  uint64 // largest token of a write
}

func (b *book) resource(lock string) *resource {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.resources[lock] == nil {
		b.resources[lock] = &resource{}
	}
	return b.resources[lock]
}

// access is a request to a resource.
type access struct {
	lock   string
	token  uint64
	reads  bool // with a lock for reading
	change bool
	value  int
}

// reach sends a request to a resource and returns the response. Both might take a long time.
func (b *book) reach(p *process, r *rand.Rand, a access) (value int, err error) {
	p.gate([]byte(a.lock))
	time.Sleep(time.Duration(r.Int64N(int64(3 * time.Millisecond))))
	if r.IntN(20) == 0 && !b.honest {
		time.Sleep(time.Duration(r.Int64N(int64(4 * time.Second))))
	}
	one := b.resource(a.lock)
	b.mu.Lock()
	value, err = b.admit(one, a)
	b.mu.Unlock()
	time.Sleep(time.Duration(r.Int64N(int64(3 * time.Millisecond))))
	p.gate([]byte(a.lock))
	return value, err
}

func (b *book) admit(one *resource, a access) (int, error) {
	ask := one.fence.Write
	if a.reads {
		ask = one.fence.Read
	}
	if err := ask(a.token); err != nil {
		if !errors.Is(err, ErrStale) {
			b.violated("fencing", "the fence says %v", err)
		}
		b.tally.stale++
		return 0, err
	}
	if a.token < one.wrote || a.token < one.last && !a.reads {
		b.violated("fencing", "token %d is let in after %d, and %d has written", a.token, one.last, one.wrote)
	}
	one.last = max(one.last, a.token)
	if !a.reads {
		one.wrote = max(one.wrote, a.token)
	}
	if a.change {
		one.value = a.value
		one.writes++
	}
	return one.value, nil
}

// term records the leader of a term.
func (b *book) term(token uint64, candidate string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if before := b.terms[token]; before != "" && before != candidate {
		b.violated("exclusion", "%s and %s lead in term %d", before, candidate, token)
	}
	b.terms[token] = candidate
}

// item is an item of a queue.
type item struct {
	value        string
	began, ended time.Duration
	put          bool // certainly
	taken        int
}

func (b *book) puts(value string) *item {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := &item{value: value, began: b.w.now(), ended: -1}
	b.items[value] = i
	return i
}

func (b *book) put(i *item) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i.put, i.ended = true, b.w.now()
	b.tally.items++
}

func (b *book) took1(value string) *item {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := b.items[value]
	if i == nil {
		b.violated("once", "item %q was never put", value)
		return &item{}
	}
	i.taken++
	if i.taken > 1 {
		b.violated("once", "item %q was taken twice", value)
	}
	return i
}

// check compares the final state with the results of the operations.
func (b *book) check() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for lock, r := range b.resources {
		if r.value != r.writes {
			b.violated("exclusion", "the resource of %s has value %d after %d increments under its lock",
				lock, r.value, r.writes)
		}
	}
	missing := 0
	for _, i := range b.items {
		if i.put && i.taken == 0 {
			missing++
		}
	}
	if missing > b.lostTakes {
		b.violated("once", "%d items are lost, and the outcome of %d takes is unknown", missing, b.lostTakes)
	}
	for i, one := range b.drained {
		for _, later := range b.drained[i+1:] {
			if later.ended >= 0 && later.ended < one.began {
				b.violated("order", "item %q comes out before %q", one.value, later.value)
			}
		}
	}
}
