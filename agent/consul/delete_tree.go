package consul

import (
	"fmt"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/clients"
)

// A lock delay continues if its key is deleted. So the deletion of a tree must leave out the delay markers of sessions
// that have ended. It does delete those of current holders, whose locks end without a delay.

// runningDelayMarkers returns those of the pairs that are delay markers of keys without a holder.
func (r *request) runningDelayMarkers(pairs []clients.Pair) (running []clients.Pair, err error) {
	markers := slices.DeleteFunc(slices.Clone(pairs), func(p clients.Pair) bool {
		return !strings.HasSuffix(p.Key, delayMarker) || p.Key == delayMarker
	})
	for part := range slices.Chunk(markers, txnOpsMax) {
		txn := r.user.Client.Txn(r.ctx)
		for _, marker := range part {
			key := strings.TrimSuffix(marker.Key, delayMarker)
			txn.Then(clients.OpGet(key), clients.OpGet(key+lockMarker))
		}
		read, err := txn.Commit()
		if err != nil {
			return nil, err
		}
		for i, marker := range part {
			if key, lock := read.Results[2*i], read.Results[2*i+1]; !key.Lease.IsZero() || lock.Found {
				continue
			}
			if err := r.reserveMemory(bufferCopies * pairBytes(marker)); err != nil {
				return nil, err
			}
			running = append(running, clients.Pair{Key: strings.Clone(marker.Key), Version: marker.Version})
		}
	}
	return running, nil
}

// deleteExceptMarkers returns the operations that delete a span except for some of its markers, which must be sorted.
// The conditions are false if a marker belongs to a new holder by now.
func deleteExceptMarkers(
	span clients.Span, markers []clients.Pair, deleteOp func(clients.Span) clients.Op,
) (guards []clients.Compare, deletes []clients.Op) {
	for _, marker := range markers {
		guards = append(guards, clients.CompareVersion(marker.Key, clients.LessOrEqual, marker.Version))
		if span.From < marker.Key {
			deletes = append(deletes, deleteOp(clients.Span{From: span.From, End: marker.Key}))
		}
		span.From = marker.Key + "\x00"
	}
	return guards, append(deletes, deleteOp(span))
}

// deleteTree deletes all keys with a prefix. A large tree takes several commands.
func (r *request) deleteTree(prefix string) error {
	for _, span := range treeSpans(prefix) {
		if err := r.deleteSpan(&span); err != nil && span.From != prefix {
			return fmt.Errorf("keys from %q on may be left, please repeat the request: %w", span.From, err)
		} else if err != nil {
			return err
		}
	}
	return r.reply(true)
}

// deleteSpan deletes the keys of a span, and moves its beginning past them.
func (r *request) deleteSpan(span *clients.Span) error {
	reserved := r.memory.Bytes()
	markers, err := r.scanRunningDelayMarkers(*span)
	for err == nil {
		markers = slices.DeleteFunc(markers, func(p clients.Pair) bool { return p.Key < span.From })
		part := *span
		inPart := markers
		next := ""
		if len(markers) >= rangesPerTxnMax {
			inPart, next = markers[:rangesPerTxnMax-1], markers[rangesPerTxnMax-1].Key
			part.End = next
		}
		guards, deletes := deleteExceptMarkers(part, inPart, clients.OpDeletePage)
		var result clients.TxnResult
		if result, err = r.user.Client.Txn(r.ctx).If(guards...).Then(deletes...).Commit(); err != nil {
			break
		}
		if !result.Succeeded {
			r.memory.Set(reserved)
			markers, err = r.scanRunningDelayMarkers(*span)
			continue
		}
		if i := slices.IndexFunc(result.Results, func(r clients.Result) bool { return r.Page.More() }); i >= 0 {
			// If the command ended at a marker, continue at the marker's key, although that key is already deleted. Somebody
			// may have locked it again, and we must not delete the marker without the key.
			next = strings.TrimSuffix(strings.TrimSuffix(result.Results[i].Page.Next, lockMarker), delayMarker)
		}
		if next == "" {
			return nil
		}
		span.From = next
	}
	return err
}

// scanRunningDelayMarkers is like runningDelayMarkers, for all keys of a span.
func (r *request) scanRunningDelayMarkers(span clients.Span) (all []clients.Pair, err error) {
	for more := true; more; {
		page, err := r.user.Client.Range(r.ctx, span, clients.KeysOnly())
		if err != nil {
			return nil, err
		}
		running, err := r.runningDelayMarkers(page.Pairs)
		if err != nil {
			return nil, err
		}
		all = append(all, running...)
		span.From = page.Next
		more = page.More()
	}
	return all, nil
}
