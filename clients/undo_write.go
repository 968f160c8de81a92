package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/epaxos/epaxos/internal/wire"
)

// The third stage of an undo: it sends the writes of one pass.
//
// Several transactions are in flight, unless they share a key. If one fails, its parts are postponed to the next pass,
// and so is each older part that shares a key with a postponed one. That includes the keys that a part need not write,
// because the plan for the older ones assumes that all of it is gone.

// undoWriter sends the transactions of one pass, and remembers which have failed.
type undoWriter struct {
	*Undo
	progress func(keys int) // may be nil

	nextTxn  undoTxn
	inFlight []*undoTxn // oldest first

	postponedPartByKey []uint32 // for each key's number: the newest postponed part with that key, or 0
	failedKeys         []string // of the transactions that have failed
	hasProgressed      bool     // whether a part was written, or has turned out to be a conflict
	err                error
}

// undoTxn is a transaction that takes back some parts.
type undoTxn struct {
	decisions               []*undoDecision
	changeCount, bytes      int
	hasKeysChangedMeanwhile bool              // whether its parts have busy keys, which must not keep others back
	keys                    map[uint32]string // the names, by number

	done   chan struct{} // is closed when the following are set
	result TxnResult
	err    error
}

// writeAll writes what one pass decides. It ends early if many transactions fail, as happens when the cluster has
// raised the last version of all missing keys (see undoKeys.missingVersionFloor).
func (w *undoWriter) writeAll(ctx context.Context) error {
	w.postponedPartByKey = make([]uint32, len(w.history.keys.byNumber))
	for d, err := range w.decisions() {
		w.err = cmp.Or(w.err, err)
		if w.err != nil || len(w.failedKeys) >= undoFailedKeysMax {
			break
		}
		if len(d.writes) > 0 && !w.postponeIfDependent(d) {
			w.add(ctx, d)
		}
	}
	w.send(ctx)
	for len(w.inFlight) > 0 {
		w.awaitOldest()
	}
	return w.err
}

// postponeIfDependent postpones a part if it builds on a write that has not happened.
func (w *undoWriter) postponeIfDependent(d *undoDecision) bool {
	precedesPostponed := func(c undoChange) bool { return w.postponedPartByKey[c.KeyNumber] > uint32(d.part.Number) }
	isDependent := slices.ContainsFunc(d.part.Changes, precedesPostponed)
	if isDependent {
		w.postpone(d)
	}
	return isDependent
}

func (w *undoWriter) postpone(d *undoDecision) {
	for i := range d.part.Changes {
		newest := &w.postponedPartByKey[d.part.Changes[i].KeyNumber]
		*newest = max(*newest, uint32(d.part.Number))
	}
}

// add adds a part to the next transaction, which it may have to send first.
func (w *undoWriter) add(ctx context.Context, d *undoDecision) {
	bytes, isBusy := 0, false
	for i := range d.part.Changes {
		c := &d.part.Changes[i]
		bytes += c.undoWriteBytes()
		isBusy = isBusy || w.history.keys.byNumber[c.KeyNumber].changedDuringUndo
	}
	t := &w.nextTxn
	if t.changeCount+len(d.part.Changes) > undoTxnKeysMax || t.bytes+bytes > undoTxnBytesMax ||
		t.hasKeysChangedMeanwhile != isBusy {
		w.send(ctx)
	}
	t.decisions, t.hasKeysChangedMeanwhile = append(t.decisions, d), isBusy
	t.changeCount += len(d.part.Changes)
	t.bytes += bytes
}

// send sends the next transaction, as soon as those that share a key with it have ended.
func (w *undoWriter) send(ctx context.Context) {
	t := new(w.nextTxn)
	w.nextTxn = undoTxn{}
	for len(w.inFlight) >= undoInFlightMax || slices.ContainsFunc(w.inFlight, t.sharesKeyWith) {
		w.awaitOldest()
	}
	t.decisions = slices.DeleteFunc(t.decisions, w.postponeIfDependent)
	if len(t.decisions) == 0 || w.err != nil {
		return
	}
	txn := w.build(ctx, t)
	t.done = make(chan struct{})
	w.inFlight = append(w.inFlight, t)
	go func() {
		defer close(t.done)
		t.result, t.err = txn.Commit()
	}()
}

func (t *undoTxn) sharesKeyWith(sent *undoTxn) bool {
	isSent := func(c undoChange) bool { return sent.keys[c.KeyNumber] != "" }
	hasSentKey := func(d *undoDecision) bool { return slices.ContainsFunc(d.part.Changes, isSent) }
	return slices.ContainsFunc(t.decisions, hasSentKey)
}

// build returns the request for a transaction, and lists its keys.
func (w *undoWriter) build(ctx context.Context, t *undoTxn) *Txn {
	txn := w.client.Txn(ctx)
	t.keys = make(map[uint32]string, t.changeCount)
	for _, d := range t.decisions {
		for i := range d.part.Changes {
			if c := &d.part.Changes[i]; t.keys[c.KeyNumber] == "" {
				t.keys[c.KeyNumber] = c.Key
				txn.If(w.history.keys.unchangedCondition(c))
			}
		}
		for i, write := range d.writes {
			txn.thenMarked(write.op, wire.UndoMark{BeginsPart: i == 0, Undoes: write.change.ID})
		}
	}
	return txn
}

// awaitOldest waits for the oldest transaction in flight.
func (w *undoWriter) awaitOldest() {
	t := w.inFlight[0]
	w.inFlight = slices.Delete(w.inFlight, 0, 1)
	<-t.done
	isOversized := t.changeCount > undoTxnKeysMax || t.bytes > undoTxnBytesMax // it then has a single part
	switch {
	case t.err == nil && t.result.Succeeded:
		w.noteWritten(t)
		return
	case t.err == nil:
	case isOversized && errors.Is(t.err, ErrInvalid):
		part := t.decisions[0].part
		w.refusalByPart[part.Number] = fmt.Sprintf("its request cannot be taken back in one transaction: %v", t.err)
		w.hasProgressed = true
	case w.err == nil || OutcomeOf(t.err) != NotApplied: // the caller must learn that keys may have changed
		w.err = t.err
	}
	for _, d := range t.decisions {
		w.postpone(d)
	}
	w.failedKeys = slices.AppendSeq(w.failedKeys, maps.Values(t.keys))
}

// noteWritten records the new versions of the keys of a transaction, which the next ones on these keys must expect.
func (w *undoWriter) noteWritten(t *undoTxn) {
	results := t.result.Results
	for _, d := range t.decisions {
		w.isPartUndone[d.part.Number] = true
		for _, write := range d.writes {
			k := &w.history.keys.byNumber[write.change.KeyNumber]
			k.version = max(results[0].Version, k.version+1) // an add returns none
			k.exists = write.op.op.Kind != wire.OpDelete
			results = results[1:]
		}
	}
	w.hasProgressed = true
	if w.progress != nil {
		w.progress(len(t.result.Results))
	}
}
