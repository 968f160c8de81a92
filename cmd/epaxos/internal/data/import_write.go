package data

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/internal/progress"
	"github.com/epaxos/epaxos/internal/wire"
)

// An import has three stages. One goroutine reads the source and divides it into groups. Each group is written by a
// goroutine of its own, with one request. importRecords starts these, and counts their results in the source's order.

type importOptions struct {
	prefix            string
	overwrite, dryRun bool
}

// recordGroup contains consecutive records of the source.
type recordGroup struct {
	records          []record // those to write
	leftOutOrExpired []record // those that are left out, or have expired
	bytes            int

	// These are valid once done is closed.
	done                                            chan struct{}
	writtenCount, unchangedCount, maybeWrittenCount int
	conflictingKeys                                 []string
	err                                             error
}

const reasonConflict = "the cluster has another value, TTL or lease, which --overwrite replaces"

// importRecords writes the records of a source. After an error of the source, all earlier records are written. If ctx
// ends, it awaits the open requests, so that the summary is exact.
func importRecords(
	ctx context.Context, client *clients.Client, o importOptions, read recordSource, done *progress.Meter,
) (*importSummary, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	groups, readErr := make(chan *recordGroup), make(chan error, 1)
	go func() { readErr <- readGroups(ctx, read, o.prefix, groups) }() // we do not await it: a pipe may block for ever

	summary := &importSummary{DryRun: o.dryRun, Prefix: kvjson.Key(o.prefix), LeftOut: map[string]*leftOutKeys{}}
	var open []*recordGroup
	openKeys, openBytes := map[string]bool{}, 0
	finishOldest := func() {
		g := open[0]
		<-g.done
		open[0] = nil
		open = open[1:]
		openBytes = openBytes - g.bytes
		for i := range g.records {
			delete(openKeys, g.records[i].key)
		}
		summary.add(g)
		if g.err != nil {
			cancel(g.err)
		}
		done.Add(len(g.records) + len(g.leftOutOrExpired))
	}
	isOpen := func(r record) bool { return openKeys[r.key] }
	for ctx.Err() == nil {
		var oldestDone chan struct{}
		if len(open) > 0 {
			oldestDone = open[0].done
		}
		select {
		case <-ctx.Done():
		case <-oldestDone:
			finishOldest()
		case err := <-readErr:
			for len(open) > 0 {
				finishOldest()
			}
			return summary, cmp.Or(context.Cause(ctx), err)
		case g := <-groups:
			// A key that appears again waits for its earlier record, so that the order of the source decides.
			for len(open) == importGroupsInFlightMax || openBytes >= importBytesInFlightMax ||
				slices.ContainsFunc(g.records, isOpen) {
				finishOldest()
			}
			if ctx.Err() != nil {
				break
			}
			open = append(open, g)
			openBytes = openBytes + g.bytes
			g.done = make(chan struct{})
			for i := range g.records {
				openKeys[g.records[i].key] = true
			}
			go func() {
				g.err = g.write(context.WithoutCancel(ctx), client, o)
				close(g.done)
			}()
		}
	}
	for len(open) > 0 {
		finishOldest()
	}
	return summary, context.Cause(ctx)
}

