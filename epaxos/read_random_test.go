package epaxos_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/verification/longtest"
)

// readChecker sends reads during a run of any kind and checks the results (rules Q1 and Q2).
type readChecker struct {
	c       *cluster
	rand    *rand.Rand // its own source, so that reads do not change the rest of the run
	open    map[epaxos.ProposalID]*readAttempt
	last    epaxos.ProposalID
	served  int
	waiting int // reads that had to wait for executions
}

// readAttempt is one read. Its result must include all commands that any replica had executed before the read began.
type readAttempt struct {
	at        int
	replica   *epaxos.Replica // a restart cancels the read
	footprint epaxos.Footprint
	before    []epaxos.InstanceID
	point     epaxos.Dependencies
}

func (c *cluster) scheduleReads() {
	r := &readChecker{c: c, rand: rand.New(rand.NewPCG(c.seed, 11)), open: map[epaxos.ProposalID]*readAttempt{}}
	c.reader = r
	for range 3 + r.rand.IntN(12) {
		c.after(time.Duration(r.rand.IntN(6000))*time.Millisecond, r.begin)
	}
}

func (r *readChecker) begin() {
	at := r.rand.IntN(len(r.c.hosts))
	s := r.c.hosts[at]
	if s.replica == nil {
		return
	}
	attempt := &readAttempt{
		at: at, replica: s.replica,
		footprint: epaxos.Footprint{{Mode: epaxos.Read, Key: string(rune('a' + r.rand.IntN(2)))}},
	}
	seen := map[epaxos.InstanceID]bool{}
	orders := r.c.orders
	for _, other := range r.c.hosts {
		orders = append(orders[:len(orders):len(orders)], other.order)
	}
	for _, order := range orders {
		for _, id := range order {
			if !seen[id] && r.c.commands[id].Footprint.Interferes(attempt.footprint) {
				seen[id] = true
				attempt.before = append(attempt.before, id)
			}
		}
	}
	r.last++
	r.open[r.last] = attempt
	s.replica.Read(r.c.now, r.last, attempt.footprint)
	r.c.turn(at)
}

// checkReadPoints checks the read points of a turn, and serves the reads that don't have to wait any more.
func (r *readChecker) checkReadPoints(i int, points []epaxos.ReadPoint) {
	for _, p := range points {
		attempt := r.open[p.Proposal]
		attempt.point = p.Deps
		for _, id := range attempt.before {
			if column, _ := r.c.members.Column(id.Replica); !p.Deps.Covers(column, id.Slot) {
				r.c.failf("linearizability", "r%d reads up to %v, and %v was executed before it began",
					r.c.members.Voters[i], p.Deps, id)
			}
		}
		if !r.c.hosts[i].graph.ConflictsExecuted(attempt.footprint, p.Deps) {
			r.waiting++
		}
	}
	s := r.c.hosts[i]
	for id := epaxos.ProposalID(1); id <= r.last; id++ {
		attempt := r.open[id]
		if attempt == nil || attempt.at != i || attempt.replica != s.replica || attempt.point == nil ||
			!s.graph.ConflictsExecuted(attempt.footprint, attempt.point) {
			continue
		}
		delete(r.open, id)
		r.served++
		for _, id := range attempt.before {
			if !s.graph.IsExecuted(id) {
				r.c.failf("linearizability", "r%d serves a read of %v without %v", r.c.members.Voters[i], attempt.footprint, id)
			}
		}
	}
}

// unservedReads returns the number of reads that have still not been served some time after the end of all faults.
func (r *readChecker) unservedReads() int {
	r.c.run(r.c.now + 10*time.Second) // the last read begins within six seconds
	left := 0
	for i, s := range r.c.hosts {
		if s.replica != nil {
			r.checkReadPoints(i, nil)
		}
	}
	for id := epaxos.ProposalID(1); id <= r.last; id++ {
		if attempt := r.open[id]; attempt != nil && attempt.replica == r.c.hosts[attempt.at].replica {
			left++
		}
	}
	return left
}

// TestRandomReads performs reads during random runs of every kind.
func TestRandomReads(t *testing.T) {
	for _, s := range []quorumConfig{{1, 0, 0}, {2, 0, 0}, {3, 1, 1}, {3, 1, 0}, {4, 1, 1}, {5, 2, 2}, {5, 2, 1},
		{7, 3, 2}} {
		t.Run(fmt.Sprintf("n=%d,f=%d,e=%d", s.n, s.f, s.e), func(t *testing.T) {
			t.Parallel()
			count := *runs
			if count == 0 {
				count = longtest.Scale(25, 100)
			}
			served, waiting := 0, 0
			kind := func(c *cluster) {
				c.scheduleReads()
				c.runRandomSchedule()
			}
			for i := range count {
				c := runSchedule(kind, t, *seed+uint64(i), s.membership(), false)
				if c == nil {
					runSchedule(kind, t, *seed+uint64(i), s.membership(), true)
					t.Fatalf("seed %d failed once and not again: the core is not deterministic", *seed+uint64(i))
				}
				if left := c.reader.unservedReads(); left > 0 {
					t.Fatal(violation("progress", "seed %d: %d reads are never served", *seed+uint64(i), left))
				}
				served, waiting = served+c.reader.served, waiting+c.reader.waiting
			}
			t.Logf("%d reads were served, %d of them had to wait", served, waiting)
			if served == 0 || s.n > 2 && waiting == 0 {
				t.Errorf("%d reads, %d of which waited: the runs show nothing", served, waiting)
			}
		})
	}
}
