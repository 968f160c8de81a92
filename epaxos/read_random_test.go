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
	cluster      *cluster
	rand         *rand.Rand // its own source, so that reads do not change the rest of the run
	open         map[epaxos.ProposalID]*readAttempt
	lastProposal epaxos.ProposalID
	servedCount  int
	delayedCount int // reads that had to wait for executions
}

// readAttempt is one read. Its result must include all commands that any replica had executed before the read began.
type readAttempt struct {
	hostIndex      int
	replica        *epaxos.Replica // a restart cancels the read
	footprint      epaxos.Footprint
	executedBefore []epaxos.InstanceID
	readPoint      epaxos.Dependencies
}

func (c *cluster) scheduleReads() {
	r := &readChecker{cluster: c, rand: rand.New(rand.NewPCG(c.seed, 11)), open: map[epaxos.ProposalID]*readAttempt{}}
	c.readChecker = r
	for range 3 + r.rand.IntN(12) {
		c.after(time.Duration(r.rand.IntN(6000))*time.Millisecond, r.startRead)
	}
}

func (r *readChecker) startRead() {
	at := r.rand.IntN(len(r.cluster.hosts))
	s := r.cluster.hosts[at]
	if s.replica == nil {
		return
	}
	attempt := &readAttempt{
		hostIndex: at, replica: s.replica,
		footprint: epaxos.Footprint{{Mode: epaxos.Read, Key: string(rune('a' + r.rand.IntN(2)))}},
	}
	seen := map[epaxos.InstanceID]bool{}
	orders := r.cluster.executionOrders
	for _, other := range r.cluster.hosts {
		orders = append(orders[:len(orders):len(orders)], other.executionOrder)
	}
	for _, order := range orders {
		for _, id := range order {
			if !seen[id] && r.cluster.commands[id].Footprint.Interferes(attempt.footprint) {
				seen[id] = true
				attempt.executedBefore = append(attempt.executedBefore, id)
			}
		}
	}
	r.lastProposal++
	r.open[r.lastProposal] = attempt
	s.replica.Read(r.cluster.now, r.lastProposal, attempt.footprint)
	r.cluster.turn(at)
}

// checkReadPoints checks the read points of a turn, and serves the reads that don't have to wait any more.
func (r *readChecker) checkReadPoints(i int, points []epaxos.ReadPoint) {
	for _, p := range points {
		attempt := r.open[p.Proposal]
		attempt.readPoint = p.Deps
		for _, id := range attempt.executedBefore {
			if column, _ := r.cluster.members.Column(id.Replica); !p.Deps.Covers(column, id.Slot) {
				r.cluster.failf("linearizability", "r%d reads up to %v, and %v was executed before it began",
					r.cluster.members.Voters[i], p.Deps, id)
			}
		}
		if !r.cluster.hosts[i].graph.ConflictsExecuted(attempt.footprint, p.Deps) {
			r.delayedCount++
		}
	}
	s := r.cluster.hosts[i]
	for id := epaxos.ProposalID(1); id <= r.lastProposal; id++ {
		attempt := r.open[id]
		if attempt == nil || attempt.hostIndex != i || attempt.replica != s.replica || attempt.readPoint == nil ||
			!s.graph.ConflictsExecuted(attempt.footprint, attempt.readPoint) {
			continue
		}
		delete(r.open, id)
		r.servedCount++
		for _, id := range attempt.executedBefore {
			if !s.graph.IsExecuted(id) {
				r.cluster.failf("linearizability", "r%d serves a read of %v without %v", r.cluster.members.Voters[i], attempt.footprint, id)
			}
		}
	}
}

// unservedReads returns the number of reads that have still not been served some time after the end of all faults.
func (r *readChecker) unservedReads() int {
	r.cluster.runUntil(r.cluster.now + 10*time.Second) // the last read begins within six seconds
	left := 0
	for i, s := range r.cluster.hosts {
		if s.replica != nil {
			r.checkReadPoints(i, nil)
		}
	}
	for id := epaxos.ProposalID(1); id <= r.lastProposal; id++ {
		if attempt := r.open[id]; attempt != nil && attempt.replica == r.cluster.hosts[attempt.hostIndex].replica {
			left++
		}
	}
	return left
}

// TestRandomReads performs reads during random runs of every kind.
func TestRandomReads(t *testing.T) {
	longtest.Slow(t)
	for _, s := range []quorumConfig{{1, 0, 0}, {2, 0, 0}, {3, 1, 1}, {3, 1, 0}, {4, 1, 1}, {5, 2, 2}, {5, 2, 1},
		{7, 3, 2}} {
		t.Run(fmt.Sprintf("n=%d,f=%d,e=%d", s.n, s.f, s.e), func(t *testing.T) {
			t.Parallel()
			count := *runs
			if count == 0 {
				count = longtest.Pick(12, 100)
			}
			served, waiting := 0, 0
			kind := func(c *cluster) {
				c.scheduleReads()
				c.runRandomSchedule()
			}
			for i := range count {
				c := runSchedule(kind, t, *seed+uint64(i), s, false)
				if c == nil {
					runSchedule(kind, t, *seed+uint64(i), s, true)
					t.Fatalf("seed %d failed once and not again: the core is not deterministic", *seed+uint64(i))
				}
				if left := c.readChecker.unservedReads(); left > 0 {
					t.Fatal(violation("progress", "seed %d: %d reads are never served", *seed+uint64(i), left))
				}
				served, waiting = served+c.readChecker.servedCount, waiting+c.readChecker.delayedCount
			}
			t.Logf("%d reads were served, %d of them had to wait", served, waiting)
			if served == 0 || s.n > 2 && waiting == 0 {
				t.Errorf("%d reads, %d of which waited: the runs show nothing", served, waiting)
			}
		})
	}
}
