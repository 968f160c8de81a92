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
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

// simulation is one replica without peers, and processes that use the recipes. The simulator and the tests of clients
// check that a cluster behaves in the same way. A simulation must run in a synctest bubble, so that the replica and the
// recipes share a virtual clock. Events never happen at the same time, so that a seed (almost) always leads to the same
// run.
type simulation struct {
	t         testing.TB
	startedAt time.Time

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
	turnScheduled bool // whether a turn is scheduled
	partitioned   bool // whether the replica is disconnected from all processes
	clock         clock
	calls         map[epaxos.ProposalID]func(replica.Answer)
	watches       []*keyWatch
}

// clock is the clock of the replica. It can run at a different rate and jump forward, as if the machine had been
// suspended.
type clock struct {
	reading, setAt time.Duration
	rate           float64
}

func (c *clock) now(now time.Duration) time.Duration {
	return c.reading + time.Duration(float64(now-c.setAt)*c.rate)
}

func (c *clock) set(now, read time.Duration, rate float64) {
	c.reading, c.setAt, c.rate = read, now, rate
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
		t: t, startedAt: time.Now(), rand: rand.New(rand.NewPCG(seed, 1)),
		events: make(chan func(), 1<<16), store: memstore.New(memstore.Options{}), clock: clock{rate: 1},
	}
	go w.runEvents()
	w.config = replica.Config{
		ID: 1, Incarnation: 1, Machine: state.NewMachine(kv.Machine{}), WriteBackDelay: 100 * time.Millisecond,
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
	w.startReplica()
	return w
}

func (s *simulation) now() time.Duration { return time.Since(s.startedAt) }

// after calls a function later, at a time that no other event uses.
func (s *simulation) after(d time.Duration, do func()) { s.afterWithRand(s.rand, d, do) }

// afterWithRand is like after but uses different random numbers. Only events may use simulation.rand.
func (s *simulation) afterWithRand(r *rand.Rand, d time.Duration, do func()) {
	jitter := time.Duration(r.IntN(int(time.Millisecond)))
	time.AfterFunc(d+jitter, func() { s.events <- do })
}

// runEvents executes events on a single goroutine, so that only its stack has to grow.
func (s *simulation) runEvents() {
	for do := range s.events {
		if do == nil {
			return
		}
		s.mu.Lock()
		if !s.stopped {
			do()
		}
		s.mu.Unlock()
	}
}

// fail stops the run, and records a violation of the named property unless there is an earlier one.
func (s *simulation) fail(name, format string, args ...any) {
	if s.failure == nil {
		s.failure = fmt.Errorf("at %v: violation of %s: %s", s.now(), name, fmt.Sprintf(format, args...))
	}
	s.stopped = true
}

// stop ends runEvents and returns the first violation, or nil.
func (s *simulation) stop() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	s.events <- nil
	return s.failure
}

// startReplica starts or restarts the replica.
func (s *simulation) startReplica() {
	s.incarnation++
	s.config.Store = s.store
	s.calls, s.watches, s.turnScheduled = map[epaxos.ProposalID]func(replica.Answer){}, nil, false
	s.clock.set(s.now(), 0, s.clock.rate) // the clock of a process starts at zero
	n, err := replica.New(s.config)
	if err != nil {
		s.fail("integrity", "the replica does not start: %v", err)
		return
	}
	s.node = n
	s.tick(s.incarnation)
}

// crashReplica crashes the replica. All data that has not been synced is lost.
func (s *simulation) crashReplica() {
	s.store = s.store.Crash(false)
	s.node = nil
}

func (s *simulation) replicaTime() time.Duration { return s.clock.now(s.now()) }

func (s *simulation) tick(incarnation int) {
	s.after(tickInterval, func() {
		if s.node == nil || s.incarnation != incarnation {
			return
		}
		s.node.Tick(s.replicaTime())
		s.scheduleTurn()
		s.tick(incarnation)
	})
}

func (s *simulation) dropsMessage(r *rand.Rand) bool { return r.IntN(100) < s.lossPercent }

// messageDelay returns the delay of one message, which is usually short.
func (s *simulation) messageDelay(r *rand.Rand) time.Duration {
	d := time.Duration(r.Int64N(int64(latencyMax)))
	if s.lossPercent > 0 && r.IntN(20) == 0 {
		d += time.Duration(r.Int64N(int64(time.Second)))
	}
	return d
}

