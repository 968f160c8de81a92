package recipes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
)

var (
	seedFlag = flag.Uint64("seed", 1, "the first seed")
	runsFlag = flag.Uint64("runs", longtest.Pick[uint64](1, 3), "how many seeds")
)

// workload runs processes that use all recipes, first with faults and then without.
type workload struct {
	*simulation
	*checker
	seed        uint64
	wg          sync.WaitGroup
	faultsEnded bool
}

const (
	leaseTTL        = 2 * time.Second
	faultDuration   = 40 * time.Second
	progressTimeout = 2 * time.Minute // after the faults, everything must finish within this time
	processCount    = 5
	lockCount       = 2
	keyPrefix       = "sim/"
	sharedName      = keyPrefix + "lock0" // both a Mutex and an RWMutex
)

// TestRecipesUnderFaults checks the recipes under random faults. A token must have only one holder, a resource with a
// fence must never see an older token after a newer one, processes with correct clocks must exclude each other, every
// waiter must get the lock eventually, and no keys must be left behind.
func TestRecipesUnderFaults(t *testing.T) {
	var sum coverage
	if testing.Short() {
		*runsFlag = min(*runsFlag, 2)
	}
	for seed := *seedFlag; seed < *seedFlag+*runsFlag; seed++ {
		one, err := runSeed(t, seed)
		if err != nil {
			t.Fatalf("seed %d: %v\nrepeat: go test ./clients/recipes -run TestRecipesUnderFaults -args -runs=1 -seed=%d", seed, err, seed)
		}
		sum.add(one)
	}
	t.Logf("%+v", sum)
	if *runsFlag >= 10 && (sum.lockWaits == 0 || sum.fencedAccesses == 0 || sum.lostLeases == 0 || sum.unknownOutcomes == 0 ||
		sum.locksCancelled == 0 || sum.leadersObserved == 0 || sum.itemsEnqueued == 0 || sum.holderOverlaps == 0) {
		t.Errorf("the test covers too little: %+v", sum)
	}
}

// runSeed runs the workload with the faults of one seed, and returns its coverage and the first violation.
func runSeed(t *testing.T, seed uint64) (sum coverage, err error) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(t, seed)
		a := &workload{simulation: w, checker: newChecker(w), seed: seed}
		a.noTimingFaults = seed%3 == 0
		time.Sleep(500 * time.Millisecond)
		for i := range uint64(processCount) {
			a.wg.Go(func() { a.runProcesses(i) })
		}
		a.wg.Go(a.injectReplicaFaults)
		a.wg.Wait()
		if w.firstFailure() == nil {
			a.finish()
		}
		err = w.stop()
		sum = a.coverage
	})
	return sum, err
}

func (s *simulation) firstFailure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failure
}

// isStopping reports whether processes must start no more operations.
func (w *workload) isStopping() bool {
	w.simulation.mu.Lock()
	defer w.simulation.mu.Unlock()
	return w.faultsEnded || w.stopped
}

// runProcesses runs client process i, which may be killed at a random time, and starts a new one whenever that happens.
func (w *workload) runProcesses(i uint64) {
	for incarnation := uint64(0); !w.isStopping(); incarnation++ {
		p := w.newProcess(w.seed*1000 + i*100 + incarnation)
		r := rand.New(rand.NewPCG(w.seed*1000+i*100+incarnation, 3))
		p.sessionless = i == 4 && w.seed%2 == 0
		if r.IntN(2) == 0 {
			w.afterWithRand(r, time.Duration(r.Int64N(int64(faultDuration))), func() {
				if !w.faultsEnded && !p.killed() {
					close(p.dead)
					w.coverage.kills++
				}
			})
		}
		w.injectProcessFaults(p, rand.New(rand.NewPCG(p.seed, 5)))
		w.runSessions(p, r, fmt.Sprintf("p%d.%d", i, incarnation))
		w.simulation.mu.Lock()
		w.coverage.unknownOutcomes += p.unknownOutcomeCount
		w.coverage.pauses += p.pauseCount
		w.simulation.mu.Unlock()
		time.Sleep(time.Duration(r.Int64N(int64(time.Second))))
	}
}

// injectProcessFaults sometimes suspends a process or disconnects it.
func (w *workload) injectProcessFaults(p *process, r *rand.Rand) {
	w.afterWithRand(r, time.Duration(r.Int64N(int64(15*time.Second))), func() {
		if w.faultsEnded || p.killed() {
			return
		}
		length := time.Duration(r.Int64N(int64(3 * leaseTTL)))
		if r.IntN(2) == 0 && !w.noTimingFaults {
			p.pause(length)
		} else {
			p.partitioned = true
			w.after(length, func() { p.partitioned = false })
		}
		w.injectProcessFaults(p, r)
	})
}

