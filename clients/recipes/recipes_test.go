package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
)

// scenario is a simulation without random faults, and some processes with one session each.
type scenario struct {
	*simulation
	t         *testing.T
	ctx       context.Context
	processes []*process
	sessions  []*Session
}

// runScenario runs a test. At the end, it closes all sessions and checks that no keys are left, except for those that
// are never deleted.
func runScenario(t *testing.T, processes int, test func(s *scenario)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
		defer cancel()
		s := &scenario{simulation: newSimulation(t, 1), t: t, ctx: ctx}
		defer s.stopAll() // even if the test fails
		for i := range processes {
			p := s.simulation.newProcess(uint64(i))
			session, err := newSession(ctx, p, leaseTTL)
			require.NoError(t, err)
			s.processes, s.sessions = append(s.processes, p), append(s.sessions, session)
		}
		test(s)
		for i, session := range s.sessions {
			if !s.processes[i].killed() {
				if err := session.Close(ctx); err != nil {
					t.Error(err)
				}
				close(s.processes[i].dead)
			}
			<-session.Done()
		}
		time.Sleep(3 * leaseTTL)
		if left := s.leasedKeys(); len(left) > 0 {
			t.Errorf("violation of leftovers: %q", left)
		}
		if err := s.stop(); err != nil {
			t.Error(err)
		}
		synctest.Wait()
	})
}

// stopAll stops all processes.
func (s *scenario) stopAll() {
	for _, p := range s.processes {
		if !p.killed() {
			close(p.dead)
		}
	}
	_ = s.stop()
}

// leasedKeys returns the keys that must be deleted with their leases.
func (s *scenario) leasedKeys() (left []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	result, err := s.read(&wire.Op{Kind: wire.OpRange})
	require.NoError(s.t, err)
	for _, pair := range result.Pairs {
		_, last, _ := strings.Cut(string(pair.Key), "/")
		if !slices.Contains([]string{"numbers", "pulse", "opened", ""}, last) {
			left = append(left, string(pair.Key))
		}
	}
	return left
}

// startAsync runs a function in the background until it blocks, and returns a channel for its result.
func startAsync[V any](s *scenario, do func() (V, error)) <-chan asyncResult[V] {
	end := make(chan asyncResult[V], 1)
	go func() {
		v, err := do()
		end <- asyncResult[V]{v, err}
	}()
	s.awaitIdle()
	return end
}

type asyncResult[V any] struct {
	value V
	err   error
}

// setPartitioned disconnects a process from the network or reconnects it.
func (s *scenario) setPartitioned(i int, off bool) {
	s.mu.Lock()
	s.processes[i].partitioned = off
	s.mu.Unlock()
}

// awaitIdle lets 500 ms of virtual time pass, which is enough for the requests in flight to finish.
func (s *scenario) awaitIdle() { time.Sleep(500 * time.Millisecond) }

func isDone[V any](end <-chan asyncResult[V]) bool { return len(end) > 0 }

func (s *scenario) mutex(i int) *Mutex { return NewMutex(s.sessions[i], "m") }

func (s *scenario) lock(i int) *Lock {
	s.t.Helper()
	l, err := s.mutex(i).Lock(s.ctx)
	require.NoError(s.t, err)
	return l
}

func (s *scenario) unlock(l *Lock) {
	s.t.Helper()
	require.NoError(s.t, l.Unlock(s.ctx))
}

// TestFirstComeFirstServed checks that the lock is given to the process that has been waiting the longest, even if
// another one tries to acquire it at the moment when it is released.
func TestFirstComeFirstServed(t *testing.T) {
	runScenario(t, 4, func(s *scenario) {
		held := s.lock(0)
		var waiting []<-chan asyncResult[*Lock]
		for i := range 9 {
			waiting = append(waiting, startAsync(s, func() (*Lock, error) { return s.mutex(i % 4).Lock(s.ctx) }))
		}
		if _, err := s.mutex(1).TryLock(s.ctx); !errors.Is(err, ErrHeld) {
			t.Errorf("try to lock what is held: %v", err)
		}
		last := held.Token()
		for i := range waiting {
			s.unlock(held)
			s.awaitIdle()
			for j, end := range waiting {
				if isDone(end) != (j == i) {
					t.Fatalf("violation of order: number %d is in: %v, when %d should be", j, isDone(end), i)
				}
			}
			end := <-waiting[i]
			if end.err != nil {
				t.Fatalf("violation of progress: %v", end.err)
			}
			if end.value.Token() <= last {
				t.Fatalf("violation of fencing: token %d after %d", end.value.Token(), last)
			}
			held, last = end.value, end.value.Token()
		}
		s.unlock(held)
	})
}

