package server

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/replica/snapshots"
	"github.com/epaxos/epaxos/storage"
)

// Reads without a command (docs/protocol.md, section Q).

// submitRead passes a read to the event loop, see submit.
func (s *Server) submitRead(r *gateway.Request, done func(Reply, error)) {
	read, err := s.parseRead(r)
	if err != nil {
		done(Reply{Outcome: NotApplied}, wrapInvalid(err))
		return
	}
	s.enqueue(&call{
		read: read, deadline: r.Deadline, clientNotReading: r.ClientNotReading, reserve: r.Reserve, done: done,
		opCount: s.operationCount(r.Payload),
	})
}

func (s *Server) parseRead(r *gateway.Request) (*replica.Read, error) {
	footprint, err := s.footprint(r.Payload)
	if err != nil {
		return nil, err
	}
	if !footprint.ReadsOnly() {
		return nil, errors.New("it may change the state, but was sent as a read: use Do instead of Query")
	}
	read := &replica.Read{Payload: r.Payload, User: r.User, Footprint: footprint, Consistency: r.Consistency}
	switch r.Consistency {
	case wire.Linearizable: // it may become a command (rules Q2 and Q10)
		err = wire.CheckCommand(&epaxos.Command{Requests: []epaxos.Request{{Payload: r.Payload}}, Footprint: footprint})
	case wire.Stale:
	case wire.SessionConsistency:
		if read.Token, err = wire.DecodeReadToken(r.Token); err != nil {
			err = fmt.Errorf("its token: %w", err)
		}
	case wire.SnapshotConsistency:
		read.Snapshot, err = s.parseSnapshotID(r.Token)
	default:
		err = fmt.Errorf("this replica does not support consistency %d: upgrade it", r.Consistency)
	}
	return read, err
}

// ageOf returns the maximum age of the result of a stale read in microseconds.
func (s *Server) ageOf(a *replica.Answer) uint64 {
	if a.AsOf == 0 {
		return wire.AgeUnknown
	}
	return uint64((s.now() - a.AsOf).Microseconds())
}

// cancelCall tries to withdraw an overdue or abandoned call from the node. It reports whether the caller must now
// refuse the call.
func (s *Server) cancelCall(c *call) bool {
	if c.read == nil {
		return s.node.Cancel(c.id)
	}
	return s.node.CancelRead(c.id)
}

// To avoid delays in the event loop, we execute reads of ranges, of several keys and of snapshots in separate
// goroutines, using an immutable state.

const (
	runningQueriesMax = 8       // long reads that run at the same time; further ones wait
	queriesMax        = 1 << 10 // long reads that run or wait; each of them pins a state
	// pinnedDiskBytesMax is how much may be saved while a read waits and runs. Its state keeps all of that on the disk.
	pinnedDiskBytesMax = snapshots.DefaultBytes
	// narrowedBytesMax limits the unsaved writes that are copied for one read.
	narrowedBytesMax = 1 << 20
)

var (
	errClientNotReading = errors.New("the client does not read its responses")
	errReadTooSlow      = errors.New("too much was written during the read: try again, or read less at a time")
	errStateReplaced    = errors.New("the replica installed another state during the read: try again")
)

// queryPool runs long reads. Users take turns, and share the goroutines and the memory. It is safe for concurrent use.
type queryPool struct {
	pinnedStateBytes int           // memory that we count for a pinned state, without its unsaved writes
	savedBytes       atomic.Uint64 // replica.Node.SavedBytes after the last turn

	mu      sync.Mutex
	waiting share.Queue[*query]
	open    map[*query]struct{} // those that wait or run
	running *share.Pool
	memory  *share.Pool
	pinned  map[string][]*pinnedUnsavedWrites // those that the reads of each user keep
}

// pinnedUnsavedWrites is a copy of the unsaved writes that reads of a user share.
type pinnedUnsavedWrites struct {
	unsaved   state.Unsaved
	bytes     int // what it counts in queryPool.memory until its last read ends
	readCount int
}

// query is a long read in a queryPool.
type query struct {
	call   *call
	admin  bool
	run    func(state.Unsaved) // it must end soon after evicted is set
	refuse func(error)         // called instead of run if the read is evicted while it waits

	evicted atomic.Bool

	// queryPool.mu guards these.
	writes    *pinnedUnsavedWrites
	isRunning bool
	evictAt   time.Duration // from when queryPool.evict ends it; 0 until it has seen it running
}