// runSessions repeatedly opens a session, uses up to 30 random recipes in it and closes it, until the process is killed
// or the workload stops.
func (w *workload) runSessions(p *process, r *rand.Rand, caller string) {
	for sessions := 0; !w.isStopping() && !p.killed(); sessions++ {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		s, err := newSession(ctx, p, leaseTTL)
		cancel()
		if err != nil {
			time.Sleep(100 * time.Millisecond)
			continue
		}
		var background sync.WaitGroup
		watching, stop := context.WithCancel(s.ctx)
		background.Go(func() { w.observe(watching, NewElection(s, keyPrefix+"election")) })
		for turn := 0; s.Err() == nil && !w.isStopping() && turn < 30; turn++ {
			if w.useRandomRecipe(s, p, r, fmt.Sprintf("%s.%d.%d", caller, sessions, turn)) {
				break // it still holds something, which only the end of its session releases
			}
			time.Sleep(time.Duration(r.Int64N(int64(100 * time.Millisecond))))
		}
		stop()
		background.Wait()
		ctx, cancel = context.WithTimeout(context.Background(), time.Duration(1+r.Int64N(int64(10*time.Second))))
		_ = s.Close(ctx) // if it fails, the lease expires
		cancel()
		if errors.Is(s.Err(), ErrLost) {
			w.updateCoverage(func(t *coverage) { t.lostLeases++ })
		}
	}
}

func (w *workload) updateCoverage(one func(*coverage)) {
	w.checker.mu.Lock()
	one(&w.coverage)
	w.checker.mu.Unlock()
}

// useRandomRecipe uses a randomly chosen recipe once. It reports whether the session still holds a lock afterwards.
func (w *workload) useRandomRecipe(s *Session, p *process, r *rand.Rand, caller string) (holds bool) {
	ctx, cancel := context.WithTimeout(context.Background(), progressTimeout)
	defer cancel()
	defer func() {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			w.reportViolation("progress", "%s waits for ever", caller)
		}
	}()
	if r.IntN(4) == 0 { // the caller cancels at a random time
		defer time.AfterFunc(time.Duration(r.Int64N(int64(500*time.Millisecond))), cancel).Stop()
	}
	name := fmt.Sprintf("%slock%d", keyPrefix, r.IntN(lockCount))
	switch k := r.IntN(11); {
	case k < 4:
		l, err := NewMutex(s, name).Lock(ctx)
		return w.runCriticalSection(lockResult{caller: caller, name: name, lock: l, err: err, isWriter: true}, p, r)
	case k < 5:
		l, err := NewMutex(s, name).TryLock(ctx)
		return w.runCriticalSection(lockResult{caller: caller, name: name, lock: l, err: err, isWriter: true}, p, r)
	case k < 6:
		l, err := NewRWMutex(s, sharedName).Lock(ctx)
		return w.runCriticalSection(lockResult{caller: caller, name: sharedName, lock: l, err: err, isWriter: true}, p, r)
	case k < 8:
		l, err := NewRWMutex(s, sharedName).RLock(ctx)
		return w.runCriticalSection(lockResult{caller: caller, name: sharedName, lock: l, err: err}, p, r)
	case k < 9:
		w.campaign(ctx, s, p, r, caller)
	case k < 10:
		w.enqueue(ctx, s, caller)
	default:
		w.dequeue(ctx, NewQueue(s, keyPrefix+"queue"))
	}
	return false
}

// lockResult is the result of an attempt to lock.
type lockResult struct {
	caller, name string
	lock         *Lock
	err          error // why the attempt failed, or nil
	isWriter     bool
}

