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
)

var (
	locksSeed = flag.Uint64("locks-seed", 0, "run this seed only")
	locksRuns = flag.Uint64("locks-runs", 3, "how many seeds")
)

// actors are processes that use all recipes, first with faults and then without.
type actors struct {
	*world
	*book
	seed   uint64
	wg     sync.WaitGroup
	stopMu sync.Mutex
	calm   bool // the faults have ended
}

const (
	leaseTTL    = 2 * time.Second
	troubleFor  = 40 * time.Second
	patience    = 2 * time.Minute // after the faults, everything must finish within this time
	processes   = 5
	lockNames   = 2
	worldPrefix = "sim/"
)

// TestLocks checks the recipes under random faults. A token must have only one holder, a resource with a fence must
// never see an older token after a newer one, processes with correct clocks must exclude each other, every waiter
// should get the lock eventually, and no keys should be left behind.
func TestLocks(t *testing.T) {
	var sum tally
	if testing.Short() {
		*locksRuns = min(*locksRuns, 2)
	}
	for seed := range *locksRuns {
		if *locksSeed != 0 {
			seed = *locksSeed - 1
		}
		one, err := runLocks(t, seed+1)
		if err != nil {
			t.Fatalf("seed %d: %v\nrepeat: go test ./clients/recipes -run TestLocks -args -locks-seed=%d", seed+1, err, seed+1)
		}
		sum.add(one)
		if *locksSeed != 0 {
			break
		}
	}
	t.Logf("%+v", sum)
	if *locksSeed == 0 && *locksRuns >= 10 && (sum.waited == 0 || sum.stale == 0 || sum.lost == 0 || sum.unknowns == 0 ||
		sum.cancelled == 0 || sum.observed == 0 || sum.items == 0 || sum.overlaps == 0) {
		t.Errorf("the test covers too little: %+v", sum)
	}
}

// runLocks runs one seed.
func runLocks(t *testing.T, seed uint64) (sum tally, err error) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, seed)
		a := &actors{world: w, book: newBook(w), seed: seed}
		a.honest = seed%3 == 0
		time.Sleep(500 * time.Millisecond)
		for i := range uint64(processes) {
			a.wg.Go(func() { a.live(i) })
		}
		a.wg.Go(a.trouble)
		a.wg.Wait()
		if w.failed() == nil {
			a.finish()
		}
		err = w.stop()
		sum = a.tally
	})
	return sum, err
}

func (w *world) failed() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failure
}

// over reports whether new operations should no longer be started.
func (a *actors) over() bool {
	a.world.mu.Lock()
	defer a.world.mu.Unlock()
	return a.calm || a.stopped
}

// live runs one process after the other on the same machine.
func (a *actors) live(i uint64) {
	for life := uint64(0); !a.over(); life++ {
		p := a.process(a.seed*1000 + i*100 + life)
		r := rand.New(rand.NewPCG(a.seed*1000+i*100+life, 3))
		p.unnamed = i == 4 && a.seed%2 == 0
		if r.IntN(2) == 0 {
			a.afterBy(r, time.Duration(r.Int64N(int64(troubleFor))), func() {
				if !a.calm && !p.killed() {
					close(p.dead)
					a.tally.kills++
				}
			})
		}
		a.afflict(p, rand.New(rand.NewPCG(p.seed, 5)))
		a.work(p, r, fmt.Sprintf("p%d.%d", i, life))
		a.world.mu.Lock()
		a.tally.unknowns += p.unknowns
		a.tally.pauses += p.pauses
		a.world.mu.Unlock()
		time.Sleep(time.Duration(r.Int64N(int64(time.Second))))
	}
}

// afflict sometimes suspends a process or disconnects it.
func (a *actors) afflict(p *process, r *rand.Rand) {
	a.afterBy(r, time.Duration(r.Int64N(int64(15*time.Second))), func() {
		if a.calm || p.killed() {
			return
		}
		length := time.Duration(r.Int64N(int64(3 * leaseTTL)))
		if r.IntN(2) == 0 && !a.honest {
			p.pause(length)
		} else {
			p.cut = true
			a.after(length, func() { p.cut = false })
		}
		a.afflict(p, r)
	})
}