func newQueryPool(bytes int) *queryPool {
	return &queryPool{
		pinnedStateBytes: bytes / queriesMax, running: share.NewPool(runningQueriesMax), memory: share.NewPool(bytes),
		open: make(map[*query]struct{}), pinned: make(map[string][]*pinnedUnsavedWrites),
	}
}

// add runs a read in another goroutine when it is the turn of its user. It returns false if the user has no room.
//
// Reads share the unsaved writes of all users if there is plenty of room. Otherwise, run only gets those in the
// footprint, if they fit into narrowedBytesMax. The writes of another user then cannot get it refused.
func (q *queryPool) add(one *query, unsaved state.Unsaved) bool {
	user, admin := one.call.user(), one.admin
	q.mu.Lock()
	defer q.mu.Unlock()
	bytes, writes := q.pinnedStateBytes, &pinnedUnsavedWrites{unsaved: unsaved}
	isSame := func(w *pinnedUnsavedWrites) bool { return w.unsaved.Same(unsaved) }
	if i := slices.IndexFunc(q.pinned[user], isSame); i >= 0 {
		writes = q.pinned[user][i]
	} else if q.memory.Held(user) > 0 { // a user's first read must fit, however large the writes are
		if writes.bytes = unsaved.Bytes(); writes.bytes > q.memory.Room(user, admin)/2 {
			writes.unsaved = one.narrow(unsaved)
			writes.bytes = writes.unsaved.Bytes()
		}
		bytes += writes.bytes
	}
	if !q.memory.Take(user, admin, bytes) {
		return false
	}
	if writes.readCount++; writes.readCount == 1 {
		q.pinned[user] = append(q.pinned[user], writes)
	}
	one.writes, q.open[one] = writes, struct{}{}
	q.waiting.Push(user, one)
	q.startWaiting()
	return true
}

// narrow returns the writes that the read needs, or all if these exceed narrowedBytesMax.
func (q *query) narrow(unsaved state.Unsaved) state.Unsaved {
	footprint, _ := q.call.footprintAndPayload()
	return unsaved.Narrow(footprint, narrowedBytesMax)
}

// setScarce sets whether restricted users get smaller shares (rule U19).
func (q *queryPool) setScarce(scarce bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.running.SetScarce(scarce)
	q.memory.SetScarce(scarce)
	q.startWaiting()
}

// startWaiting starts the reads that may run. mu must be held.
func (q *queryPool) startWaiting() {
	for {
		next, ok := q.waiting.Pop(func(next *query) bool { return q.running.Room(next.call.user(), next.admin) > 0 })
		if !ok {
			return
		}
		q.running.Add(next.call.user(), 1)
		next.isRunning = true
		go q.run(next)
	}
}

// run runs a read, releases what it has held, and starts further ones.
func (q *queryPool) run(one *query) {
	q.mu.Lock()
	user, unsaved := one.call.user(), one.writes.unsaved
	q.mu.Unlock()

	one.run(unsaved)

	q.mu.Lock()
	defer q.mu.Unlock()
	q.running.Add(user, -1)
	q.remove(one)
	q.startWaiting()
}

// remove releases what add has counted for a read. mu must be held.
func (q *queryPool) remove(one *query) {
	delete(q.open, one)
	q.memory.Add(one.call.user(), -q.pinnedStateBytes)
	q.releaseWrites(one)
}

// releaseWrites ends the use of one.writes by this read. mu must be held.
func (q *queryPool) releaseWrites(one *query) {
	user, writes := one.call.user(), one.writes
	if writes.readCount--; writes.readCount == 0 {
		q.memory.Add(user, -writes.bytes)
		q.pinned[user] = slices.DeleteFunc(q.pinned[user], func(w *pinnedUnsavedWrites) bool { return w == writes })
		if len(q.pinned[user]) == 0 {
			delete(q.pinned, user)
		}
	}
}