// runCriticalSection reads and writes a resource under a lock, with pauses. It reports whether the process has
// forgotten to release the lock.
func (w *workload) runCriticalSection(h lockResult, p *process, r *rand.Rand) (forgotten bool) {
	if h.err != nil {
		w.updateCoverage(func(t *coverage) {
			if errors.Is(h.err, context.Canceled) {
				t.locksCancelled++
			}
			if errors.Is(h.err, ErrHeld) {
				t.tryLockRefusals++
			}
		})
		return false
	}
	one := &holder{name: h.caller, token: h.lock.Token(), session: h.lock.acquisition.session, isWriter: h.isWriter}
	w.recordAcquire(h.name, one)
	if h.lock.acquisition.ticket > 0 {
		w.updateCoverage(func(t *coverage) { t.lockWaits++ })
	}
	first, err := w.accessResource(p, r, access{lockName: h.name, token: one.token, hasReadLock: !h.isWriter})
	if err == nil {
		time.Sleep(time.Duration(r.Int64N(int64(50 * time.Millisecond))))
		next := access{lockName: h.name, token: one.token, hasReadLock: !h.isWriter, isWrite: h.isWriter, value: first + 1}
		second, err := w.accessResource(p, r, next)
		if err == nil && !h.isWriter && second != first {
			w.reportViolation("exclusion", "%s reads %d and then %d of %s under one lock", h.caller, first, second, h.name)
		}
	}
	w.recordRelease(one)
	if r.IntN(10) == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(1+r.Int64N(int64(5*time.Second))))
	defer cancel()
	if err := h.lock.Unlock(ctx); err != nil && w.noTimingFaults && errors.Is(err, ErrLost) && one.session.Err() == nil {
		w.reportViolation("exclusion", "%s has lost %s, and its lease lives: %v", h.caller, h.name, err)
	}
	return false
}

func (w *workload) campaign(ctx context.Context, s *Session, p *process, r *rand.Rand, caller string) {
	e := NewElection(s, keyPrefix+"election")
	l, err := e.Campaign(ctx, []byte(caller+" one"))
	if err != nil {
		return
	}
	w.recordTerm(l.Token(), caller)
	one := &holder{name: caller, token: l.Token(), session: s, isWriter: true}
	w.recordAcquire("election", one)
	_, _ = w.accessResource(p, r, access{lockName: "election", token: l.Token()})
	limited, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	if r.IntN(2) == 0 {
		_ = l.Proclaim(limited, []byte(caller+" two"))
	}
	w.recordRelease(one)
	_ = l.Resign(limited)
}

// observe follows the election until the session ends.
func (w *workload) observe(ctx context.Context, e *Election) {
	last := uint64(0)
	for leader, err := range e.Observe(ctx) {
		switch {
		case err != nil:
			return
		case leader.Token == 0:
			continue
		case leader.Token < last:
			w.reportViolation("order", "an observer sees term %d after %d", leader.Token, last)
		}
		last = leader.Token
		candidate, _, _ := strings.Cut(string(leader.Value), " ")
		w.recordTerm(leader.Token, candidate)
		w.updateCoverage(func(t *coverage) { t.leadersObserved++ })
	}
}

// enqueue adds an item and records the outcome.
func (w *workload) enqueue(ctx context.Context, s *Session, caller string) {
	i := w.recordEnqueueStart(caller)
	switch err := NewQueue(s, keyPrefix+"queue").Enqueue(ctx, []byte(caller)); {
	case err == nil:
		w.recordEnqueueDone(i)
	case !errors.Is(err, clients.ErrOutcomeUnknown):
		w.checker.mu.Lock()
		delete(w.items, caller) // it must not be in the queue
		w.checker.mu.Unlock()
	}
}

func (w *workload) dequeue(ctx context.Context, q *Queue) {
	value, err := q.TryDequeue(ctx)
	switch {
	case err == nil:
		w.recordDequeue(string(value))
	case errors.Is(err, clients.ErrOutcomeUnknown):
		w.checker.mu.Lock()
		w.unknownDequeueCount++
		w.checker.mu.Unlock()
	}
}

// injectReplicaFaults injects faults into the replica and its network.
func (w *workload) injectReplicaFaults() {
	r := rand.New(rand.NewPCG(w.seed, 4))
	for end := w.now() + faultDuration; w.now() < end && !w.isStopping(); {
		time.Sleep(time.Duration(r.Int64N(int64(4 * time.Second))))
		w.simulation.mu.Lock()
		w.injectReplicaFault(r)
		w.simulation.mu.Unlock()
	}
	w.simulation.mu.Lock()
	defer w.simulation.mu.Unlock()
	w.faultsEnded, w.lossPercent, w.simulation.partitioned = true, 0, false
	w.clock.set(w.now(), w.replicaTime(), 1)
	if w.node == nil {
		w.startReplica()
	}
}

// injectReplicaFault crashes or partitions the replica, makes it lose messages, or changes the time or rate of its
// clock.
func (w *workload) injectReplicaFault(r *rand.Rand) {
	length := time.Duration(r.Int64N(int64(3 * time.Second)))
	switch k := r.IntN(10); {
	case k < 3 && w.node != nil:
		w.crashReplica()
		w.coverage.crashes++
		w.after(length, func() {
			if w.node == nil {
				w.startReplica()
			}
		})
	case k < 5:
		w.simulation.partitioned = true
		w.after(length, func() { w.simulation.partitioned = false })
	case k < 7:
		w.lossPercent = 1 + r.IntN(20)
		w.after(length, func() { w.lossPercent = 0 })
	case w.noTimingFaults || w.node == nil:
	case k < 9:
		w.coverage.clockJumps++
		w.clock.set(w.now(), w.replicaTime()+time.Duration(r.Int64N(int64(10*time.Second))), w.clock.rate)
	default:
		w.clock.set(w.now(), w.replicaTime(), 0.2+3*r.Float64())
	}
}