// work uses one session after the other.
func (a *actors) work(p *process, r *rand.Rand, who string) {
	for sessions := 0; !a.over() && !p.killed(); sessions++ {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		s, err := newSession(ctx, p, leaseTTL)
		cancel()
		if err != nil {
			time.Sleep(100 * time.Millisecond)
			continue
		}
		var background sync.WaitGroup
		watching, stop := context.WithCancel(s.ctx)
		background.Go(func() { a.observe(watching, NewElection(s, worldPrefix+"election")) })
		for turn := 0; s.Err() == nil && !a.over() && turn < 30; turn++ {
			if a.turnOf(s, p, r, fmt.Sprintf("%s.%d.%d", who, sessions, turn)) {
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
			a.count(func(t *tally) { t.lost++ })
		}
	}
}

func (a *actors) count(one func(*tally)) {
	a.book.mu.Lock()
	one(&a.tally)
	a.book.mu.Unlock()
}

// turnOf uses one recipe. It reports whether there is something that is still being held.
func (a *actors) turnOf(s *Session, p *process, r *rand.Rand, who string) (holds bool) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	defer func() {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			a.violated("progress", "%s waits for ever", who)
		}
	}()
	if r.IntN(4) == 0 { // the caller cancels at a random time
		defer time.AfterFunc(time.Duration(r.Int64N(int64(500*time.Millisecond))), cancel).Stop()
	}
	name := fmt.Sprintf("%slock%d", worldPrefix, r.IntN(lockNames))
	switch k := r.IntN(11); {
	case k < 4:
		l, err := NewMutex(s, name).Lock(ctx)
		return a.critical(held{who: who, name: name, lock: l, err: err, writes: true}, p, r)
	case k < 5:
		l, err := NewMutex(s, name).TryLock(ctx)
		return a.critical(held{who: who, name: name, lock: l, err: err, writes: true}, p, r)
	case k < 6:
		l, err := NewRWMutex(s, worldPrefix+"rw").Lock(ctx)
		return a.critical(held{who: who, name: worldPrefix + "rw", lock: l, err: err, writes: true}, p, r)
	case k < 8:
		l, err := NewRWMutex(s, worldPrefix+"rw").RLock(ctx)
		return a.critical(held{who: who, name: worldPrefix + "rw", lock: l, err: err}, p, r)
	case k < 9:
		a.campaign(ctx, s, p, r, who)
	case k < 10:
		a.enqueue(ctx, s, who)
	default:
		a.take(ctx, NewQueue(s, worldPrefix+"queue"))
	}
	return false
}

// held is the result of an attempt to lock.
type held struct {
	who, name string
	lock      *Lock
	err       error
	writes    bool
}

// critical reads and writes a resource under a lock, with pauses. It reports whether the process has forgotten to
// release the lock.
func (a *actors) critical(h held, p *process, r *rand.Rand) (forgotten bool) {
	if h.err != nil {
		a.count(func(t *tally) {
			if errors.Is(h.err, context.Canceled) {
				t.cancelled++
			}
			if errors.Is(h.err, ErrHeld) {
				t.busy++
			}
		})
		return false
	}
	one := &believer{who: h.who, token: h.lock.Token(), session: h.lock.attempt.session, writes: h.writes}
	a.took(h.name, one)
	if h.lock.attempt.ticket > 0 {
		a.count(func(t *tally) { t.waited++ })
	}
	first, err := a.reach(p, r, access{lock: h.name, token: one.token, reads: !h.writes})
	if err == nil {
		time.Sleep(time.Duration(r.Int64N(int64(50 * time.Millisecond))))
		next := access{lock: h.name, token: one.token, reads: !h.writes, change: h.writes, value: first + 1}
		second, err := a.reach(p, r, next)
		if err == nil && !h.writes && second != first {
			a.violated("exclusion", "%s reads %d and then %d of %s under one lock", h.who, first, second, h.name)
		}
	}
	a.leaves(one)
	if r.IntN(10) == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(1+r.Int64N(int64(5*time.Second))))
	defer cancel()
	if err := h.lock.Unlock(ctx); err != nil && a.honest && errors.Is(err, ErrLost) && one.session.Err() == nil {
		a.violated("exclusion", "%s has lost %s, and its lease lives: %v", h.who, h.name, err)
	}
	return false
}