// startQuery runs a long read in the queryPool, on the state that the node has pinned in a, and then responds. It
// refuses the call if the user has no room in the pool.
func (s *Server) startQuery(c *call, a *replica.Answer, reply Reply) {
	began, snapshot, savedBefore := s.now(), a.Snapshot, s.queries.savedBytes.Load()
	one := &query{call: c, admin: s.isAdmin(c.user())}
	one.run = func(unsaved state.Unsaved) {
		reader := newYieldingReader(snapshot, c, s.scheduler.throttle)
		reader.checkLimits = func() error {
			switch {
			case s.queries.savedBytes.Load()-savedBefore > pinnedDiskBytesMax:
				return errReadTooSlow
			case one.evicted.Load():
				return errEvicted
			}
			return nil
		}
		result, err := s.readFrom(reader, unsaved, c)
		snapshot.Close()
		reader.finish()
		if err != nil {
			c.done(Reply{Outcome: NotApplied}, queryError(err, c))
			return
		}
		reply.Result = result
		c.done(reply, nil)
	}
	footprint, _ := c.footprintAndPayload()
	state.PrepareQuery(snapshot, footprint)
	one.refuse = func(reason error) {
		snapshot.Close()
		c.refuse(reason)
	}
	if !s.queries.add(one, a.Unsaved) {
		one.refuse(replica.ErrTooManyReads)
	}
	s.scheduler.throttle.Charge(c.user(), s.now()-began)
}

func (s *Server) readFrom(saved state.Reader, unsaved state.Unsaved, c *call) ([]byte, error) {
	footprint, payload := c.footprintAndPayload()
	if c.isSnapshotPart {
		return s.readSnapshotPart(saved, payload)
	}
	return state.Query(saved, unsaved, s.machine, footprint, payload)
}

// footprintAndPayload returns those of a read or a command.
func (c *call) footprintAndPayload() (epaxos.Footprint, []byte) {
	if c.read != nil {
		return c.read.Footprint, c.read.Payload
	}
	return c.footprint, c.request.Payload
}

// semaphore admits as many goroutines as its capacity, in the order of their arrival. Nil admits all.
type semaphore chan struct{}

func (s semaphore) acquire() {
	if s != nil {
		s <- struct{}{}
	}
}

func (s semaphore) release() {
	if s != nil {
		<-s
	}
}

// yieldingReader reads a state. It regularly yields to other goroutines, sleeps if its user is throttled, and stops if
// the client is no longer waiting, or the read keeps too much disk space or memory.
type yieldingReader struct {
	storage.Snapshot
	call        *call
	checkLimits func() error // fails if the read keeps too much
	throttle    *throttle
	processors  semaphore     // see throttle.readProcessors
	gosched     func()        // runtime.Gosched, except in tests
	keysLeft    int           // until the next call of yield
	resumedAt   time.Time     // the end of the last yield
	timeSlice   time.Duration // how long it continues after that
	unpacedTime time.Duration // work that the throttle has not seen yet
}

// newYieldingReader waits for a processor of the user. The caller must call finish.
func newYieldingReader(snapshot storage.Snapshot, c *call, t *throttle) *yieldingReader {
	r := &yieldingReader{
		Snapshot: snapshot, call: c, throttle: t, processors: t.readProcessors(c.user()), gosched: runtime.Gosched,
		checkLimits: func() error { return nil },
	}
	r.processors.acquire()
	r.resumedAt = time.Now()
	if s, ok := snapshot.(storage.YieldingSnapshot); ok {
		s.SetYield(r.yield)
	}
	return r
}

const (
	// keysPerYield is the number of keys between two calls of yield, about 30 µs.
	keysPerYield = 64
	bytesPerKey  = 1 << 10 // this many bytes of keys and values count as one more key
	// A read continues for a part of the time that its last yield took. Otherwise, a list would wait hundreds of times
	// behind goroutines that only stop when Go preempts them.
	timeSliceDivisor = 4
	timeSliceMax     = 4 * time.Millisecond
)

// beginKey must be called before each key. It calls yield regularly.
func (r *yieldingReader) beginKey() error {
	if r.keysLeft--; r.keysLeft > 0 {
		return nil
	}
	r.keysLeft = keysPerYield
	return r.yield()
}

// yield lets other goroutines run if the time slice has ended. It fails if the read must end.
func (r *yieldingReader) yield() error {
	if r.call.abandoned() {
		return errClientNotReading
	}
	if err := r.checkLimits(); err != nil {
		return err
	}
	if time.Since(r.resumedAt) < r.timeSlice {
		return nil
	}
	r.releaseAndPace(time.Millisecond) // shorter sleeps are not exact
	r.processors.acquire()
	began := time.Now()
	r.gosched()
	r.resumedAt = time.Now()
	r.timeSlice = min(r.resumedAt.Sub(began)/timeSliceDivisor, timeSliceMax)
	return nil
}

// releaseAndPace releases the processor. It reports the work since its last report to the throttle if it is at least
// workMin, and sleeps as long as the throttle demands.
func (r *yieldingReader) releaseAndPace(workMin time.Duration) {
	r.processors.release()
	if r.unpacedTime += time.Since(r.resumedAt); r.unpacedTime >= workMin {
		time.Sleep(r.throttle.paceRead(r.call.user(), time.Now(), r.unpacedTime))
		r.unpacedTime = 0
	}
}

