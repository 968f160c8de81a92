package server

import (
	"errors"
	"fmt"
	"runtime"
	"sync"

	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/replica/snapshots"
	"github.com/epaxos/epaxos/storage"
)

// To avoid delays in the event loop, we execute reads of ranges, of several keys and of snapshots in separate
// goroutines, using an immutable state.

const (
	runningQueriesMax = 8       // further ones wait
	queriesMax        = 1 << 10 // each of them pins a state
)

var (
	errUnread        = errors.New("the client does not read its responses")
	errStateReplaced = errors.New("the replica installed another state during the read: try again")
)

// queryPool runs long reads. Users take turns, and share the goroutines and the memory. It is safe for concurrent use.
type queryPool struct {
	stateBytes int // what a pinned state counts for without its unsaved writes

	mu      sync.Mutex
	waiting share.Queue[queuedQuery]
	running *share.Pool
	memory  *share.Pool
	newest  state.Unsaved // of the last read; nil if none is open
}

type queuedQuery struct {
	user  string
	bytes int
	run   func()
}

func newQueryPool(bytes int) *queryPool {
	return &queryPool{stateBytes: bytes / queriesMax, running: share.NewPool(runningQueriesMax), memory: share.NewPool(bytes)}
}

// add calls run in another goroutine when it is the turn of the user. It returns false if the user has no room.
func (q *queryPool) add(user string, admin bool, unsaved state.Unsaved, run func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	bytes := q.stateBytes
	if q.memory.Held(user) > 0 && !unsaved.Same(q.newest) { // the first read must fit however much is unsaved
		bytes += unsaved.Bytes()
	}
	if !q.memory.Take(user, admin, bytes) {
		return false
	}
	q.newest = unsaved
	q.waiting.Push(user, queuedQuery{user, bytes, run})
	q.start()
	return true
}

// start starts the reads that may run. mu must be held.
func (q *queryPool) start() {
	for {
		next, ok := q.waiting.Pop(func(next queuedQuery) bool { return q.running.Room(next.user, false) > 0 })
		if !ok {
			return
		}
		q.running.Add(next.user, 1)
		go func() {
			next.run()
			q.mu.Lock()
			defer q.mu.Unlock()
			q.running.Add(next.user, -1)
			if q.memory.Add(next.user, -next.bytes); q.memory.Total() == 0 {
				q.newest = nil
			}
			q.start()
		}()
	}
}

// startQuery executes a read on the state of its answer.
func (s *Server) startQuery(c *call, a *replica.Answer, reply Reply) {
	snapshot, unsaved := a.Snapshot, a.Unsaved
	run := func() {
		result, err := s.readFrom(&yieldingReader{snapshot, c, 0}, unsaved, c)
		snapshot.Close()
		if err != nil {
			c.done(Reply{Outcome: NotApplied}, queryError(err, c))
			return
		}
		reply.Result = result
		c.done(reply, nil)
	}
	if !s.queries.add(c.user(), s.isAdmin(c.user()), unsaved, run) {
		snapshot.Close()
		c.refuse(replica.ErrTooManyReads)
	}
}

func (s *Server) readFrom(saved state.Reader, unsaved state.Unsaved, c *call) ([]byte, error) {
	switch {
	case c.snapshotPart:
		return s.readSnapshotPart(saved, c.read.Payload)
	case c.read != nil:
		return state.Query(saved, unsaved, s.machine, c.read.Footprint, c.read.Payload)
	default:
		return state.Query(saved, unsaved, s.machine, c.footprint, c.request.Payload)
	}
}

// yieldingReader reads a state. It regularly yields to other goroutines, and stops if the client is no longer waiting.
type yieldingReader struct {
	storage.Snapshot
	call     *call
	keysRead int
}

// keysPerYield is the number of keys between two yields, about 30 µs.
const keysPerYield = 64

func (p *yieldingReader) yield() error {
	if p.keysRead++; p.keysRead%keysPerYield != 1 {
		return nil
	}
	runtime.Gosched()
	if p.call.abandoned() {
		return errUnread
	}
	return nil
}

// Head implements storage.HeadReader. Every read of a key begins with it.
func (p *yieldingReader) Head(key []byte) (head []byte, size int, found bool, err error) {
	if err := p.yield(); err != nil {
		return nil, 0, false, err
	}
	return p.Snapshot.Head(key)
}

// Scan implements state.Reader.
func (p *yieldingReader) Scan(from, to []byte, visit func(key, value []byte) error) error {
	if err := p.yield(); err != nil {
		return err
	}
	return p.Snapshot.Scan(from, to, func(key, value []byte) error {
		if err := p.yield(); err != nil {
			return err
		}
		return visit(key, value)
	})
}

// ScanHeads implements storage.HeadReader.
func (p *yieldingReader) ScanHeads(from, to []byte, visit storage.HeadVisitor) error {
	if err := p.yield(); err != nil {
		return err
	}
	return p.Snapshot.ScanHeads(from, to, func(key, head []byte, size int, load func() ([]byte, error)) error {
		if err := p.yield(); err != nil {
			return err
		}
		return visit(key, head, size, load)
	})
}

// queryError distinguishes a state that is no longer available from other errors.
func queryError(err error, c *call) error {
	switch {
	case errors.Is(err, errUnread):
		return c.abortReason()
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
