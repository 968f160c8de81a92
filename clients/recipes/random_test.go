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
	seedFlag = flag.Uint64("seed", 0, "run this seed only")
	runsFlag = flag.Uint64("runs", longtest.Pick[uint64](1, 3), "how many seeds")
)

// workload are processes that use all recipes, first with faults and then without.
type workload struct {
	*simulation
	*checker
	seed        uint64
	wg          sync.WaitGroup
	faultsEnded bool // the faults have ended
}

const (
	leaseTTL        = 2 * time.Second
	faultDuration   = 40 * time.Second
	progressTimeout = 2 * time.Minute // after the faults, everything must finish within this time
	processes       = 5
	lockNames       = 2
	keyPrefix       = "sim/"
)

// TestRecipesUnderFaults checks the recipes under random faults. A token must have only one holder, a resource with a
// fence must never see an older token after a newer one, processes with correct clocks must exclude each other, every
// waiter must get the lock eventually, and no keys must be left behind.
func TestRecipesUnderFaults(t *testing.T) {
	var sum coverage
	if testing.Short() {
		*runsFlag = min(*runsFlag, 2)
	}
	for seed := range *runsFlag {
		if *seedFlag != 0 {
			seed = *seedFlag - 1
		}
		one, err := runSeed(t, seed+1)
		if err != nil {
			t.Fatalf("seed %d: %v\nrepeat: go test ./clients/recipes -run TestRecipesUnderFaults -args -seed=%d", seed+1, err, seed+1)
		}
		sum.add(one)
		if *seedFlag != 0 {
			break
		}
	}
	t.Logf("%+v", sum)
	if *seedFlag == 0 && *runsFlag >= 10 && (sum.waited == 0 || sum.fencedAccesses == 0 || sum.lostLeases == 0 || sum.unknownOutcomes == 0 ||
		sum.cancelled == 0 || sum.observed == 0 || sum.items == 0 || sum.overlaps == 0) {
		t.Errorf("the test covers too little: %+v", sum)
	}
}

// runSeed runs one seed.
func runSeed(t *testing.T, seed uint64) (sum coverage, err error) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(t, seed)
		a := &workload{simulation: w, checker: newChecker(w), seed: seed}
		a.noTimingFaults = seed%3 == 0
		time.Sleep(500 * time.Millisecond)
		for i := range uint64(processes) {
			a.wg.Go(func() { a.runProcesses(i) })
		}
		a.wg.Go(a.injectReplicaFaults)
		a.wg.Wait()
		if w.failed() == nil {
			a.finish()
		}
		err = w.stop()
		sum = a.coverage
	})
	return sum, err
}

func (w *simulation) failed() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failure
}

// isStopping reports whether processes must start no more operations.
func (a *workload) isStopping() bool {
	a.simulation.mu.Lock()
	defer a.simulation.mu.Unlock()
	return a.faultsEnded || a.stopped
}

// runProcesses runs one process after the other on the same machine.
func (a *workload) runProcesses(i uint64) {
	for incarnation := uint64(0); !a.isStopping(); incarnation++ {
		p := a.newProcess(a.seed*1000 + i*100 + incarnation)
		r := rand.New(rand.NewPCG(a.seed*1000+i*100+incarnation, 3))
		p.sessionless = i == 4 && a.seed%2 == 0
		if r.IntN(2) == 0 {
			a.afterWithRand(r, time.Duration(r.Int64N(int64(faultDuration))), func() {
				if !a.faultsEnded && !p.killed() {
					close(p.dead)
					a.coverage.kills++
				}
			})
		}
		a.injectProcessFaults(p, rand.New(rand.NewPCG(p.seed, 5)))
		a.runSessions(p, r, fmt.Sprintf("p%d.%d", i, incarnation))
		a.simulation.mu.Lock()
		a.coverage.unknownOutcomes += p.unknownOutcomes
		a.coverage.pauses += p.pauses
		a.simulation.mu.Unlock()
		time.Sleep(time.Duration(r.Int64N(int64(time.Second))))
	}
}

// injectProcessFaults sometimes suspends a process or disconnects it.
func (a *workload) injectProcessFaults(p *process, r *rand.Rand) {
	a.afterWithRand(r, time.Duration(r.Int64N(int64(15*time.Second))), func() {
		if a.faultsEnded || p.killed() {
			return
		}
		length := time.Duration(r.Int64N(int64(3 * leaseTTL)))
		if r.IntN(2) == 0 && !a.noTimingFaults {
			p.pause(length)
		} else {
			p.partitioned = true
			a.after(length, func() { p.partitioned = false })
		}
		a.injectProcessFaults(p, r)
	})
}