// finish releases the processor for good, and reports the rest of the work.
func (r *yieldingReader) finish() { r.releaseAndPace(0) }

// Head implements storage.HeadReader. Every read of a key begins with it.
func (r *yieldingReader) Head(key []byte) (head []byte, size int, found bool, err error) {
	if err := r.beginKey(); err != nil {
		return nil, 0, false, err
	}
	head, size, found, err = r.Snapshot.Head(key)
	r.keysLeft -= (len(key) + size) / bytesPerKey
	return head, size, found, err
}

// Scan implements state.Reader.
func (r *yieldingReader) Scan(from, to []byte, visit func(key, value []byte) error) error {
	if err := r.beginKey(); err != nil {
		return err
	}
	return r.Snapshot.Scan(from, to, func(key, value []byte) error {
		if err := r.beginKey(); err != nil {
			return err
		}
		r.keysLeft -= (len(key) + len(value)) / bytesPerKey
		return visit(key, value)
	})
}

// ScanHeads implements storage.HeadReader.
func (r *yieldingReader) ScanHeads(from, to []byte, visit storage.HeadVisitor) error {
	if err := r.beginKey(); err != nil {
		return err
	}
	return r.Snapshot.ScanHeads(from, to, func(key, head []byte, size int, load func() ([]byte, error)) error {
		if err := r.beginKey(); err != nil {
			return err
		}
		r.keysLeft -= (len(key) + size) / bytesPerKey
		return visit(key, head, size, load)
	})
}

// queryError converts the error of a long read to the error for the client, see errorCodes.
func queryError(err error, c *call) error {
	switch {
	case errors.Is(err, errClientNotReading):
		return c.abortReason()
	case errors.Is(err, errReadTooSlow):
		return errReadTooSlow
	case errors.Is(err, errEvicted):
		return errEvicted
	case errors.Is(err, storage.ErrGone) && c.read != nil && c.read.Consistency == wire.SnapshotConsistency:
		return fmt.Errorf("%w: %w", snapshots.ErrGone, err)
	case errors.Is(err, storage.ErrGone):
		return errStateReplaced
	case errors.Is(err, storage.ErrClosed):
		return fmt.Errorf("%w: %w", ErrStopped, err)
	default:
		return fmt.Errorf("read: %w", err)
	}
}

// Watches (docs/protocol.md, section H). A client polls: its request stays open until something changes or the wait
// ends. Since the position is stored in the token of the request, any replica can serve the next request.

const (
	watchWaitDefault = 10 * time.Second
	watchWaitMax     = 30 * time.Second
	// pollMemoryFactor is how much larger a poll can be in memory than in its request.
	pollMemoryFactor = 10
)

var (
	errDraining     = errors.New("the replica is shutting down: use another one")
	errWatchAborted = errors.New("this replica can no longer serve watches: use another one with the same token")
)

// submitWatch passes a poll to the event loop, see submit.
func (s *Server) submitWatch(r *gateway.Request, done func(Reply, error)) {
	request, err := wire.DecodeWatchRequest(r.Payload)
	poll := &replica.Poll{Request: request, User: r.User}
	if err == nil && len(r.Token) > 0 {
		poll.ReadToken, err = wire.DecodeReadToken(r.Token)
	}
	if err != nil {
		done(Reply{Outcome: NotApplied}, wrapInvalid(err))
		return
	}
	if err := r.Reserve(pollMemoryFactor * len(r.Payload)); err != nil {
		done(Reply{Outcome: NotApplied}, err)
		return
	}
	s.enqueue(&call{poll: poll, deadline: r.Deadline, clientNotReading: r.ClientNotReading, done: done})
}

// waitOf returns how long a poll waits for a change.
func waitOf(r *wire.WatchRequest) time.Duration {
	if r.WaitMillis == 0 {
		return watchWaitDefault
	}
	return time.Duration(min(r.WaitMillis, uint64(watchWaitMax.Milliseconds()))) * time.Millisecond
}

// startPoll passes the poll of a watch to the node, or refuses it while the replica is draining. Its wait only begins
// now, because a poll whose wait ends in a queue would fail.
func (s *Server) startPoll(now time.Duration, c *call) {
	if end := time.Now().Add(waitOf(&c.poll.Request)); end.Before(c.deadline) {
		c.deadline = end
	}
	err := errDraining
	if !s.draining.Load() {
		c.poll.Proposal = c.id
		err = s.node.Watch(now, *c.poll)
	}
	if err != nil {
		s.calls.refuse(c.id, err)
	}
}