// scheduleTurn schedules a turn of the replica: save, execute and respond.
func (s *simulation) scheduleTurn() {
	if s.turnScheduled || s.node == nil {
		return
	}
	s.turnScheduled = true
	incarnation := s.incarnation
	s.after(0, func() {
		if s.node == nil || s.incarnation != incarnation {
			return
		}
		s.turnScheduled = false
		if _, err := s.node.Save(s.replicaTime()); err != nil {
			s.fail("integrity", "the replica cannot save: %v", err)
			return
		}
		s.execute()
		if s.node.Busy() {
			s.scheduleTurn()
		}
	})
}

func (s *simulation) execute() {
	answers, err := s.node.Execute(s.replicaTime())
	if err != nil {
		s.fail("integrity", "the replica cannot execute: %v", err)
		return
	}
	for _, a := range answers {
		if done := s.calls[a.Proposal]; done != nil {
			delete(s.calls, a.Proposal)
			done(a)
		}
	}
	s.watches = slices.DeleteFunc(s.watches, func(one *keyWatch) bool {
		changed := s.versionOfKey(one.key) != one.version
		if changed {
			one.done()
		}
		return changed
	})
}

func (s *simulation) versionOfKey(key string) uint64 {
	result, err := s.read(&wire.Op{Kind: wire.OpGet, Key: []byte(key)})
	if err != nil {
		s.fail("integrity", "%q cannot be read: %v", key, err)
	}
	return result.Version
}

func (s *simulation) read(op *wire.Op) (wire.Result, error) {
	payload := wire.AppendOp(nil, op)
	footprint, err := kv.Machine{}.Footprint(payload)
	if err != nil {
		return wire.Result{}, err
	}
	body, err := s.node.State().Run(state.NewMachine(kv.Machine{}), footprint, payload)
	if err != nil {
		return wire.Result{}, err
	}
	return wire.DecodeResult(body)
}

// openSessionNumber is used as the request number for opening a session. The replica chooses the session ID when it
// receives a copy of the request.
const openSessionNumber = math.MaxUint64

// propose passes a request to the replica. done is called with the result, or never.
func (s *simulation) propose(request epaxos.Request, done func(replica.Answer)) error {
	if s.node == nil {
		return errors.New("the replica is down")
	}
	if request.Number == openSessionNumber {
		var random [12]byte
		binary.BigEndian.PutUint64(random[:], uint64(s.lastProposal+1))
		request.Session, request.Number = epaxos.NewSessionID(0, random), 0
	}
	footprint, err := footprintOf(&request)
	if err != nil {
		return err
	}
	s.lastProposal++
	s.calls[s.lastProposal] = func(a replica.Answer) {
		if a.Snapshot != nil { // a read of a range returns the state to read
			result, err := state.Query(a.Snapshot, a.Unsaved, state.NewMachine(kv.Machine{}), footprint, wire.Format, request.Payload)
			a.Snapshot.Close()
			if err != nil {
				s.fail("integrity", "the state cannot be read: %v", err)
			}
			a.Result = result
		}
		done(a)
	}
	if err := s.node.Propose(s.replicaTime(), newRequest(s.lastProposal, request, footprint)); err != nil {
		delete(s.calls, s.lastProposal)
		return err
	}
	s.scheduleTurn()
	return nil
}

func footprintOf(request *epaxos.Request) (epaxos.Footprint, error) {
	if request.Number == 0 && !request.Session.IsZero() {
		return nil, nil // the replica computes the footprint of a session operation
	}
	footprint, err := kv.Machine{}.Footprint(request.Payload)
	if err == nil && !request.Session.IsZero() {
		footprint = state.SessionFootprint(request, footprint)
	}
	return footprint, err
}

// newRequest returns a request with a given footprint. The key-value machine describes the rest, if it can.
func newRequest(id epaxos.ProposalID, request epaxos.Request, f epaxos.Footprint) replica.Request {
	d, _ := kv.Machine{}.Describe(request.Payload)
	d.Footprint = f
	return replica.Request{Proposal: id, Request: request, Description: d}
}
