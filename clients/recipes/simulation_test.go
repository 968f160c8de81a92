package recipes

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/storage/memstore"
)

// simulation is one replica without peers, and processes that use the recipes. The simulator and the tests of clients
// check that a cluster behaves in the same way. A simulation must run in a synctest bubble, so that the replica and the
// recipes share a virtual clock. Events never happen at the same time, so that a seed (almost) always leads to the same
// run.
type simulation struct {
	t     testing.TB
	began time.Time

	mu           sync.Mutex // protects the following fields and the node
	rand         *rand.Rand
	stopped      bool
	failure      error
	lossPercent  int // percentage of lost requests and responses
	lastProposal epaxos.ProposalID
	events       chan func()

	config        replica.Config
	store         *memstore.Store
	node          *replica.Node // nil while it is stopped
	incarnation   int
	turnScheduled bool // a turn is scheduled
	partitioned   bool // disconnected from all processes
	clock         clock
	calls         map[epaxos.ProposalID]func(replica.Answer)
	watches       []*keyWatch
}

// clock is the clock of the replica. It can run at a different rate and jump forward, as if the machine had been
// suspended.
type clock struct {
	reading, since time.Duration
	rate           float64
}

func (c *clock) now(now time.Duration) time.Duration {
	return c.reading + time.Duration(float64(now-c.since)*c.rate)
}

func (c *clock) set(now, read time.Duration, rate float64) {
	c.reading, c.since, c.rate = read, now, rate
}

// keyWatch is a process that is waiting until a key changes.
type keyWatch struct {
	key     string
	version uint64
	done    func()
}

const (
	tickInterval = 40 * time.Millisecond
	latencyMax   = 5 * time.Millisecond
)

func newSimulation(t testing.TB, seed uint64) *simulation {
	w := &simulation{
		t: t, began: time.Now(), rand: rand.New(rand.NewPCG(seed, 1)),
		events: make(chan func(), 1<<16), store: memstore.New(memstore.Options{}), clock: clock{rate: 1},
	}
	go w.run()
	w.config = replica.Config{
		ID: 1, Incarnation: 1, Machine: kv.Machine{}, WriteBack: 100 * time.Millisecond,
		Members: wire.Members{
			Epoch: 1, Format: wire.Format, NextReplica: 2, Voters: []wire.Member{{Replica: 1, Incarnation: 1}},
		},
		NewCore: func(m epaxos.Membership) (*epaxos.Replica, error) {
			return epaxos.New(epaxos.Config{
				ID: 1, Membership: m, Index: deps.New(m.N()), Limits: epaxos.DefaultLimits(), Timing: epaxos.DefaultTiming(),
				Rand: rand.New(rand.NewPCG(seed, 100)),
			})
		},
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.start()
	return w
}

func (w *simulation) now() time.Duration { return time.Since(w.began) }

// after calls a function later, at a time that no other event uses.
func (w *simulation) after(d time.Duration, do func()) { w.afterWithRand(w.rand, d, do) }

// afterWithRand is like after but uses different random numbers. Only events must use w.rand.
func (w *simulation) afterWithRand(r *rand.Rand, d time.Duration, do func()) {
	jitter := time.Duration(r.IntN(int(time.Millisecond)))
	time.AfterFunc(d+jitter, func() { w.events <- do })
}

// run executes events on a single goroutine, so that only its stack has to grow.
func (w *simulation) run() {
	for do := range w.events {
		if do == nil {
			return
		}
		w.mu.Lock()
		if !w.stopped {
			do()
		}
		w.mu.Unlock()
	}
}

// fail ends the run.
func (w *simulation) fail(name, format string, args ...any) {
	if w.failure == nil {
		w.failure = fmt.Errorf("at %v: violation of %s: %s", w.now(), name, fmt.Sprintf(format, args...))
	}
	w.stopped = true
}

// stop ends the simulation.
func (w *simulation) stop() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
	w.events <- nil
	return w.failure
}

// start starts or restarts the replica.
func (w *simulation) start() {
	w.incarnation++
	w.config.Store = w.store
	w.calls, w.watches, w.turnScheduled = map[epaxos.ProposalID]func(replica.Answer){}, nil, false
	w.clock.set(w.now(), 0, w.clock.rate) // the clock of a process starts at zero
	n, err := replica.New(w.config)
	if err != nil {
		w.fail("integrity", "the replica does not start: %v", err)
		return
	}
	w.node = n
	w.tick(w.incarnation)
}

