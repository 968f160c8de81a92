package epaxos_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/verification/longtest"
)

// This file adds watermarks to random runs: replicas report what has been executed, delete it from memory and disk,
// and restart from the state that was saved.

// savedState is what a restart finds besides the records: the execution order, the executed marks and the truncation
// vector, as of the last writeBack. It also collects the marks for the next writeBack.
type savedState struct {
	order           []epaxos.InstanceID
	executedMarks   []epaxos.InstanceID // instances that are saved as executed, including no-ops
	truncatedPrefix epaxos.Dependencies // records up to here are deleted; nil if none are
	unsavedMarks    []epaxos.InstanceID // marks that are only in memory
}

// restore starts a replica with the data on its disk. The state and the marks must be loaded first, so that nothing is
// executed twice (rule K8).
func (c *cluster) restore(s *host) {
	for _, id := range s.durable.executedMarks {
		s.graph.RestoreExecuted(id)
	}
	s.executionOrder, s.durable.unsavedMarks = slices.Clone(s.durable.order), nil
	for _, id := range s.executionOrder {
		for _, request := range c.commands[id].Requests {
			if request.Session.IsZero() {
				s.applied[request.Number] = true
			}
		}
	}
	if s.durable.truncatedPrefix != nil {
		if err := s.replica.RestoreTruncated(s.durable.truncatedPrefix); err != nil {
			c.failf("integrity", "restore: %v", err)
		}
	}
	for _, record := range s.disk.synced {
		if err := s.replica.Restore(record); err != nil {
			c.failf("integrity", "restore: %v", err)
		}
	}
	if err := s.replica.Restored(c.now); err != nil {
		c.failf("integrity", "restore: %v", err)
	}
	s.replica.NoteExecutedDurably(s.graph.Executed())
}

// writeBack sometimes saves the applied state together with all records that it relies on, and deletes records that
// are no longer needed.
func (c *cluster) writeBack(i int) {
	s := c.hosts[i]
	if !c.faults.truncateOften && c.rand.IntN(8) > 0 || c.rand.IntN(2) > 0 {
		return
	}
	c.failOn(s.disk.sync(len(s.disk.unsynced)))
	s.durable.executedMarks = append(s.durable.executedMarks, s.durable.unsavedMarks...)
	s.durable.order, s.durable.unsavedMarks = slices.Clone(s.executionOrder), nil
	s.replica.NoteExecutedDurably(s.graph.Executed())
	c.timeline.recordExecuted(s.graph.Executed(), i, c.members)
	if c.rand.IntN(3) == 0 {
		s.durable.truncatedPrefix = s.replica.Watermarks().Truncated
		s.disk.synced = slices.DeleteFunc(s.disk.synced, func(r epaxos.Record) bool {
			column, _ := c.members.Column(r.ID.Replica)
			return s.durable.truncatedPrefix.Covers(column, r.ID.Slot)
		})
	}
}

// executionTimeline contains two points in the sequence of events: when an instance was committed, and when it had been
// executed and saved by all replicas.
type executionTimeline struct {
	clock            int
	decidedAt        map[epaxos.InstanceID]int
	stableAt         map[epaxos.InstanceID]int
	executedPrefixes []epaxos.Dependencies
	stable           epaxos.Dependencies
}

func newExecutionTimeline() executionTimeline {
	return executionTimeline{decidedAt: map[epaxos.InstanceID]int{}, stableAt: map[epaxos.InstanceID]int{}}
}

func (p *executionTimeline) recordDecided(id epaxos.InstanceID) {
	p.clock++
	p.decidedAt[id] = p.clock
}

func (p *executionTimeline) recordExecuted(prefix epaxos.Dependencies, by int, m epaxos.Membership) {
	if p.stable == nil {
		p.stable = make(epaxos.Dependencies, m.N())
		for range m.N() {
			p.executedPrefixes = append(p.executedPrefixes, make(epaxos.Dependencies, m.N()))
		}
	}
	p.executedPrefixes[by].Raise(prefix)
	p.clock++
	for column := range p.stable {
		lowest := p.executedPrefixes[0][column]
		for _, other := range p.executedPrefixes {
			lowest = min(lowest, other[column])
		}
		for ; p.stable[column] < lowest; p.stable[column]++ {
			p.stableAt[m.ID(column, p.stable[column]+1)] = p.clock
		}
	}
}

// exemptByK4 reports whether two interfering commands are allowed to have no dependency because of rule K4: all
// replicas had executed one of them before the other was committed anywhere. We still check their order.
func (c *cluster) exemptByK4(a, b epaxos.InstanceID) bool {
	before := func(first, second epaxos.InstanceID) bool {
		done, all := c.timeline.stableAt[first]
		return all && done < c.timeline.decidedAt[second]
	}
	return before(a, b) || before(b, a)
}

// checkTruncated compares the watermarks of each replica with what has been executed and saved by all replicas.
func (c *cluster) checkTruncated() {
	for i, s := range c.hosts {
		if s.replica == nil || c.timeline.stable == nil {
			continue
		}
		w := s.replica.Watermarks()
		if !w.Stable.CoversAll(w.Truncated) || !c.timeline.stable.CoversAll(w.Stable) {
			c.failf("agreement", "r%d truncates up to %v, has stable %v, executed by all is %v",
				c.members.Voters[i], w.Truncated, w.Stable, c.timeline.stable)
		}
	}
}