// runSessions uses one session after the other.
func (a *workload) runSessions(p *process, r *rand.Rand, caller string) {
	for sessions := 0; !a.isStopping() && !p.killed(); sessions++ {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		s, err := newSession(ctx, p, leaseTTL)
		cancel()
		if err != nil {
			time.Sleep(100 * time.Millisecond)
			continue
		}
		var background sync.WaitGroup
		watching, stop := context.WithCancel(s.ctx)
		background.Go(func() { a.observe(watching, NewElection(s, keyPrefix+"election")) })
		for turn := 0; s.Err() == nil && !a.isStopping() && turn < 30; turn++ {
			if a.useRandomRecipe(s, p, r, fmt.Sprintf("%s.%d.%d", caller, sessions, turn)) {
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
			a.count(func(t *coverage) { t.lostLeases++ })
		}
	}
}

func (a *workload) count(one func(*coverage)) {
	a.checker.mu.Lock()
	one(&a.coverage)
	a.checker.mu.Unlock()
}

// useRandomRecipe uses one recipe. It reports whether there is something that is still being held.
func (a *workload) useRandomRecipe(s *Session, p *process, r *rand.Rand, caller string) (holds bool) {
	ctx, cancel := context.WithTimeout(context.Background(), progressTimeout)
	defer cancel()
	defer func() {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			a.reportViolation("progress", "%s waits for ever", caller)
		}
	}()
	if r.IntN(4) == 0 { // the caller cancels at a random time
		defer time.AfterFunc(time.Duration(r.Int64N(int64(500*time.Millisecond))), cancel).Stop()
	}
	name := fmt.Sprintf("%slock%d", keyPrefix, r.IntN(lockNames))
	switch k := r.IntN(11); {
	case k < 4:
		l, err := NewMutex(s, name).Lock(ctx)
		return a.runCriticalSection(lockResult{caller: caller, name: name, lock: l, err: err, writes: true}, p, r)
	case k < 5:
		l, err := NewMutex(s, name).TryLock(ctx)
		return a.runCriticalSection(lockResult{caller: caller, name: name, lock: l, err: err, writes: true}, p, r)
	case k < 6:
		l, err := NewRWMutex(s, keyPrefix+"rw").Lock(ctx)
		return a.runCriticalSection(lockResult{caller: caller, name: keyPrefix + "rw", lock: l, err: err, writes: true}, p, r)
	case k < 8:
		l, err := NewRWMutex(s, keyPrefix+"rw").RLock(ctx)
		return a.runCriticalSection(lockResult{caller: caller, name: keyPrefix + "rw", lock: l, err: err}, p, r)
	case k < 9:
		a.campaign(ctx, s, p, r, caller)
	case k < 10:
		a.enqueue(ctx, s, caller)
	default:
		a.dequeue(ctx, NewQueue(s, keyPrefix+"queue"))
	}
	return false
}

// lockResult is the result of an attempt to lock.
type lockResult struct {
	caller, name string
	lock         *Lock
	err          error
	writes       bool
}

// runCriticalSection reads and writes a resource under a lock, with pauses. It reports whether the process has
// forgotten to release the lock.
func (a *workload) runCriticalSection(h lockResult, p *process, r *rand.Rand) (forgotten bool) {
	if h.err != nil {
		a.count(func(t *coverage) {
			if errors.Is(h.err, context.Canceled) {
				t.cancelled++
			}
			if errors.Is(h.err, ErrHeld) {
				t.tryLockRefusals++
			}
		})
		return false
	}
	one := &holder{name: h.caller, token: h.lock.Token(), session: h.lock.acquisition.session, writes: h.writes}
	a.recordAcquire(h.name, one)
	if h.lock.acquisition.ticket > 0 {
		a.count(func(t *coverage) { t.waited++ })
	}
	first, err := a.accessResource(p, r, access{lock: h.name, token: one.token, reads: !h.writes})
	if err == nil {
		time.Sleep(time.Duration(r.Int64N(int64(50 * time.Millisecond))))
		next := access{lock: h.name, token: one.token, reads: !h.writes, change: h.writes, value: first + 1}
		second, err := a.accessResource(p, r, next)
		if err == nil && !h.writes && second != first {
			a.reportViolation("exclusion", "%s reads %d and then %d of %s under one lock", h.caller, first, second, h.name)
		}
	}
	a.recordRelease(one)
	if r.IntN(10) == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(1+r.Int64N(int64(5*time.Second))))
	defer cancel()
	if err := h.lock.Unlock(ctx); err != nil && a.noTimingFaults && errors.Is(err, ErrLost) && one.session.Err() == nil {
		a.reportViolation("exclusion", "%s has lost %s, and its lease lives: %v", h.caller, h.name, err)
	}
	return false
}