// finish uses every recipe once more without faults, and checks what is left behind.
func (w *workload) finish() {
	ctx, cancel := context.WithTimeout(context.Background(), progressTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for i := range uint64(processCount) {
		wg.Go(func() {
			p := w.newProcess(w.seed*1000 + 900 + i)
			defer close(p.dead)
			r := rand.New(rand.NewPCG(w.seed*1000+900+i, 3))
			s, err := newSession(ctx, p, leaseTTL)
			if err != nil {
				w.reportViolation("progress", "no session can be opened: %v", err)
				return
			}
			w.useEveryLock(ctx, s, p, r, fmt.Sprintf("last%d", i))
			if err := s.Close(ctx); err != nil {
				w.reportViolation("progress", "a session cannot be closed: %v", err)
			}
		})
	}
	wg.Wait()
	if w.firstFailure() == nil {
		w.checkFinalState(ctx)
	}
}

func (w *workload) useEveryLock(ctx context.Context, s *Session, p *process, r *rand.Rand, caller string) {
	for i := range lockCount {
		name := fmt.Sprintf("%slock%d", keyPrefix, i)
		l, err := NewMutex(s, name).Lock(ctx)
		if err != nil {
			w.reportViolation("progress", "%s: %v", caller, err)
			return
		}
		if w.runCriticalSection(lockResult{caller: caller, name: name, lock: l, isWriter: true}, p, r) {
			if err := l.Unlock(ctx); err != nil {
				w.reportViolation("progress", "%s: %v", caller, err)
			}
		}
	}
	for _, lock := range []func(context.Context) (*Lock, error){
		NewRWMutex(s, sharedName).RLock, NewRWMutex(s, sharedName).Lock,
	} {
		l, err := lock(ctx)
		if err == nil {
			err = l.Unlock(ctx)
		}
		if err != nil {
			w.reportViolation("progress", "%s: %v", caller, err)
			return
		}
	}
	l, err := NewElection(s, keyPrefix+"election").Campaign(ctx, []byte(caller+" one"))
	if err == nil {
		w.recordTerm(l.Token(), caller)
		err = l.Resign(ctx)
	}
	if err != nil {
		w.reportViolation("progress", "%s: %v", caller, err)
	}
}

// checkFinalState empties the queue and searches for keys that have outlived their leases.
func (w *workload) checkFinalState(ctx context.Context) {
	p := w.newProcess(w.seed*1000 + 999)
	defer close(p.dead)
	s, err := newSession(ctx, p, leaseTTL)
	if err != nil {
		w.reportViolation("progress", "no session can be opened: %v", err)
		return
	}
	q := NewQueue(s, keyPrefix+"queue")
	for {
		value, err := q.TryDequeue(ctx)
		if errors.Is(err, ErrEmpty) {
			break
		}
		if err != nil {
			w.reportViolation("progress", "the queue cannot be emptied: %v", err)
			return
		}
		w.drainedItems = append(w.drainedItems, w.recordDequeue(string(value)))
	}
	if err := s.Close(ctx); err != nil {
		w.reportViolation("progress", "a session cannot be closed: %v", err)
	}
	w.checkFinalValues()
	time.Sleep(5 * leaseTTL) // the leases of killed processes expire
	w.simulation.mu.Lock()
	defer w.simulation.mu.Unlock()
	w.checkNoLeakedKeys()
}

// checkNoLeakedKeys searches for keys that have outlived their leases.
func (w *workload) checkNoLeakedKeys() {
	span := clients.Prefix(keyPrefix)
	result, err := w.read(&wire.Op{Kind: wire.OpRange, Key: []byte(span.From), End: []byte(span.End)})
	if err != nil {
		w.simulation.fail("integrity", "the keys cannot be read: %v", err)
		return
	}
	for _, pair := range result.Pairs {
		last := string(pair.Key[strings.LastIndexByte(string(pair.Key), '/')+1:])
		switch last {
		case "numbers", "pulse":
		default:
			w.simulation.fail("leftovers", "the key %s = %q is left, but no process is running", pair.Key, pair.Value)
		}
	}
}