func (a *actors) campaign(ctx context.Context, s *Session, p *process, r *rand.Rand, who string) {
	e := NewElection(s, worldPrefix+"election")
	l, err := e.Campaign(ctx, []byte(who+" one"))
	if err != nil {
		return
	}
	a.term(l.Token(), who)
	one := &believer{who: who, token: l.Token(), session: s, writes: true}
	a.took("election", one)
	_, _ = a.reach(p, r, access{lock: "election", token: l.Token()})
	limited, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	if r.IntN(2) == 0 {
		_ = l.Proclaim(limited, []byte(who+" two"))
	}
	a.leaves(one)
	_ = l.Resign(limited)
}

// observe follows the election until the session ends.
func (a *actors) observe(ctx context.Context, e *Election) {
	last := uint64(0)
	for leader, err := range e.Observe(ctx) {
		switch {
		case err != nil:
			return
		case leader.Token == 0:
			continue
		case leader.Token < last:
			a.violated("order", "an observer sees term %d after %d", leader.Token, last)
		}
		last = leader.Token
		candidate, _, _ := strings.Cut(string(leader.Value), " ")
		a.term(leader.Token, candidate)
		a.count(func(t *tally) { t.observed++ })
	}
}

// enqueue adds an item and records the outcome.
func (a *actors) enqueue(ctx context.Context, s *Session, who string) {
	i := a.puts(who)
	switch err := NewQueue(s, worldPrefix+"queue").Enqueue(ctx, []byte(who)); {
	case err == nil:
		a.put(i)
	case !errors.Is(err, clients.ErrOutcomeUnknown):
		a.book.mu.Lock()
		delete(a.items, who) // it must not be in the queue
		a.book.mu.Unlock()
	}
}

func (a *actors) take(ctx context.Context, q *Queue) {
	value, err := q.TryDequeue(ctx)
	switch {
	case err == nil:
		a.took1(string(value))
	case errors.Is(err, clients.ErrOutcomeUnknown):
		a.book.mu.Lock()
		a.lostTakes++
		a.book.mu.Unlock()
	}
}

// trouble injects faults into the replica and its network.
func (a *actors) trouble() {
	r := rand.New(rand.NewPCG(a.seed, 4))
	for end := a.now() + troubleFor; a.now() < end && !a.over(); {
		time.Sleep(time.Duration(r.Int64N(int64(4 * time.Second))))
		a.world.mu.Lock()
		a.strike(r)
		a.world.mu.Unlock()
	}
	a.world.mu.Lock()
	defer a.world.mu.Unlock()
	a.calm, a.loss, a.world.cut = true, 0, false
	a.clock.set(a.now(), a.local(), 1)
	if a.node == nil {
		a.start()
	}
}

// strike injects one fault.
func (a *actors) strike(r *rand.Rand) {
	length := time.Duration(r.Int64N(int64(3 * time.Second)))
	switch k := r.IntN(10); {
	case k < 3 && a.node != nil:
		a.crash()
		a.tally.crashes++
		a.after(length, func() {
			if a.node == nil {
				a.start()
			}
		})
	case k < 5:
		a.world.cut = true
		a.after(length, func() { a.world.cut = false })
	case k < 7:
		a.loss = 1 + r.IntN(20)
		a.after(length, func() { a.loss = 0 })
	case a.honest || a.node == nil:
	case k < 9:
		a.tally.jumps++
		a.clock.set(a.now(), a.local()+time.Duration(r.Int64N(int64(10*time.Second))), a.clock.rate)
	default:
		a.clock.set(a.now(), a.local(), 0.2+3*r.Float64())
	}
}