func (a *workload) campaign(ctx context.Context, s *Session, p *process, r *rand.Rand, caller string) {
	e := NewElection(s, keyPrefix+"election")
	l, err := e.Campaign(ctx, []byte(caller+" one"))
	if err != nil {
		return
	}
	a.recordTerm(l.Token(), caller)
	one := &holder{name: caller, token: l.Token(), session: s, writes: true}
	a.recordAcquire("election", one)
	_, _ = a.accessResource(p, r, access{lock: "election", token: l.Token()})
	limited, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	if r.IntN(2) == 0 {
		_ = l.Proclaim(limited, []byte(caller+" two"))
	}
	a.recordRelease(one)
	_ = l.Resign(limited)
}

// observe follows the election until the session ends.
func (a *workload) observe(ctx context.Context, e *Election) {
	last := uint64(0)
	for leader, err := range e.Observe(ctx) {
		switch {
		case err != nil:
			return
		case leader.Token == 0:
			continue
		case leader.Token < last:
			a.reportViolation("order", "an observer sees term %d after %d", leader.Token, last)
		}
		last = leader.Token
		candidate, _, _ := strings.Cut(string(leader.Value), " ")
		a.recordTerm(leader.Token, candidate)
		a.count(func(t *coverage) { t.observed++ })
	}
}

// enqueue adds an item and records the outcome.
func (a *workload) enqueue(ctx context.Context, s *Session, caller string) {
	i := a.recordEnqueueStart(caller)
	switch err := NewQueue(s, keyPrefix+"queue").Enqueue(ctx, []byte(caller)); {
	case err == nil:
		a.recordEnqueueDone(i)
	case !errors.Is(err, clients.ErrOutcomeUnknown):
		a.checker.mu.Lock()
		delete(a.items, caller) // it must not be in the queue
		a.checker.mu.Unlock()
	}
}

func (a *workload) dequeue(ctx context.Context, q *Queue) {
	value, err := q.TryDequeue(ctx)
	switch {
	case err == nil:
		a.recordDequeue(string(value))
	case errors.Is(err, clients.ErrOutcomeUnknown):
		a.checker.mu.Lock()
		a.unknownDequeues++
		a.checker.mu.Unlock()
	}
}

// injectReplicaFaults injects faults into the replica and its network.
func (a *workload) injectReplicaFaults() {
	r := rand.New(rand.NewPCG(a.seed, 4))
	for end := a.now() + faultDuration; a.now() < end && !a.isStopping(); {
		time.Sleep(time.Duration(r.Int64N(int64(4 * time.Second))))
		a.simulation.mu.Lock()
		a.injectReplicaFault(r)
		a.simulation.mu.Unlock()
	}
	a.simulation.mu.Lock()
	defer a.simulation.mu.Unlock()
	a.faultsEnded, a.lossPercent, a.simulation.partitioned = true, 0, false
	a.clock.set(a.now(), a.replicaTime(), 1)
	if a.node == nil {
		a.start()
	}
}

// injectReplicaFault injects one fault.
func (a *workload) injectReplicaFault(r *rand.Rand) {
	length := time.Duration(r.Int64N(int64(3 * time.Second)))
	switch k := r.IntN(10); {
	case k < 3 && a.node != nil:
		a.crash()
		a.coverage.crashes++
		a.after(length, func() {
			if a.node == nil {
				a.start()
			}
		})
	case k < 5:
		a.simulation.partitioned = true
		a.after(length, func() { a.simulation.partitioned = false })
	case k < 7:
		a.lossPercent = 1 + r.IntN(20)
		a.after(length, func() { a.lossPercent = 0 })
	case a.noTimingFaults || a.node == nil:
	case k < 9:
		a.coverage.clockJumps++
		a.clock.set(a.now(), a.replicaTime()+time.Duration(r.Int64N(int64(10*time.Second))), a.clock.rate)
	default:
		a.clock.set(a.now(), a.replicaTime(), 0.2+3*r.Float64())
	}
}

