package recipes

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// checker records what the processes of a simulation observe, and reports violations of the documented guarantees of
// the recipes.
type checker struct {
	sim *simulation
	// noTimingFaults is set if no process is suspended and all clocks are correct. In this case, two holders must never
	// believe at the same time that they have the lock, even without a fence.
	noTimingFaults bool

	mu                  sync.Mutex
	holderByToken       map[string]string // holder of each token of a lock
	holders             map[string][]*holder
	resources           map[string]*resource
	leaderByTerm        map[uint64]string // candidate of each term
	items               map[string]*item
	drainedItems        []*item
	unknownDequeueCount int // number of dequeues with an unknown outcome
	coverage            coverage
}

// coverage counts events, so that the test fails if the runs never reach them.
type coverage struct {
	locksAcquired, lockWaits, locksCancelled, lostLeases, tryLockRefusals int
	fencedAccesses                                                        int // accesses that a fence has rejected
	holderOverlaps                                                        int // times that a lock had two holders
	leadersObserved, itemsEnqueued                                        int
	unknownOutcomes, pauses, kills, crashes, clockJumps                   int
}

func (c *coverage) add(o coverage) {
	c.locksAcquired += o.locksAcquired
	c.lockWaits += o.lockWaits
	c.locksCancelled += o.locksCancelled
	c.lostLeases += o.lostLeases
	c.tryLockRefusals += o.tryLockRefusals
	c.fencedAccesses += o.fencedAccesses
	c.holderOverlaps += o.holderOverlaps
	c.leadersObserved += o.leadersObserved
	c.itemsEnqueued += o.itemsEnqueued
	c.unknownOutcomes += o.unknownOutcomes
	c.pauses += o.pauses
	c.kills += o.kills
	c.crashes += o.crashes
	c.clockJumps += o.clockJumps
}

func newChecker(w *simulation) *checker {
	return &checker{
		sim: w, holderByToken: map[string]string{}, holders: map[string][]*holder{}, resources: map[string]*resource{},
		leaderByTerm: map[uint64]string{}, items: map[string]*item{},
	}
}

func (c *checker) reportViolation(name, format string, args ...any) {
	c.sim.mu.Lock()
	defer c.sim.mu.Unlock()
	c.sim.fail(name, format, args...)
}

// holder is a process that believes that it holds a lock.
type holder struct {
	name     string
	token    uint64
	session  *Session
	isWriter bool
	released bool
}

// recordAcquire records a new holder of a lock. It reports a violation if the token was used before, or if conflicting
// holders overlap without timing faults.
func (c *checker) recordAcquire(lock string, one *holder) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.coverage.locksAcquired++
	name := fmt.Sprintf("%s/%d", lock, one.token)
	if before := c.holderByToken[name]; before != "" || one.token == 0 {
		c.reportViolation("exclusion", "%s and %s have token %d of %s", before, one.name, one.token, lock)
	}
	c.holderByToken[name] = one.name
	if one.session.Err() != nil {
		return // the holder already knows that its session has ended
	}
	kept := c.holders[lock][:0]
	for _, other := range c.holders[lock] {
		if other.released || other.session.Err() != nil {
			continue
		}
		kept = append(kept, other)
		if !one.isWriter && !other.isWriter {
			continue
		}
		c.coverage.holderOverlaps++
		if c.noTimingFaults {
			c.reportViolation("exclusion", "%s holds %s with token %d, and so does %s with token %d",
				one.name, lock, one.token, other.name, other.token)
		}
	}
	c.holders[lock] = append(kept, one)
}

func (c *checker) recordRelease(one *holder) {
	c.mu.Lock()
	one.released = true
	c.mu.Unlock()
}

// resource is a number that a lock and a fence protect. It also checks the fence.
type resource struct {
	fence              Fence
	value              int
	writeCount         int
	highestAccessToken uint64 // largest token of an access
	highestWriteToken  uint64 // largest token of a write
}

func (c *checker) resource(lock string) *resource {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.resources[lock] == nil {
		c.resources[lock] = &resource{}
	}
	return c.resources[lock]
}

