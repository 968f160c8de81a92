package server

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// A read of a range, of many keys or of a snapshot can take seconds, and the event loop must keep voting meanwhile. So
// such a read gets a pinned state, and runs in another goroutine. Each pinned state costs memory and disk space, so
// only a limited number of these reads may run or wait, and users take turns.

var (
	errClientNotReading = wire.RefuseForNow(wire.CodeOverloaded, "the client does not read its responses")
	errReadTooSlow      = wire.RefuseForNow(wire.CodeOverloaded,
		"too much was written during the read: try again, or read less at a time")
	errStateReplaced = wire.RefuseForNow(wire.CodeUnavailable,
		"the replica installed another state during the read: try again")
)

// longReadPool runs long reads. Users take turns, and share the goroutines and the memory. It is safe for concurrent
// use.
type longReadPool struct {
	pinnedStateBytes int           // memory that we count for a pinned state, without its unsaved writes
	nodeSavedBytes   atomic.Uint64 // replica.Node.SavedBytes after the last turn

	mu              sync.Mutex
	waiting         share.Queue[*longRead]
	runningReads    *share.Pool
	memory          *share.Pool
	pinnedByUser    map[string][]*pinnedUnsavedWrites // those that the reads of each user keep
	timeSpentByUser map[string]time.Duration          // how long each user's reads have run since takeTimeSpent
}

// pinnedUnsavedWrites is a copy of the unsaved writes that reads of a user share.
type pinnedUnsavedWrites struct {
	unsaved   state.Unsaved
	bytes     int // what it counts in longReadPool.memory until its last read ends
	readCount int
}

// longRead is a long read in a longReadPool.
type longRead struct {
	req     *request
	isAdmin bool
	run     func(state.Unsaved) (took time.Duration)
	writes  *pinnedUnsavedWrites
}

func newLongReadPool(bytes int) *longReadPool {
	return &longReadPool{
		pinnedStateBytes: bytes / longReadsMax,
		runningReads:     share.NewPool(runningLongReadsMax),
		memory:           share.NewPool(bytes),
		pinnedByUser:     map[string][]*pinnedUnsavedWrites{},
		timeSpentByUser:  map[string]time.Duration{},
	}
}

// add runs a read in another goroutine when it is the turn of its user. It returns false if the user has no room.
//
// Reads share the unsaved writes of all users if there is plenty of room. Otherwise, run only gets those in the
// footprint, if they fit into copiedWritesBytesMax. The writes of another user then cannot get it refused.
func (q *longReadPool) add(one *longRead, unsaved state.Unsaved) bool {
	user, admin := one.req.ticket.User, one.isAdmin
	q.mu.Lock()
	defer q.mu.Unlock()
	bytes, writes := q.pinnedStateBytes, &pinnedUnsavedWrites{unsaved: unsaved}
	isSame := func(w *pinnedUnsavedWrites) bool { return w.unsaved.SharesMemoryWith(unsaved) }
	if i := slices.IndexFunc(q.pinnedByUser[user], isSame); i >= 0 {
		writes = q.pinnedByUser[user][i]
	} else if q.memory.Used(user) > 0 { // a user's first read must fit, however large the writes are
		writes.bytes = unsaved.Bytes()
		if writes.bytes > q.memory.Room(user, admin)/2 {
			writes.unsaved = one.neededWrites(unsaved)
			writes.bytes = writes.unsaved.Bytes()
		}
		bytes += writes.bytes
	}
	if !q.memory.Take(user, admin, bytes) {
		return false
	}
	writes.readCount++
	if writes.readCount == 1 {
		q.pinnedByUser[user] = append(q.pinnedByUser[user], writes)
	}
	one.writes = writes
	q.waiting.Push(user, one)
	q.startWaiting()
	return true
}

// neededWrites returns the writes that the read needs, or all if these exceed copiedWritesBytesMax.
func (q *longRead) neededWrites(unsaved state.Unsaved) state.Unsaved {
	return unsaved.Narrow(q.req.Footprint, copiedWritesBytesMax)
}

// startWaiting starts the reads that may run. mu must be held.
func (q *longReadPool) startWaiting() {
	for {
		next, ok := q.waiting.Pop(func(next *longRead) bool {
			return q.runningReads.Room(next.req.ticket.User, next.isAdmin) > 0
		})
		if !ok {
			return
		}
		q.runningReads.Add(next.req.ticket.User, 1)
		go q.run(next)
	}
}