// TestCancelledWaiter checks that a waiter leaves the queue if its context ends, regardless of when this happens.
func TestCancelledWaiter(t *testing.T) {
	for _, after := range []time.Duration{0, 1, 2, 4, 8, 16, 32, 200} {
		runScenario(t, 3, func(s *scenario) {
			held := s.lock(0)
			ctx, cancel := context.WithTimeout(s.ctx, after*time.Millisecond)
			defer cancel()
			if _, err := s.mutex(1).Lock(ctx); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("after %v: %v", after, err)
			}
			next := startAsync(s, func() (*Lock, error) { return s.mutex(2).Lock(s.ctx) })
			s.unlock(held)
			end := <-next
			if end.err != nil {
				t.Fatal(end.err)
			}
			s.unlock(end.value)
		})
	}
}

// TestCrashedWaitersLeaveTheQueue checks that the queue places of crashed processes are deleted with their leases, even
// in the middle of the queue.
func TestCrashedWaitersLeaveTheQueue(t *testing.T) {
	runScenario(t, 4, func(s *scenario) {
		held := s.lock(0)
		var waiting []<-chan asyncResult[*Lock]
		for i := range 3 {
			waiting = append(waiting, startAsync(s, func() (*Lock, error) { return s.mutex(i + 1).Lock(s.ctx) }))
		}
		close(s.processes[1].dead)
		close(s.processes[2].dead)
		s.unlock(held)
		end := <-waiting[2]
		if end.err != nil {
			t.Fatalf("violation of progress: crashed processes block the lock: %v", end.err)
		}
		s.unlock(end.value)
		for _, dead := range waiting[:2] {
			if end := <-dead; end.err == nil {
				t.Error("a crashed process has the lock")
			}
		}
	})
}

// TestUnlockAfterEarlyExpiry uses a replica whose clock jumps, so that the lease ends before its holder notices this.
func TestUnlockAfterEarlyExpiry(t *testing.T) {
	runScenario(t, 2, func(s *scenario) {
		long, err := newSession(s.ctx, s.processes[1], time.Hour)
		require.NoError(t, err)
		held := s.lock(0)
		next := startAsync(s, func() (*Lock, error) { return NewMutex(long, "m").Lock(s.ctx) })
		s.mu.Lock()
		s.clock.set(s.now(), s.replicaTime()+clientSessionTTL-time.Second, 1)
		s.mu.Unlock()
		end := <-next
		if end.err != nil || s.sessions[0].Err() != nil {
			t.Fatalf("the intended interleaving did not occur: %v, %v", end.err, s.sessions[0].Err())
		}
		if err := held.Unlock(s.ctx); !errors.Is(err, ErrLost) {
			t.Errorf("violation of exclusion: unlock what was lost: %v", err)
		}
		if err := end.value.Unlock(s.ctx); err != nil {
			t.Errorf("violation of exclusion: it was unlocked by another: %v", err)
		}
		if err := long.Close(s.ctx); err != nil {
			t.Error(err)
		}
	})
}

// TestUnlockAfterExpiry checks that ErrLost is returned if a process was suspended until its lease had expired, and
// that the lock of the next holder is not released.
func TestUnlockAfterExpiry(t *testing.T) {
	runScenario(t, 2, func(s *scenario) {
		held := s.lock(0)
		next := startAsync(s, func() (*Lock, error) { return s.mutex(1).Lock(s.ctx) })
		s.mu.Lock()
		s.processes[0].pause(5 * leaseTTL)
		s.mu.Unlock()
		end := <-next
		if end.err != nil || end.value.Token() <= held.Token() {
			t.Fatalf("%v, token %d after %d", end.err, end.value.Token(), held.Token())
		}
		select {
		case <-held.Lost():
			t.Error("a suspended process has noticed its loss")
		default:
		}
		if err := held.Unlock(s.ctx); !errors.Is(err, ErrLost) {
			t.Errorf("violation of exclusion: unlock what was lost: %v", err)
		}
		s.awaitIdle()
		s.unlock(end.value)
		s.sessions[0].markLost(nil) // already closed
	})
}