// access is a request to a resource.
type access struct {
	lockName    string
	token       uint64
	hasReadLock bool // whether the caller holds a read lock
	isWrite     bool
	value       int
}

// accessResource sends a request to a resource and returns the response. Both may take a long time.
func (c *checker) accessResource(p *process, r *rand.Rand, a access) (value int, err error) {
	p.waitWhilePaused([]byte(a.lockName))
	time.Sleep(time.Duration(r.Int64N(int64(3 * time.Millisecond))))
	if r.IntN(20) == 0 && !c.noTimingFaults {
		time.Sleep(time.Duration(r.Int64N(int64(4 * time.Second))))
	}
	one := c.resource(a.lockName)
	c.mu.Lock()
	value, err = c.applyAccess(one, a)
	c.mu.Unlock()
	time.Sleep(time.Duration(r.Int64N(int64(3 * time.Millisecond))))
	p.waitWhilePaused([]byte(a.lockName))
	return value, err
}

func (c *checker) applyAccess(one *resource, a access) (int, error) {
	checkToken := one.fence.CheckWrite
	if a.hasReadLock {
		checkToken = one.fence.CheckRead
	}
	if err := checkToken(a.token); err != nil {
		if !errors.Is(err, ErrStale) {
			c.reportViolation("fencing", "the fence says %v", err)
		}
		c.coverage.fencedAccesses++
		return 0, err
	}
	if a.token < one.highestWriteToken || a.token < one.highestAccessToken && !a.hasReadLock {
		c.reportViolation("fencing", "token %d is let in after %d, and %d has written", a.token, one.highestAccessToken, one.highestWriteToken)
	}
	one.highestAccessToken = max(one.highestAccessToken, a.token)
	if !a.hasReadLock {
		one.highestWriteToken = max(one.highestWriteToken, a.token)
	}
	if a.isWrite {
		one.value = a.value
		one.writeCount++
	}
	return one.value, nil
}

// recordTerm records the leader of a term, and reports a violation if the term has another leader.
func (c *checker) recordTerm(token uint64, candidate string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if before := c.leaderByTerm[token]; before != "" && before != candidate {
		c.reportViolation("exclusion", "%s and %s lead in term %d", before, candidate, token)
	}
	c.leaderByTerm[token] = candidate
}

// item is an item of a queue.
type item struct {
	value                            string
	enqueueStartedAt, enqueueEndedAt time.Duration
	enqueued                         bool // whether Enqueue has returned nil
	dequeueCount                     int
}

func (c *checker) recordEnqueueStart(value string) *item {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := &item{value: value, enqueueStartedAt: c.sim.now(), enqueueEndedAt: -1}
	c.items[value] = i
	return i
}

func (c *checker) recordEnqueueDone(i *item) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i.enqueued, i.enqueueEndedAt = true, c.sim.now()
	c.coverage.itemsEnqueued++
}

func (c *checker) recordDequeue(value string) *item {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := c.items[value]
	if i == nil {
		c.reportViolation("once", "item %q was never put", value)
		return &item{}
	}
	i.dequeueCount++
	if i.dequeueCount > 1 {
		c.reportViolation("once", "item %q was taken twice", value)
	}
	return i
}

// checkFinalValues compares the final state with the results of the operations.
func (c *checker) checkFinalValues() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for lock, r := range c.resources {
		if r.value != r.writeCount {
			c.reportViolation("exclusion", "the resource of %s has value %d after %d increments under its lock",
				lock, r.value, r.writeCount)
		}
	}
	missing := 0
	for _, i := range c.items {
		if i.enqueued && i.dequeueCount == 0 {
			missing++
		}
	}
	if missing > c.unknownDequeueCount {
		c.reportViolation("once", "%d items are lost, and the outcome of %d takes is unknown", missing, c.unknownDequeueCount)
	}
	for i, one := range c.drainedItems {
		for _, later := range c.drainedItems[i+1:] {
			if later.enqueueEndedAt >= 0 && later.enqueueEndedAt < one.enqueueStartedAt {
				c.reportViolation("order", "item %q comes out before %q", one.value, later.value)
			}
		}
	}
}