// runTruncation is a run for watermarks: there are many commands on few keys, some PreAccepts and Commits do not arrive
// until the watermarks have passed them, gossip is lost, replicas crash, and the late commands must be recovered.
func (c *cluster) runTruncation() {
	n := c.members.N()
	if n > 1 && c.rand.IntN(3) == 0 {
		c.runLatePreAccept()
		return
	}
	c.faults = faultConfig{
		shortTimeouts: true, truncateOften: true, delaySalt: c.rand.Uint64(), duplicateRate: float64(c.rand.IntN(3)) * 0.1,
		lossRate: []float64{0, 0, 0.05}[c.rand.IntN(3)], crashRate: []float64{0, 0, 0, 0.05}[c.rand.IntN(4)],
		crashAfterFast: c.rand.IntN(4) == 0, typeDelays: map[string]time.Duration{},
	}
	c.faults.delayedShare[messageTypeIndex(epaxos.PreAccept{})] = []float64{0.1, 0.3, 0.5}[c.rand.IntN(3)]
	c.faults.delayedShare[messageTypeIndex(epaxos.Commit{})] = []float64{0, 0, 0.3}[c.rand.IntN(3)]
	for _, kind := range []epaxos.Message{epaxos.PreAcceptReply{}, epaxos.Recover{}, epaxos.ValidateReply{}} {
		c.faults.delayedShare[messageTypeIndex(kind)] = []float64{0, 0, 0.1}[c.rand.IntN(3)]
	}
	for i := range n { // some replicas receive gossip late
		if c.rand.IntN(3) == 0 {
			c.faults.typeDelays["epaxos.Gossip"+string(rune('1'+i))] = time.Duration(c.rand.IntN(3000)) * time.Millisecond
		}
	}
	c.boot()
	keys := 1 + c.rand.IntN(2)
	for p := range 4 + c.rand.IntN(8) {
		c.proposeAt(time.Duration(c.rand.IntN(4000))*time.Millisecond, c.rand.IntN(n), p, keys)
	}
	for range c.rand.IntN(2 * n) {
		at, suspect := c.rand.IntN(n), c.rand.IntN(n)
		c.suspectAt(time.Duration(c.rand.IntN(5000))*time.Millisecond, at, suspect, c.rand.IntN(5) > 0)
	}
	for range c.rand.IntN(3) {
		at := c.rand.IntN(n)
		c.after(time.Duration(c.rand.IntN(5000))*time.Millisecond, func() { c.crash(at) })
	}
	c.runUntil(c.now + time.Duration(2+c.rand.IntN(8))*time.Second)
}

// runLatePreAccept is a run with one late command. Its PreAccepts arrive after the watermarks have passed an
// interfering command that its leader did not vote for. A replica that was aware of this has been restarted and does
// not learn it again. The late command is committed at once, its leader crashes, and the restarted replica must recover
// it.
func (c *cluster) runLatePreAccept() {
	order := c.rand.Perm(c.members.N())
	first, second := order[0], order[1]
	leader, restarted := c.members.Voters[first], c.members.Voters[second]
	salt := c.rand.Uint64()
	restartAt := time.Duration(500+c.rand.IntN(1000)) * time.Millisecond
	c.faults = faultConfig{truncateOften: true, crashAfterFast: c.rand.IntN(4) > 0}
	c.faults.extraDelay = func(e epaxos.Envelope) time.Duration {
		m, isPreAccept := e.Message.(epaxos.PreAccept)
		_, isGossip := e.Message.(epaxos.Gossip)
		link := rand.New(rand.NewPCG(salt, uint64(e.To)))
		switch {
		case isPreAccept && m.ID.Replica == leader && m.ID.Slot == 1 && c.now < restartAt:
			return restartAt - c.now + time.Duration(200+link.IntN(800))*time.Millisecond
		case isPreAccept && e.To == leader, isGossip && e.To == restarted && c.now > restartAt:
			return 4 * time.Second
		}
		return 0
	}
	c.boot()
	c.proposeAt(0, first, 0, 1)
	for p := range 1 + c.rand.IntN(2) {
		c.proposeAt(time.Duration(10+c.rand.IntN(100))*time.Millisecond, second, 1+p, 1)
	}
	c.after(restartAt, func() { c.crash(second) })
	c.after(restartAt+10*time.Millisecond, func() { c.restart(second) })
	for range 3 {
		c.suspectAt(restartAt+time.Duration(300+c.rand.IntN(1500))*time.Millisecond, second, first, true)
	}
	c.runUntil(c.now + time.Duration(4+c.rand.IntN(4))*time.Second)
}

// TestRandomTruncation is like TestRandomSchedules, but only uses runTruncation.
func TestRandomTruncation(t *testing.T) {
	longtest.Slow(t)
	for _, s := range []quorumConfig{{2, 0, 0}, {3, 1, 1}, {3, 1, 0}, {5, 2, 2}, {5, 2, 1}} {
		t.Run(fmt.Sprintf("n=%d,f=%d,e=%d", s.n, s.f, s.e), func(t *testing.T) {
			t.Parallel()
			count := *runs
			if count == 0 {
				count = longtest.Pick(12, 100)
			}
			var total epaxos.Stats
			for i := range count {
				c := runSchedule((*cluster).runTruncation, t, *seed+uint64(i), s, false)
				if c == nil {
					runSchedule((*cluster).runTruncation, t, *seed+uint64(i), s, true)
					t.Fatalf("seed %d failed once and not again: the core is not deterministic", *seed+uint64(i))
				}
				total.Truncated += c.totalStats.Truncated
				total.Validations += c.totalStats.Validations
				total.Malformed += c.totalStats.Malformed
			}
			t.Logf("truncated %d, validations %d", total.Truncated, total.Validations)
			if total.Truncated == 0 || total.Malformed > 0 {
				t.Errorf("%d instances were truncated, %d messages were malformed", total.Truncated, total.Malformed)
			}
		})
	}
}