// crash crashes the replica. All data that has not been synced is lost.
func (w *simulation) crash() {
	w.store = w.store.Crash(false)
	w.node = nil
}

func (w *simulation) replicaTime() time.Duration { return w.clock.now(w.now()) }

func (w *simulation) tick(incarnation int) {
	w.after(tickInterval, func() {
		if w.node == nil || w.incarnation != incarnation {
			return
		}
		w.node.Tick(w.replicaTime())
		w.scheduleTurn()
		w.tick(incarnation)
	})
}

func (w *simulation) dropsMessage(r *rand.Rand) bool { return r.IntN(100) < w.lossPercent }

// delay returns the delay of one message, which is usually short.
func (w *simulation) delay(r *rand.Rand) time.Duration {
	d := time.Duration(r.Int64N(int64(latencyMax)))
	if w.lossPercent > 0 && r.IntN(20) == 0 {
		d += time.Duration(r.Int64N(int64(time.Second)))
	}
	return d
}

// scheduleTurn schedules a turn of the replica: save, execute and respond.
func (w *simulation) scheduleTurn() {
	if w.turnScheduled || w.node == nil {
		return
	}
	w.turnScheduled = true
	incarnation := w.incarnation
	w.after(0, func() {
		if w.node == nil || w.incarnation != incarnation {
			return
		}
		w.turnScheduled = false
		if _, err := w.node.Save(w.replicaTime()); err != nil {
			w.fail("integrity", "the replica cannot save: %v", err)
			return
		}
		w.execute()
		if w.node.Busy() {
			w.scheduleTurn()
		}
	})
}

func (w *simulation) execute() {
	answers, err := w.node.Execute(w.replicaTime())
	if err != nil {
		w.fail("integrity", "the replica cannot execute: %v", err)
		return
	}
	for _, a := range answers {
		if done := w.calls[a.Proposal]; done != nil {
			delete(w.calls, a.Proposal)
			done(a)
		}
	}
	w.watches = slices.DeleteFunc(w.watches, func(one *keyWatch) bool {
		changed := w.version(one.key) != one.version
		if changed {
			one.done()
		}
		return changed
	})
}

func (w *simulation) version(key string) uint64 {
	result, err := w.read(&wire.Op{Kind: wire.OpGet, Key: []byte(key)})
	if err != nil {
		w.fail("integrity", "%q cannot be read: %v", key, err)
	}
	return result.Version
}

func (w *simulation) read(op *wire.Op) (wire.Result, error) {
	payload := wire.AppendOp(nil, op)
	footprint, err := kv.Machine{}.Footprint(payload)
	if err != nil {
		return wire.Result{}, err
	}
	body, err := w.node.State().Run(kv.Machine{}, footprint, payload)
	if err != nil {
		return wire.Result{}, err
	}
	return wire.DecodeResult(body)
}

// openSessionNumber is used as the request number for opening a session. The replica chooses the session ID when it
// receives a copy of the request.
const openSessionNumber = math.MaxUint64

// propose passes a request to the replica. done is called with the result, or never.
func (w *simulation) propose(request epaxos.Request, done func(replica.Answer)) error {
	if w.node == nil {
		return errors.New("the replica is down")
	}
	if request.Number == openSessionNumber {
		var random [12]byte
		binary.BigEndian.PutUint64(random[:], uint64(w.lastProposal+1))
		request.Session, request.Number = epaxos.NewSessionID(0, random), 0
	}
	footprint, err := footprintOf(&request)
	if err != nil {
		return err
	}
	w.lastProposal++
	w.calls[w.lastProposal] = func(a replica.Answer) {
		if a.Snapshot != nil { // a read of a range returns the state to read
			result, err := state.Query(a.Snapshot, a.Unsaved, kv.Machine{}, footprint, request.Payload)
			a.Snapshot.Close()
			if err != nil {
				w.fail("integrity", "the state cannot be read: %v", err)
			}
			a.Result = result
		}
		done(a)
	}
	if err := w.node.Propose(w.replicaTime(), w.lastProposal, request, footprint); err != nil {
		delete(w.calls, w.lastProposal)
		return err
	}
	w.scheduleTurn()
	return nil
}

func footprintOf(request *epaxos.Request) (epaxos.Footprint, error) {
	if request.Number == 0 && !request.Session.IsZero() {
		return nil, nil // the replica determines it
	}
	footprint, err := kv.Machine{}.Footprint(request.Payload)
	if err == nil && !request.Session.IsZero() {
		footprint = state.SessionFootprint(request, footprint)
	}
	return footprint, err
}
