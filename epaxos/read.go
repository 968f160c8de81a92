package epaxos

import (
	"slices"
	"time"
)

// Reads without an instance (docs/protocol.md, Q). To serve a read, we ask n-f replicas for interfering instances,
// wait until these have been executed, and then read the local state. This doesn't require a disk write or a ballot,
// and does not conflict with other commands.

// readAccessesMax limits the number of accesses in one query.
const readAccessesMax = 512

// ReadPoint specifies when a read can be served. This is the case as soon as all instances in Deps that interfere
// with Footprint have been executed (rule Q2).
type ReadPoint struct {
	Proposal  ProposalID
	Footprint Footprint
	Deps      Dependencies
}

// readBatch contains the reads of one turn.
type readBatch struct {
	queryNumber uint64
	reads       []ReadPoint // the reads of the batch, whose Deps are still unset
	footprint   Footprint   // the union of their footprints
	votes       columnSet
	depsUnion   Dependencies
	sentAt      time.Duration
}

// readTracker contains the open queries, the oldest one first.
type readTracker struct {
	lastQueryNumber uint64    // number of the last query; starts at random, to differ after a restart (rule Q1)
	batch           readBatch // the reads of this turn
	open            []*readBatch
}

// Read determines when this replica can serve a linearizable read with this footprint. The result is returned in
// Ready.Reads. It includes every command that was acknowledged to a client before this call.
func (r *Replica) Read(now time.Duration, id ProposalID, footprint Footprint) {
	r.advanceClock(now)
	q := &r.reads.batch
	if len(q.footprint) > 0 && len(q.footprint)+len(footprint) > readAccessesMax {
		r.sendReadQuery()
	}
	q.reads = append(q.reads, ReadPoint{Proposal: id, Footprint: footprint})
	q.footprint = append(q.footprint, footprint...)
}

// CancelReads drops reads that still wait for replies. Without a quorum, they would accumulate and be sent again and
// again. Ready.Reads may still contain cancelled reads that have got their replies in the current turn.
func (r *Replica) CancelReads(ids map[ProposalID]struct{}) {
	r.reads.open = slices.DeleteFunc(r.reads.open, func(q *readBatch) bool {
		q.reads = slices.DeleteFunc(q.reads, func(p ReadPoint) bool {
			_, cancelled := ids[p.Proposal]
			return cancelled
		})
		q.footprint = nil // build a new footprint, because messages that were sent share the old slice
		for i := range q.reads {
			q.footprint = append(q.footprint, q.reads[i].Footprint...)
		}
		return len(q.reads) == 0
	})
}

// sendReadQuery sends a query for the reads of this turn.
func (r *Replica) sendReadQuery() {
	if len(r.reads.batch.reads) == 0 {
		return
	}
	q := r.reads.batch
	r.reads.batch = readBatch{}
	if r.reads.lastQueryNumber == 0 {
		r.reads.lastQueryNumber = r.rand.Uint64() >> 1
	}
	r.reads.lastQueryNumber++
	q.queryNumber, q.sentAt, q.votes = r.reads.lastQueryNumber, r.now, columnSet(0).with(r.column)
	q.depsUnion = r.readDependencies(q.footprint)
	r.reads.open = append(r.reads.open, &q)
	r.broadcast(0, ReadQuery{Epoch: r.members.Epoch, Number: q.queryNumber, Footprint: q.footprint})
	r.concludeReads()
}

// readDependencies returns the interfering instances that this replica has seen, and all that have been deleted (rule
// Q1).
func (r *Replica) readDependencies(footprint Footprint) Dependencies {
	deps := r.truncated.Clone()
	r.index.Raise(footprint, deps)
	return deps
}

func (r *Replica) onReadQuery(from int, m ReadQuery) bool {
	if m.Epoch != r.members.Epoch || len(m.Footprint) == 0 {
		return false
	}
	r.send(from, ReadReply{Epoch: m.Epoch, Number: m.Number, Deps: r.readDependencies(m.Footprint)})
	return true
}

func (r *Replica) onReadReply(from int, m ReadReply) bool {
	if m.Epoch != r.members.Epoch || !r.validVector(m.Deps) || slices.Max(m.Deps) > peerNumberMax {
		return false
	}
	r.learnSlots(m.Deps) // so that we fetch or recover instances that the read waits for
	for _, q := range r.reads.open {
		if q.queryNumber == m.Number && !q.votes.has(from) {
			q.votes = q.votes.with(from)
			q.depsUnion.Raise(m.Deps)
			r.concludeReads()
			break
		}
	}
	return true
}

// concludeReads moves the reads for which n-f replicas have responded to Ready.Reads.
func (r *Replica) concludeReads() {
	open := r.reads.open[:0]
	for _, q := range r.reads.open {
		if q.votes.count() < r.members.SlowQuorum() {
			open = append(open, q)
			continue
		}
		for _, point := range q.reads {
			point.Deps = q.depsUnion
			r.ready.Reads = append(r.ready.Reads, point)
		}
	}
	clear(r.reads.open[len(open):])
	r.reads.open = open
}

// resendReadQueries sends queries again to the voters that have not responded.
func (r *Replica) resendReadQueries() {
	for _, q := range r.reads.open {
		if r.now-q.sentAt >= r.timing.Resend {
			q.sentAt = r.now
			r.broadcast(q.votes, ReadQuery{Epoch: r.members.Epoch, Number: q.queryNumber, Footprint: q.footprint})
		}
	}
}
