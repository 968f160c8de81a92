package epaxos

import (
	"slices"
	"time"
)

// Reads without an instance (docs/protocol.md, Q). To serve a read, we ask n-f replicas for interfering instances,
// wait until these have been executed, and then read the local state. This doesn't require a disk write or a ballot,
// and does not conflict with other commands.

// readsMax limits the number of accesses in one query.
const readsMax = 512

// ReadPoint specifies when a read can be served. This is the case as soon as all instances in Deps that interfere
// with Footprint have been executed (rule Q2).
type ReadPoint struct {
	Proposal  ProposalID
	Footprint Footprint
	Deps      Dependencies
}

// query contains the reads of one turn.
type query struct {
	number uint64
	reads  []ReadPoint // Deps are still unset
	asked  Footprint   // the union of their footprints
	votes  columns
	union  Dependencies
	sent   time.Duration
}

// reads contains the open queries, the oldest one first.
type reads struct {
	number uint64 // of the last query; starts at random, so that it differs after a restart (rule Q1)
	batch  query  // the reads of this turn
	open   []*query
}

// Read determines when this replica can serve a linearizable read with this footprint. The result will be returned in
// Ready.Reads. It includes every command that was acknowledged to a client before this call.
func (r *Replica) Read(now time.Duration, id ProposalID, footprint Footprint) {
	r.advance(now)
	q := &r.reads.batch
	if len(q.asked) > 0 && len(q.asked)+len(footprint) > readsMax {
		r.askReads()
	}
	q.reads = append(q.reads, ReadPoint{Proposal: id, Footprint: footprint})
	q.asked = append(q.asked, footprint...)
}

// CancelReads forgets reads that still wait for replies. Without a quorum, they would accumulate and be sent again and
// again. Ready.Reads may still contain those of the current turn.
func (r *Replica) CancelReads(ids map[ProposalID]struct{}) {
	r.reads.open = slices.DeleteFunc(r.reads.open, func(q *query) bool {
		q.reads = slices.DeleteFunc(q.reads, func(p ReadPoint) bool {
			_, cancelled := ids[p.Proposal]
			return cancelled
		})
		q.asked = nil // messages share the old one
		for i := range q.reads {
			q.asked = append(q.asked, q.reads[i].Footprint...)
		}
		return len(q.reads) == 0
	})
}

// askReads sends a query for the reads of this turn.
func (r *Replica) askReads() {
	if len(r.reads.batch.reads) == 0 {
		return
	}
	q := r.reads.batch
	r.reads.batch = query{}
	if r.reads.number == 0 {
		r.reads.number = r.rand.Uint64() >> 1
	}
	r.reads.number++
	q.number, q.sent, q.votes = r.reads.number, r.now, columns(0).with(r.column)
	q.union = r.interfering(q.asked)
	r.reads.open = append(r.reads.open, &q)
	r.broadcast(0, ReadQuery{Epoch: r.members.Epoch, Number: q.number, Footprint: q.asked})
	r.concludeReads()
}

// interfering returns the interfering instances that this replica has seen, and all that have been deleted (rule Q1).
func (r *Replica) interfering(footprint Footprint) Dependencies {
	deps := r.truncated.Clone()
	r.index.Raise(footprint, deps)
	return deps
}

func (r *Replica) onReadQuery(from int, m ReadQuery) bool {
	if m.Epoch != r.members.Epoch || len(m.Footprint) == 0 {
		return false
	}
	r.send(from, ReadReply{Epoch: m.Epoch, Number: m.Number, Deps: r.interfering(m.Footprint)})
	return true
}

func (r *Replica) onReadReply(from int, m ReadReply) bool {
	if m.Epoch != r.members.Epoch || !r.validVector(m.Deps) || slices.Max(m.Deps) > numberMax {
		return false
	}
	r.learnSlots(m.Deps) // so that we fetch or recover instances that the read waits for
	for _, q := range r.reads.open {
		if q.number == m.Number && !q.votes.has(from) {
			q.votes = q.votes.with(from)
			q.union.Raise(m.Deps)
			r.concludeReads()
			break
		}
	}
	return true
}

// concludeReads returns the reads for which n-f replicas have responded.
func (r *Replica) concludeReads() {
	open := r.reads.open[:0]
	for _, q := range r.reads.open {
		if q.votes.count() < r.members.SlowQuorum() {
			open = append(open, q)
			continue
		}
		for _, point := range q.reads {
			point.Deps = q.union
			r.ready.Reads = append(r.ready.Reads, point)
		}
	}
	clear(r.reads.open[len(open):])
	r.reads.open = open
}

// repeatReads sends queries again to the voters that have not responded.
func (r *Replica) repeatReads() {
	for _, q := range r.reads.open {
		if r.now-q.sent >= r.timing.Resend {
			q.sent = r.now
			r.broadcast(q.votes, ReadQuery{Epoch: r.members.Epoch, Number: q.number, Footprint: q.asked})
		}
	}
}