// finish uses every recipe once more without faults, and checks what is left behind.
func (a *workload) finish() {
	ctx, cancel := context.WithTimeout(context.Background(), progressTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for i := range uint64(processes) {
		wg.Go(func() {
			p := a.newProcess(a.seed*1000 + 900 + i)
			defer close(p.dead)
			r := rand.New(rand.NewPCG(a.seed*1000+900+i, 3))
			s, err := newSession(ctx, p, leaseTTL)
			if err != nil {
				a.reportViolation("progress", "no session can be opened: %v", err)
				return
			}
			a.useEveryLock(ctx, s, p, r, fmt.Sprintf("last%d", i))
			if err := s.Close(ctx); err != nil {
				a.reportViolation("progress", "a session cannot be closed: %v", err)
			}
		})
	}
	wg.Wait()
	if a.failed() == nil {
		a.checkFinalState(ctx)
	}
}

func (a *workload) useEveryLock(ctx context.Context, s *Session, p *process, r *rand.Rand, caller string) {
	for i := range lockNames {
		name := fmt.Sprintf("%slock%d", keyPrefix, i)
		l, err := NewMutex(s, name).Lock(ctx)
		if err != nil {
			a.reportViolation("progress", "%s: %v", caller, err)
			return
		}
		if a.runCriticalSection(lockResult{caller: caller, name: name, lock: l, writes: true}, p, r) {
			if err := l.Unlock(ctx); err != nil {
				a.reportViolation("progress", "%s: %v", caller, err)
			}
		}
	}
	for _, lock := range []func(context.Context) (*Lock, error){
		NewRWMutex(s, keyPrefix+"rw").RLock, NewRWMutex(s, keyPrefix+"rw").Lock,
	} {
		l, err := lock(ctx)
		if err == nil {
			err = l.Unlock(ctx)
		}
		if err != nil {
			a.reportViolation("progress", "%s: %v", caller, err)
			return
		}
	}
	l, err := NewElection(s, keyPrefix+"election").Campaign(ctx, []byte(caller+" one"))
	if err == nil {
		a.recordTerm(l.Token(), caller)
		err = l.Resign(ctx)
	}
	if err != nil {
		a.reportViolation("progress", "%s: %v", caller, err)
	}
}

// checkFinalState empties the queue and searches for keys that have outlived their leases.
func (a *workload) checkFinalState(ctx context.Context) {
	p := a.newProcess(a.seed*1000 + 999)
	defer close(p.dead)
	s, err := newSession(ctx, p, leaseTTL)
	if err != nil {
		a.reportViolation("progress", "no session can be opened: %v", err)
		return
	}
	q := NewQueue(s, keyPrefix+"queue")
	for {
		value, err := q.TryDequeue(ctx)
		if errors.Is(err, ErrEmpty) {
			break
		}
		if err != nil {
			a.reportViolation("progress", "the queue cannot be emptied: %v", err)
			return
		}
		a.drained = append(a.drained, a.recordDequeue(string(value)))
	}
	if err := s.Close(ctx); err != nil {
		a.reportViolation("progress", "a session cannot be closed: %v", err)
	}
	a.check()
	time.Sleep(5 * leaseTTL) // the leases of killed processes expire
	a.simulation.mu.Lock()
	defer a.simulation.mu.Unlock()
	a.checkNoLeakedKeys()
}

// checkNoLeakedKeys searches for keys that have outlived their leases.
func (a *workload) checkNoLeakedKeys() {
	span := clients.Prefix(keyPrefix)
	result, err := a.read(&wire.Op{Kind: wire.OpRange, Key: []byte(span.From), End: []byte(span.End)})
	if err != nil {
		a.simulation.fail("integrity", "the keys cannot be read: %v", err)
		return
	}
	for _, pair := range result.Pairs {
		last := string(pair.Key[strings.LastIndexByte(string(pair.Key), '/')+1:])
		switch last {
		case "tickets", "token", "numbers", "pulse":
		default:
			a.simulation.fail("leftovers", "the key %s = %q is left, but no process is running", pair.Key, pair.Value)
		}
	}
}