// TestLeaseLostWhileWaiting checks that the wait ends if the lease is lost.
func TestLeaseLostWhileWaiting(t *testing.T) {
	runScenario(t, 2, func(s *scenario) {
		held := s.lock(0)
		waiting := startAsync(s, func() (*Lock, error) { return s.mutex(1).Lock(s.ctx) })
		s.setPartitioned(1, true)
		if end := <-waiting; !errors.Is(end.err, ErrLost) || errors.Is(end.err, ErrClosed) {
			t.Errorf("violation of progress: the lease is lost, and the wait ends with %v", end.err)
		}
		s.setPartitioned(1, false)
		s.unlock(held)
	})
}

// TestUnknownOutcomes checks that each recipe works if the request or the response of any step is lost, once or for
// every copy.
func TestUnknownOutcomes(t *testing.T) {
	skipSome := longtest.Pick(true, testing.Short())
	for _, fault := range []messageFault{requestLost, responseLost} {
		for step := range 12 {
			for _, copies := range []int{1, 20} {
				if skipSome && step%3 > 0 {
					continue
				}
				t.Run(fmt.Sprintf("%d/%d/%d", fault, step, copies), func(t *testing.T) {
					runScenario(t, 2, func(s *scenario) { s.runWithLostStep(fault, step, copies) })
				})
			}
		}
	}
}

func (s *scenario) runWithLostStep(fault messageFault, step, copies int) {
	held := s.lock(0)
	seen, lost := map[string]int{}, 0
	s.processes[1].chooseFault = func(op *wire.Op) messageFault {
		name := fmt.Sprint(op)
		if _, known := seen[name]; !known {
			seen[name] = len(seen)
		}
		if seen[name] == step && lost < copies {
			lost++
			return fault
		}
		return noFault
	}
	waiting := startAsync(s, func() (*Lock, error) { return s.mutex(1).Lock(s.ctx) })
	time.Sleep(15 * time.Second)
	s.unlock(held)
	end := <-waiting
	if end.err != nil {
		s.t.Fatalf("violation of progress: %v", end.err)
	}
	if end.value.Token() <= held.Token() {
		s.t.Errorf("violation of fencing: token %d after %d", end.value.Token(), held.Token())
	}
	s.unlock(end.value)
	q := NewQueue(s.sessions[1], "q")
	for _, item := range []string{"a", "b"} {
		require.NoError(s.t, q.Enqueue(s.ctx, []byte(item)))
	}
	for _, item := range []string{"a", "b"} {
		if got, err := q.Dequeue(s.ctx); err != nil || string(got) != item {
			s.t.Errorf("violation of once: %q, %v, want %q", got, err, item)
		}
	}
	if again, err := q.TryDequeue(s.ctx); !errors.Is(err, ErrEmpty) {
		s.t.Errorf("violation of once: an empty queue: %q, %v", again, err)
	}
}

// TestLateCopiesAcquireNoLock checks that late copies of a step do not acquire a lock if the caller has already given
// up.
func TestLateCopiesAcquireNoLock(t *testing.T) {
	for _, sessionless := range []bool{false, true} {
		for step := range 3 {
			for _, deadlineAfter := range []time.Duration{10 * time.Second, time.Second}[:longtest.Pick(1, 2)] {
				t.Run(fmt.Sprintf("%v/%d/%v", sessionless, step, deadlineAfter), func(t *testing.T) {
					runScenario(t, 3, func(s *scenario) { s.runWithDelayedStep(step, sessionless, deadlineAfter) })
				})
			}
		}
	}
}

