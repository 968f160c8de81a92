package recipes

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// checker checks a run. It is only based on the documented guarantees of the recipes.
type checker struct {
	sim *simulation
	// noTimingFaults is set if no process is suspended and all clocks are correct. In this case, two holders must never
	// believe at the same time that they have the lock, even without a fence.
	noTimingFaults bool

	mu              sync.Mutex
	tokens          map[string]string // holder of each token of a lock
	holders         map[string][]*holder
	resources       map[string]*resource
	terms           map[uint64]string // candidate of each term
	items           map[string]*item
	drained         []*item
	unknownDequeues int // number of dequeues with an unknown outcome
	coverage        coverage
}

// coverage counts events, so that the test fails if the runs never reach them.
type coverage struct {
	acquired, waited, cancelled, lostLeases, tryLockRefusals int
	fencedAccesses                                           int // accesses that a fence has rejected
	overlaps                                                 int // two holders at the same time
	observed, items                                          int
	unknownOutcomes, pauses, kills, crashes, clockJumps      int
}

func (t *coverage) add(o coverage) {
	t.acquired += o.acquired
	t.waited += o.waited
	t.cancelled += o.cancelled
	t.lostLeases += o.lostLeases
	t.tryLockRefusals += o.tryLockRefusals
	t.fencedAccesses += o.fencedAccesses
	t.overlaps += o.overlaps
	t.observed += o.observed
	t.items += o.items
	t.unknownOutcomes += o.unknownOutcomes
	t.pauses += o.pauses
	t.kills += o.kills
	t.crashes += o.crashes
	t.clockJumps += o.clockJumps
}

func newChecker(w *simulation) *checker {
	return &checker{
		sim: w, tokens: map[string]string{}, holders: map[string][]*holder{}, resources: map[string]*resource{},
		terms: map[uint64]string{}, items: map[string]*item{},
	}
}

func (b *checker) reportViolation(name, format string, args ...any) {
	b.sim.mu.Lock()
	defer b.sim.mu.Unlock()
	b.sim.fail(name, format, args...)
}

// holder is a process that believes that it holds a lock.
type holder struct {
	name     string
	token    uint64
	session  *Session
	writes   bool
	released bool
}

// recordAcquire records that a process has acquired a lock.
func (b *checker) recordAcquire(lock string, one *holder) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.coverage.acquired++
	name := fmt.Sprintf("%s/%d", lock, one.token)
	if before := b.tokens[name]; before != "" || one.token == 0 {
		b.reportViolation("exclusion", "%s and %s have token %d of %s", before, one.name, one.token, lock)
	}
	b.tokens[name] = one.name
	if one.session.Err() != nil {
		return // it was notified at the same moment
	}
	kept := b.holders[lock][:0]
	for _, other := range b.holders[lock] {
		if other.released || other.session.Err() != nil {
			continue
		}
		kept = append(kept, other)
		if !one.writes && !other.writes {
			continue
		}
		b.coverage.overlaps++
		if b.noTimingFaults {
			b.reportViolation("exclusion", "%s holds %s with token %d, and so does %s with token %d",
				one.name, lock, one.token, other.name, other.token)
		}
	}
	b.holders[lock] = append(kept, one)
}

func (b *checker) recordRelease(one *holder) {
	b.mu.Lock()
	one.released = true
	b.mu.Unlock()
}

// resource is a number that a lock and a fence protect. It also checks the fence.
type resource struct {
	fence       Fence
	value       int
	writes      int
	accessToken uint64 // largest token of an access
	writeToken  uint64 // largest token of a write
}

func (b *checker) resource(lock string) *resource {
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

// accessResource sends a request to a resource and returns the response. Both may take a long time.
func (b *checker) accessResource(p *process, r *rand.Rand, a access) (value int, err error) {
	p.waitWhilePaused([]byte(a.lock))
	time.Sleep(time.Duration(r.Int64N(int64(3 * time.Millisecond))))
	if r.IntN(20) == 0 && !b.noTimingFaults {
		time.Sleep(time.Duration(r.Int64N(int64(4 * time.Second))))
	}
	one := b.resource(a.lock)
	b.mu.Lock()
	value, err = b.applyAccess(one, a)
	b.mu.Unlock()
	time.Sleep(time.Duration(r.Int64N(int64(3 * time.Millisecond))))
	p.waitWhilePaused([]byte(a.lock))
	return value, err
}

func (b *checker) applyAccess(one *resource, a access) (int, error) {
	checkToken := one.fence.Write
	if a.reads {
		checkToken = one.fence.Read
	}
	if err := checkToken(a.token); err != nil {
		if !errors.Is(err, ErrStale) {
			b.reportViolation("fencing", "the fence says %v", err)
		}
		b.coverage.fencedAccesses++
		return 0, err
	}
	if a.token < one.writeToken || a.token < one.accessToken && !a.reads {
		b.reportViolation("fencing", "token %d is let in after %d, and %d has written", a.token, one.accessToken, one.writeToken)
	}
	one.accessToken = max(one.accessToken, a.token)
	if !a.reads {
		one.writeToken = max(one.writeToken, a.token)
	}
	if a.change {
		one.value = a.value
		one.writes++
	}
	return one.value, nil
}

// recordTerm records the leader of a term.
func (b *checker) recordTerm(token uint64, candidate string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if before := b.terms[token]; before != "" && before != candidate {
		b.reportViolation("exclusion", "%s and %s lead in term %d", before, candidate, token)
	}
	b.terms[token] = candidate
}

// item is an item of a queue.
type item struct {
	value        string
	began, ended time.Duration
	enqueued     bool // Enqueue has returned nil
	dequeues     int
}

func (b *checker) recordEnqueueStart(value string) *item {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := &item{value: value, began: b.sim.now(), ended: -1}
	b.items[value] = i
	return i
}

func (b *checker) recordEnqueueDone(i *item) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i.enqueued, i.ended = true, b.sim.now()
	b.coverage.items++
}

func (b *checker) recordDequeue(value string) *item {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := b.items[value]
	if i == nil {
		b.reportViolation("once", "item %q was never put", value)
		return &item{}
	}
	i.dequeues++
	if i.dequeues > 1 {
		b.reportViolation("once", "item %q was taken twice", value)
	}
	return i
}

// check compares the final state with the results of the operations.
func (b *checker) check() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for lock, r := range b.resources {
		if r.value != r.writes {
			b.reportViolation("exclusion", "the resource of %s has value %d after %d increments under its lock",
				lock, r.value, r.writes)
		}
	}
	missing := 0
	for _, i := range b.items {
		if i.enqueued && i.dequeues == 0 {
			missing++
		}
	}
	if missing > b.unknownDequeues {
		b.reportViolation("once", "%d items are lost, and the outcome of %d takes is unknown", missing, b.unknownDequeues)
	}
	for i, one := range b.drained {
		for _, later := range b.drained[i+1:] {
			if later.ended >= 0 && later.ended < one.began {
				b.reportViolation("order", "item %q comes out before %q", one.value, later.value)
			}
		}
	}
}
