package ttl

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Many keys can expire at once, so one command deletes a whole batch of them. Only a few batches are in flight at a
// time. The keys that a request waits for have batches of their own, so that it does not wait for a backlog of others.

const (
	batchBytesMax = 32 << 10 // size of the keys in one command
	batchesMax    = 8        // batches in flight for each purpose
	// takeoverDelay is the delay per rank before a voter proposes to expire a key.
	takeoverDelay = time.Second
)

// expiryBatch contains the timers for one command, until this command is executed.
type expiryBatch struct {
	purpose  batchPurpose
	timers   []*timer
	keyBytes int
	proposal epaxos.ProposalID // 0 until it is proposed
}

// acceptsMoreTimers reports whether the batch is neither proposed nor full.
func (b *expiryBatch) acceptsMoreTimers() bool {
	return b.proposal == 0 && len(b.timers) != wire.TimersPerExpireMax && b.keyBytes < batchBytesMax
}

// batchPurpose separates the batches that must not wait for each other.
type batchPurpose uint8

const (
	forBacklog batchPurpose = iota // no request has asked for them
	forKey                         // a request waits for a single key
	forRange                       // a request waits for a range, which can contain the whole backlog
)

// ProposeFunc proposes a control request. It returns false if the replica refuses it.
type ProposeFunc func(*wire.Control) (epaxos.ProposalID, bool)

// batchBacklog adds the most overdue timers to batches. The first voter does so at once. The others only do if nobody
// expires their most overdue key (rule E4).
func (ts *Timers) batchBacklog(now time.Duration, rank int) {
	dueBy := now - time.Duration(rank)*takeoverDelay
	for ts.peerDeletedOverdueAt <= dueBy && ts.root.earliestEnd(unbatchedTimers) <= dueBy {
		if !ts.addToBatch(forBacklog, ts.root.findEarliest(unbatchedTimers)) {
			return
		}
	}
}

// addToBatch adds a timer to a batch that is not proposed yet. It returns false if that would exceed batchesMax.
func (ts *Timers) addToBatch(purpose batchPurpose, t *timer) bool {
	var last *expiryBatch
	count := 0
	for _, b := range ts.batches {
		if b.purpose == purpose {
			last, count = b, count+1
		}
	}
	if last == nil || !last.acceptsMoreTimers() {
		if count >= batchesMax {
			return false
		}
		last = &expiryBatch{purpose: purpose}
		ts.batches = append(ts.batches, last)
	}
	t.batched = true
	ts.root = ts.root.put(t)
	last.timers, last.keyBytes = append(last.timers, t), last.keyBytes+len(t.Key)
	return true
}

// ProposeBatches proposes the new batches. It ends those that the replica refuses.
func (ts *Timers) ProposeBatches(propose ProposeFunc) {
	for _, b := range ts.batches {
		if b.proposal != 0 {
			continue
		}
		control := &wire.Control{Kind: wire.ControlExpire}
		for _, t := range b.timers {
			control.Timers = append(control.Timers, wire.Timer{Key: t.Key, Stamp: t.Stamp, TTLMillis: t.TTLMillis})
		}
		if id, ok := propose(control); ok {
			b.proposal = id
		}
	}
	ts.endBatches(func(b *expiryBatch) bool { return b.proposal == 0 })
}

// endBatches removes the batches that match. Their timers can be batched again, unless they have changed or stopped.
func (ts *Timers) endBatches(matches func(*expiryBatch) bool) {
	ts.batches = slices.DeleteFunc(ts.batches, func(b *expiryBatch) bool {
		if !matches(b) {
			return false
		}
		for _, t := range b.timers {
			if ts.root.find(t.Key) == t {
				t.batched = false
				ts.root = ts.root.put(t)
			}
		}
		return true
	})
}

// NoteExecuted ends an executed proposal of this replica.
func (ts *Timers) NoteExecuted(id epaxos.ProposalID) {
	ts.endBatches(func(b *expiryBatch) bool { return b.proposal == id })
	ts.progress++
}

// AbortProposals ends all batches. The caller must call it at the end of an epoch, because the proposals may never be
// executed.
func (ts *Timers) AbortProposals() { ts.endBatches(func(*expiryBatch) bool { return true }) }

// NotePeerExpiry records that another replica has expired some timers. If the most overdue one is among them, this
// replica postpones its own proposals.
func (ts *Timers) NotePeerExpiry(now time.Duration, timers []wire.Timer) {
	if ts.root.earliestEnd(unbatchedTimers) == never {
		return
	}
	key := ts.root.findEarliest(unbatchedTimers).Key
	if slices.ContainsFunc(timers, func(t wire.Timer) bool { return t.Key == key }) {
		ts.peerDeletedOverdueAt = now
	}
}