// finish uses every recipe once more without faults, and checks what is left behind.
func (a *actors) finish() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var wg sync.WaitGroup
	for i := range uint64(processes) {
		wg.Go(func() {
			p := a.process(a.seed*1000 + 900 + i)
			defer close(p.dead)
			r := rand.New(rand.NewPCG(a.seed*1000+900+i, 3))
			s, err := newSession(ctx, p, leaseTTL)
			if err != nil {
				a.violated("progress", "no session can be opened: %v", err)
				return
			}
			a.lastTurn(ctx, s, p, r, fmt.Sprintf("last%d", i))
			if err := s.Close(ctx); err != nil {
				a.violated("progress", "a session cannot be closed: %v", err)
			}
		})
	}
	wg.Wait()
	if a.failed() == nil {
		a.inspect(ctx)
	}
}

func (a *actors) lastTurn(ctx context.Context, s *Session, p *process, r *rand.Rand, who string) {
	for i := range lockNames {
		name := fmt.Sprintf("%slock%d", worldPrefix, i)
		l, err := NewMutex(s, name).Lock(ctx)
		if err != nil {
			a.violated("progress", "%s: %v", who, err)
			return
		}
		if a.critical(held{who: who, name: name, lock: l, writes: true}, p, r) {
			if err := l.Unlock(ctx); err != nil {
				a.violated("progress", "%s: %v", who, err)
			}
		}
	}
	for _, lock := range []func(context.Context) (*Lock, error){
		NewRWMutex(s, worldPrefix+"rw").RLock, NewRWMutex(s, worldPrefix+"rw").Lock,
	} {
		l, err := lock(ctx)
		if err == nil {
			err = l.Unlock(ctx)
		}
		if err != nil {
			a.violated("progress", "%s: %v", who, err)
			return
		}
	}
	l, err := NewElection(s, worldPrefix+"election").Campaign(ctx, []byte(who+" one"))
	if err == nil {
		a.term(l.Token(), who)
		err = l.Resign(ctx)
	}
	if err != nil {
		a.violated("progress", "%s: %v", who, err)
	}
}

// inspect empties the queue and searches for keys that should have been removed.
func (a *actors) inspect(ctx context.Context) {
	p := a.process(a.seed*1000 + 999)
	defer close(p.dead)
	s, err := newSession(ctx, p, leaseTTL)
	if err != nil {
		a.violated("progress", "no session can be opened: %v", err)
		return
	}
	q := NewQueue(s, worldPrefix+"queue")
	for {
		value, err := q.TryDequeue(ctx)
		if errors.Is(err, ErrEmpty) {
			break
		}
		if err != nil {
			a.violated("progress", "the queue cannot be emptied: %v", err)
			return
		}
		a.drained = append(a.drained, a.took1(string(value)))
	}
	if err := s.Close(ctx); err != nil {
		a.violated("progress", "a session cannot be closed: %v", err)
	}
	a.check()
	time.Sleep(5 * leaseTTL) // the leases of killed processes expire
	a.world.mu.Lock()
	defer a.world.mu.Unlock()
	a.leftovers()
}

// leftovers searches for keys that should have been deleted with their leases.
func (a *actors) leftovers() {
	span := clients.Prefix(worldPrefix)
	result, err := a.read(&wire.Op{Kind: wire.OpRange, Key: []byte(span.From), End: []byte(span.End)})
	if err != nil {
		a.world.fail("integrity", "the keys cannot be read: %v", err)
		return
	}
	for _, pair := range result.Pairs {
		last := string(pair.Key[strings.LastIndexByte(string(pair.Key), '/')+1:])
		switch last {
		case "tickets", "token", "numbers", "pulse":
		default:
			a.world.fail("leftovers", "the key %s = %q is left, but no process is running", pair.Key, pair.Value)
		}
	}
}