// run runs a read, releases what it has held, and starts further ones.
func (q *longReadPool) run(one *longRead) {
	user, writes := one.req.ticket.User, one.writes
	took := one.run(writes.unsaved)

	q.mu.Lock()
	defer q.mu.Unlock()
	q.timeSpentByUser[user] += took
	q.runningReads.Add(user, -1)
	q.memory.Add(user, -q.pinnedStateBytes)
	writes.readCount--
	if writes.readCount == 0 {
		q.memory.Add(user, -writes.bytes)
		q.pinnedByUser[user] = slices.DeleteFunc(q.pinnedByUser[user], func(w *pinnedUnsavedWrites) bool {
			return w == writes
		})
		if len(q.pinnedByUser[user]) == 0 {
			delete(q.pinnedByUser, user)
		}
	}
	q.startWaiting()
}

// takeTimeSpent returns how long the reads of each user have run since the last call.
func (q *longReadPool) takeTimeSpent() map[string]time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	spent := maps.Clone(q.timeSpentByUser)
	clear(q.timeSpentByUser)
	return spent
}

// startLongRead runs a long read in the longReadPool, on the state that the node has pinned in a, and then responds. It
// refuses the request if the user has no room in the pool.
func (l *loop) startLongRead(req *request, a *replica.Answer, reply wire.ClientResponse) {
	began := l.stopwatch()
	snapshot, savedBefore := a.Snapshot, l.longReads.nodeSavedBytes.Load()
	stateChecksum := a.SnapshotChecksum
	findsPauses := l.shouldMeasurePauses() && req.Command == "" // the function of a command reads in another goroutine
	one := &longRead{req: req, isAdmin: l.published.isAdmin(req.ticket.User)}
	one.run = func(unsaved state.Unsaved) time.Duration {
		reader := newYieldingReader(snapshot, func() error {
			switch {
			case req.isAbandoned():
				return errClientNotReading
			case l.longReads.nodeSavedBytes.Load()-savedBefore > pinnedDiskBytesMax:
				return errReadTooSlow
			}
			return nil
		})
		if findsPauses {
			reader.measurePauses()
		}
		var err error
		if req.isSnapshotPart {
			err = l.readSnapshotPart(reader, stateChecksum, req, &reply)
		} else {
			reply.Result, err = l.executeLongRead(reader, unsaved, req)
		}
		snapshot.Close()
		if err != nil {
			err = l.logMachineFailure(req, err)
			// An error can reveal something about the state, so it comes with a read token, like a result.
			req.done(wire.ClientResponse{Outcome: wire.OutcomeNotApplied, Token: reply.Token}, l.longReadError(err, req))
		} else {
			req.done(reply, nil)
		}
		return reader.finish()
	}
	if !l.longReads.add(one, a.Unsaved) {
		snapshot.Close()
		req.refuse(replica.ErrTooManyReads)
	}
	l.charge(req.ticket.User, l.stopwatch()-began)
}

func (l *loop) executeLongRead(saved storage.Reader, unsaved state.Unsaved, req *request) ([]byte, error) {
	format := l.published.status.Load().Members.Format
	if req.Command != "" {
		return l.functions.runReadOnlyCall(saved, unsaved, l.machine, format, req)
	}
	return state.Query(saved, unsaved, l.machine, req.Footprint, format, req.Payload)
}

// longReadError converts the error of a long read to the error for the client.
func (l *loop) longReadError(err error, req *request) error {
	switch {
	case errors.Is(err, state.Failed), errors.Is(err, errBackupChecksum):
		return err
	case errors.Is(err, errClientNotReading):
		return req.abortReason()
	case errors.Is(err, errReadTooSlow):
		return errReadTooSlow
	case errors.Is(err, storage.ErrGone) && req.kind == kindRead && req.Consistency == wire.SnapshotConsistency:
		return fmt.Errorf("%w: %w", snapshots.ErrGone, err)
	case errors.Is(err, storage.ErrGone):
		return errStateReplaced
	case errors.Is(err, storage.ErrClosed), l.storeErr() != nil: // the client must ask another replica
		return fmt.Errorf("%w: %w", ErrStopped, err)
	default:
		return fmt.Errorf("read: %w", err)
	}
}