// readGroups sends the records of a source in groups, also those right before an error or a pause.
func readGroups(ctx context.Context, read recordSource, prefix string, groups chan<- *recordGroup) error {
	var mu sync.Mutex // protects g, and keeps the groups in order
	g := new(recordGroup)
	send := func() error {
		if len(g.records)+len(g.leftOutOrExpired) == 0 {
			return nil
		}
		select {
		case groups <- g:
			g = &recordGroup{records: make([]record, 0, len(g.records))}
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	flush := func() error {
		mu.Lock()
		defer mu.Unlock()
		return send()
	}
	timer := time.AfterFunc(groupDelayMax, func() { _ = flush() }) // the last flush returns the same error
	defer timer.Stop()
	err := read(ctx, func(r record) error {
		mu.Lock()
		defer mu.Unlock()
		r.key = prefix + r.key
		r.leftOutReason = cmp.Or(r.leftOutReason, exceededLimit(len(r.key), len(r.value)))
		if r.leftOutReason != "" {
			r.value = nil
		}
		size := len(r.key) + len(r.value)
		if len(g.records)+len(g.leftOutOrExpired) == groupKeysMax || g.bytes > 0 && g.bytes+size > groupBytesMax {
			if err := send(); err != nil {
				return err
			}
		}
		if len(g.records)+len(g.leftOutOrExpired) == 0 {
			timer.Reset(groupDelayMax)
		}
		g.bytes += size
		if r.leftOutReason != "" || !r.expires.IsZero() && time.Until(r.expires) <= 0 {
			g.leftOutOrExpired = append(g.leftOutOrExpired, r)
		} else {
			g.records = append(g.records, r)
		}
		return nil
	})
	return cmp.Or(flush(), err)
}

// exceededLimit returns why the cluster cannot store a key and a value of these sizes, or "".
func exceededLimit(keyBytes, valueBytes int) string {
	switch {
	case keyBytes == 0:
		return "the key is empty"
	case keyBytes > wire.KeyBytesMax:
		return fmt.Sprintf("the key is longer than %d bytes", wire.KeyBytesMax)
	case valueBytes > wire.ValueBytesMax:
		return fmt.Sprintf("the value is longer than %d bytes", wire.ValueBytesMax)
	}
	return ""
}

// write writes the records, and then compares those that the cluster already had. A dry run compares all of them.
func (g *recordGroup) write(ctx context.Context, client *clients.Client, o importOptions) error {
	if o.dryRun {
		if err := g.checkRights(ctx, client, o); err != nil {
			return err
		}
		return g.compareWithCluster(ctx, client, o, g.records)
	}
	newOp := clients.OpPutIfAbsent
	if o.overwrite {
		newOp = clients.OpPut
	}
	put := func(txn *clients.Txn, r *record) {
		if r.expires.IsZero() {
			txn.ThenSeparately(newOp(r.key, r.value))
		} else {
			txn.ThenSeparately(newOp(r.key, r.value, clients.WithExpiry(r.expires)))
		}
	}
	var existing []record
	err := commitInParts(ctx, client.Txn, g.records, put, func(part []record, results []clients.Result) error {
		for i := range results {
			if results[i].Succeeded {
				g.writtenCount++
			} else {
				existing = append(existing, part[i])
			}
		}
		return nil
	})
	if errors.Is(err, clients.ErrOutcomeUnknown) {
		g.maybeWrittenCount = len(g.records) - g.writtenCount - len(existing)
	}
	if err != nil {
		return err
	}
	return g.compareWithCluster(ctx, client, o, existing)
}

// checkRights lets the cluster decide whether the user may write the records. The puts are in the Else branch of a
// transaction without conditions, so the cluster checks their rights, but never runs them.
func (g *recordGroup) checkRights(ctx context.Context, client *clients.Client, o importOptions) error {
	put := func(txn *clients.Txn, r *record) { txn.Else(clients.OpPut(r.key, nil)) }
	return commitInParts(ctx, client.Txn, g.records, put, func([]record, []clients.Result) error { return nil })
}

func (g *recordGroup) compareWithCluster(
	ctx context.Context, client *clients.Client, o importOptions, records []record,
) error {
	return commitInParts(ctx, client.Txn, records, addGet, func(part []record, results []clients.Result) error {
		if slices.ContainsFunc(results, func(r clients.Result) bool { return r.Omitted }) {
			return errValuesOmitted
		}
		for i := range results {
			switch current := &results[i]; {
			case o.dryRun && (o.overwrite || !current.Found):
				g.writtenCount++
			case part[i].matchesStoredKey(current):
				g.unchangedCount++
			default:
				g.conflictingKeys = append(g.conflictingKeys, part[i].key)
			}
		}
		return nil
	})
}

// matchesStoredKey reports whether the cluster has the value of a record, and keeps it for as long.
func (r *record) matchesStoredKey(current *clients.Result) bool {
	return current.Found && bytes.Equal(current.Value, r.value) && current.Lease.IsZero() &&
		current.Expires.Sub(r.expires).Abs() <= max(expiryTolerance, r.ttl/ttlToleranceDivisor)
}

func (s *importSummary) add(g *recordGroup) {
	s.WrittenKeys = s.WrittenKeys + g.writtenCount
	s.UnchangedKeys = s.UnchangedKeys + g.unchangedCount
	s.MaybeWrittenKeys = s.MaybeWrittenKeys + g.maybeWrittenCount
	for _, r := range g.leftOutOrExpired {
		if r.leftOutReason == "" {
			s.ExpiredKeys++
		} else {
			s.leaveOut(r.leftOutReason, r.key)
		}
	}
	for _, key := range g.conflictingKeys {
		s.leaveOut(reasonConflict, key)
	}
}