func (s *scenario) runWithDelayedStep(step int, sessionless bool, deadlineAfter time.Duration) {
	s.processes[1].sessionless = sessionless
	seen := map[string]int{}
	s.processes[1].chooseFault = func(op *wire.Op) messageFault {
		name := fmt.Sprint(op)
		if _, known := seen[name]; !known && !isReadOnly(wire.AppendOp(nil, op)) {
			seen[name] = len(seen) + 1
		}
		if seen[name] == step+1 {
			return requestDelayed
		}
		return noFault
	}
	var held *Lock
	if step > 0 {
		held = s.lock(0)
	}
	ctx, cancel := context.WithTimeout(s.ctx, deadlineAfter)
	defer cancel()
	waiting := startAsync(s, func() (*Lock, error) { return s.mutex(1).Lock(ctx) })
	if held != nil {
		held.stopWatching()
		const hasThirdStep = 2 // only if the lock is not handed over
		require.NoError(s.t, held.acquisition.release(s.ctx, step != hasThirdStep))
	}
	if end := <-waiting; end.err == nil {
		s.unlock(end.value)
	}
	time.Sleep(3 * requestDelay)
	l, err := s.mutex(2).TryLock(s.ctx)
	if err != nil {
		s.t.Fatalf("violation of exclusion: the lock is held without a caller: %v", err)
	}
	s.unlock(l)
}

// TestReadersGetDistinctTokens checks that a reader which learns too late that it has the lock gets its own token, even
// if there is already a writer waiting.
func TestReadersGetDistinctTokens(t *testing.T) {
	runScenario(t, 3, func(s *scenario) {
		lost := 0
		s.processes[0].chooseFault = func(*wire.Op) messageFault {
			lost++
			if lost*int(resendInterval) > int(callTimeout+resendInterval) {
				return noFault
			}
			return responseLost // all copies of the first request
		}
		late := startAsync(s, func() (*Lock, error) { return NewRWMutex(s.sessions[0], "rw").RLock(s.ctx) })
		other, err := NewRWMutex(s.sessions[1], "rw").RLock(s.ctx)
		require.NoError(t, err)
		writer := startAsync(s, func() (*Lock, error) { return NewRWMutex(s.sessions[2], "rw").Lock(s.ctx) })
		end := <-late
		if end.err != nil {
			t.Fatal(end.err)
		}
		if end.value.Token() <= other.Token() {
			t.Errorf("violation of exclusion: a reader gets token %d after %d", end.value.Token(), other.Token())
		}
		s.unlock(end.value)
		s.unlock(other)
		s.unlock((<-writer).value)
	})
}

// TestUnknownOutcomeWithoutSessionEndsTheLease checks that a client without a session gives up its lease if an outcome
// is unknown, because a request that is still in flight may acquire the lock at any time.
func TestUnknownOutcomeWithoutSessionEndsTheLease(t *testing.T) {
	runScenario(t, 1, func(s *scenario) {
		s.processes[0].sessionless = true
		s.setPartitioned(0, true)
		end := startAsync(s, func() (*Lock, error) { return s.mutex(0).Lock(s.ctx) })
		time.Sleep(callTimeout)
		s.setPartitioned(0, false)
		if one := <-end; !errors.Is(one.err, ErrLost) {
			t.Errorf("%v", one.err)
		}
	})
}

// TestWriterIsNotStarved checks that readers which arrive after a writer wait for it, and that earlier ones share the
// lock.
func TestWriterIsNotStarved(t *testing.T) {
	runScenario(t, 4, func(s *scenario) {
		rw := func(i int) *RWMutex { return NewRWMutex(s.sessions[i], "rw") }
		one, err := rw(0).RLock(s.ctx)
		require.NoError(t, err)
		two, err := rw(1).RLock(s.ctx)
		if err != nil || two.Token() <= one.Token() {
			t.Fatal(err)
		}
		writer := startAsync(s, func() (*Lock, error) { return rw(2).Lock(s.ctx) })
		var readers []<-chan asyncResult[*Lock]
		for i := range 3 {
			readers = append(readers, startAsync(s, func() (*Lock, error) { return rw(i).RLock(s.ctx) }))
		}
		last := startAsync(s, func() (*Lock, error) { return rw(3).Lock(s.ctx) })
		s.unlock(one)
		s.awaitIdle()
		if isDone(writer) || isDone(readers[0]) {
			t.Fatal("violation of order: a reader is still in")
		}
		s.unlock(two)
		s.awaitIdle()
		if !isDone(writer) || isDone(readers[0]) {
			t.Fatal("violation of order: it is the writer's turn")
		}
		s.unlock((<-writer).value)
		s.awaitIdle()
		for _, r := range readers {
			if !isDone(r) || isDone(last) {
				t.Fatal("violation of order: it is the readers' turn")
			}
			s.unlock((<-r).value)
		}
		s.unlock((<-last).value)
	})
}