// endWatch responds to a poll whose wait has ended without changes. It refuses the poll if this replica cannot tell
// whether there were changes.
func (s *Server) endWatch(c *call) {
	result := s.node.EndWatch(c.id)
	if result == nil {
		s.calls.refuse(c.id, replica.ErrBehind)
		return
	}
	s.respond([]replica.Answer{{Proposal: c.id, Result: result}})
}

// abortWatches ends all polls, which causes the clients to continue at other replicas. New ones are not accepted
// while the replica is draining.
func (s *Server) abortWatches() {
	s.inbox.runOnLoop(func() { s.respond(s.node.AbortWatches()) })
}

// parseSnapshotID decodes a snapshot ID and returns the instance that created the snapshot. It fails if the snapshot
// belongs to another history.
func (s *Server) parseSnapshotID(name []byte) (epaxos.InstanceID, error) {
	snapshot, err := wire.DecodeSnapshotID(name)
	if err != nil {
		return epaxos.InstanceID{}, fmt.Errorf("invalid snapshot ID: %w", err)
	}
	return snapshot.Instance, s.checkHistory(snapshot)
}

func (s *Server) checkHistory(snapshot wire.SnapshotID) error {
	if snapshot.HistoryID != s.status.Load().Members.HistoryID {
		return fmt.Errorf("the snapshot: %w", replica.ErrOtherHistory)
	}
	return nil
}

// extendSnapshot changes how long this replica keeps a snapshot.
func (s *Server) extendSnapshot(r *gateway.Request, done func(Reply, error)) {
	x, err := wire.DecodeSnapshotExtension(r.Payload)
	if err == nil {
		err = s.checkHistory(x.Snapshot)
	}
	if err != nil {
		done(Reply{Outcome: NotApplied}, wrapInvalid(err))
		return
	}
	s.submitInspection(r, done, func() ([]byte, error) {
		if err := s.node.CheckSnapshotOwner(r.User, x.Snapshot.Instance); err != nil {
			return nil, err
		}
		return nil, s.node.ExtendSnapshot(s.now(), x.Snapshot.Instance, time.Duration(x.TTLMillis)*time.Millisecond)
	})
}

// submitSnapshotPart reads the part of a snapshot that follows the key in the payload. Since the parts are the same on
// all replicas, a client can continue at another one.
func (s *Server) submitSnapshotPart(r *gateway.Request, done func(Reply, error)) {
	snapshot, err := s.parseSnapshotID(r.Token)
	if err != nil {
		done(Reply{Outcome: NotApplied}, wrapInvalid(err))
		return
	}
	s.enqueue(&call{
		deadline: r.Deadline, clientNotReading: r.ClientNotReading, done: done, isSnapshotPart: true,
		read: &replica.Read{Payload: r.Payload, User: r.User, Consistency: wire.SnapshotConsistency, Snapshot: snapshot},
	})
}

// snapshotPartBytes is the size of the keys and values in one part, unless a single one is larger. Each entry of the
// store fits into a frame.
const snapshotPartBytes = 384 << 10

var errPartFull = errors.New("the part is full")

// readSnapshotPart returns the encoded part of a state that follows a key. The first part also contains information
// about the cluster.
func (s *Server) readSnapshotPart(state state.Reader, after []byte) ([]byte, error) {
	part, bytes := wire.SnapshotPart{Last: true}, 0
	var from []byte
	if len(after) > 0 {
		from = append(slices.Clip(after), 0)
	} else {
		members, err := replica.MembersAt(state, s.dir.Record.Plan.Members.Members)
		if err != nil {
			return nil, err
		}
		part.Header = &wire.SnapshotHeader{Cluster: s.dir.Identity.Cluster, Members: members}
	}
	err := state.Scan(from, nil, func(key, value []byte) error {
		size := len(key) + len(value)
		if bytes > 0 && bytes+size > snapshotPartBytes {
			part.Last = false
			return errPartFull
		}
		bytes += size
		part.Entries = append(part.Entries, wire.SnapshotEntry{Key: slices.Clone(key), Value: slices.Clone(value)})
		return nil
	})
	if err != nil && !errors.Is(err, errPartFull) {
		return nil, err
	}
	return wire.AppendSnapshotPart(nil, &part), nil
}