// TestObservers checks that an observer sees each leader that stays long enough and each time without a leader, and
// that tokens never decrease.
func TestObservers(t *testing.T) {
	runScenario(t, 3, func(s *scenario) {
		var seen []string
		observing, stop := context.WithCancel(s.ctx)
		done := make(chan struct{})
		go func() {
			defer close(done)
			for leader, err := range NewElection(s.sessions[2], "e").Observe(observing) {
				if err != nil {
					return
				}
				seen = append(seen, fmt.Sprintf("%d %s", leader.Token, leader.Value))
			}
		}()
		s.awaitIdle()
		lead := func(i int, value string) *Leadership {
			l, err := NewElection(s.sessions[i], "e").Campaign(s.ctx, []byte(value))
			require.NoError(t, err)
			s.awaitIdle()
			return l
		}
		ann := lead(0, "ann")
		if err := ann.Proclaim(s.ctx, []byte("ann, moved")); err != nil {
			t.Error(err)
		}
		s.awaitIdle()
		next := startAsync(s, func() (*Leadership, error) { return NewElection(s.sessions[1], "e").Campaign(s.ctx, []byte("bob")) })
		if err := ann.Resign(s.ctx); err != nil {
			t.Error(err)
		}
		bob := <-next
		s.awaitIdle()
		if err := ann.Proclaim(s.ctx, []byte("ann, late")); !errors.Is(err, ErrLost) {
			t.Errorf("proclaim after the term: %v", err)
		}
		close(s.processes[1].dead) // the term ends with the lease
		time.Sleep(3 * leaseTTL)
		caller, err := NewElection(s.sessions[2], "e").Leader(s.ctx)
		if err != nil || caller.Token != 0 {
			t.Errorf("%+v leads, %v", caller, err)
		}
		stop()
		<-done
		want := []string{"0 ", "1 ann", "1 ann, moved", fmt.Sprintf("%d bob", bob.value.Token()), "0 "}
		if !slices.Equal(slices.DeleteFunc(slices.Clone(seen), func(s string) bool { return s == "0 " }), want[1:4]) ||
			seen[0] != "0 " || seen[len(seen)-1] != "0 " {
			t.Errorf("seen %q, want %q", seen, want)
		}
	})
}

// TestBarrier checks that waiters continue even if the barrier is held again, and that ErrAbandoned is returned to
// them if the holder has crashed.
func TestBarrier(t *testing.T) {
	runScenario(t, 3, func(s *scenario) {
		barrier := func(i int) *Barrier { return NewBarrier(s.sessions[i], "b") }
		wait := func() (struct{}, error) { return struct{}{}, barrier(2).Wait(s.ctx) }
		if _, err := wait(); err != nil {
			t.Errorf("wait at an open barrier: %v", err)
		}
		one, err := barrier(0).Hold(s.ctx)
		require.NoError(t, err)
		if _, err := barrier(1).Hold(s.ctx); !errors.Is(err, ErrHeld) {
			t.Errorf("hold what is held: %v", err)
		}
		first := startAsync(s, wait)
		s.setPartitioned(2, true) // so that it only learns of the opening when the barrier is held again
		if err := one.Open(s.ctx); err != nil {
			t.Error(err)
		}
		two, err := barrier(1).Hold(s.ctx)
		require.NoError(t, err)
		s.setPartitioned(2, false)
		if end := <-first; end.err != nil {
			t.Errorf("the first time: %v", end.err)
		}
		if err := one.Open(s.ctx); !errors.Is(err, ErrLost) {
			t.Errorf("open again what another holds: %v", err)
		}
		second := startAsync(s, wait)
		if isDone(second) {
			t.Error("the barrier is still closed")
		}
		close(s.processes[1].dead)
		if end := <-second; !errors.Is(end.err, ErrAbandoned) {
			t.Errorf("after the holder has died: %v", end.err)
		}
		<-two.Lost()
	})
}

// TestEnqueueWakesWaitingConsumers checks that waiting takers receive the new items in order, and each item only once.
func TestEnqueueWakesWaitingConsumers(t *testing.T) {
	runScenario(t, 3, func(s *scenario) {
		q := func(i int) *Queue { return NewQueue(s.sessions[i], "q") }
		take := func(i int) func() ([]byte, error) { return func() ([]byte, error) { return q(i).Dequeue(s.ctx) } }
		one, two := startAsync(s, take(0)), startAsync(s, take(1))
		for _, item := range []string{"a", "b", "c"} {
			require.NoError(t, q(2).Enqueue(s.ctx, []byte(item)))
		}
		got := []string{string((<-one).value), string((<-two).value)}
		slices.Sort(got)
		if rest, err := q(0).TryDequeue(s.ctx); err != nil || string(rest) != "c" || !slices.Equal(got, []string{"a", "b"}) {
			t.Errorf("violation of once: %q, then %q, %v", got, rest, err)
		}
		ctx, cancel := context.WithTimeout(s.ctx, time.Second)
		defer cancel()
		if _, err := q(0).Dequeue(ctx); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, clients.ErrOutcomeUnknown) {
			t.Errorf("wait for nothing: %v", err)
		}
	})
}

// TestEnqueueRetryAfterDequeueAddsNothing checks that an item is added only once, even if another process takes it
// before the first process repeats its request.
func TestEnqueueRetryAfterDequeueAddsNothing(t *testing.T) {
	runScenario(t, 2, func(s *scenario) {
		puts, lost := NewQueue(s.sessions[0], "q"), 0
		s.processes[0].chooseFault = func(op *wire.Op) messageFault {
			if !strings.HasPrefix(string(op.Then[0].Key), "q/items/") || lost*int(resendInterval) > int(callTimeout) {
				return noFault
			}
			lost++
			return responseLost
		}
		end := startAsync(s, func() (struct{}, error) { return struct{}{}, puts.Enqueue(s.ctx, []byte("a")) })
		takes := NewQueue(s.sessions[1], "q")
		if got, err := takes.Dequeue(s.ctx); err != nil || string(got) != "a" {
			t.Fatalf("%q, %v", got, err)
		}
		if isDone(end) {
			t.Fatal("the intended interleaving did not occur")
		}
		if one := <-end; one.err != nil {
			t.Errorf("violation of once: it was put and taken: %v", one.err)
		}
		if again, err := takes.TryDequeue(s.ctx); !errors.Is(err, ErrEmpty) {
			t.Errorf("violation of once: %q once more, %v", again, err)
		}
	})
}

// TestNamesUsedOnceLeaveNoKeys checks that no keys are left behind if a name is only used once.
func TestNamesUsedOnceLeaveNoKeys(t *testing.T) {
	runScenario(t, 2, func(s *scenario) {
		q := NewQueue(s.sessions[0], "q")
		for range 64 {
			held := s.lock(0)
			next := startAsync(s, func() (*Lock, error) { return s.mutex(1).Lock(s.ctx) })
			s.unlock(held)
			s.unlock((<-next).value)
			require.NoError(t, q.Enqueue(s.ctx, nil))
			_, err := q.TryDequeue(s.ctx)
			require.NoError(t, err)
		}
		s.awaitIdle()
		saved := 0
		s.mu.Lock()
		defer s.mu.Unlock()
		_, err := s.node.State().Scan(state.Scan{Space: epaxos.SpaceState}, func(string, []byte) bool { saved++; return true })
		if err != nil || saved > 32 {
			t.Errorf("%d keys are saved: %v", saved, err)
		}
	})
}

// TestInvalidNamesAreRejected checks that invalid names are rejected before anything is sent.
func TestInvalidNamesAreRejected(t *testing.T) {
	runScenario(t, 1, func(s *scenario) {
		for _, name := range []string{"", strings.Repeat("n", nameBytesMax+1)} {
			if _, err := NewMutex(s.sessions[0], name).Lock(s.ctx); err == nil {
				t.Errorf("a name of %d bytes", len(name))
			}
			if err := NewQueue(s.sessions[0], name).Enqueue(s.ctx, nil); err == nil {
				t.Errorf("a name of %d bytes", len(name))
			}
		}
		if s.sessions[0].Err() != nil {
			t.Error("that costs the session")
		}
	})
}
