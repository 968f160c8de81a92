package transport

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Flow names bodies for one peer that leave in order. They may arrive in any order.
//
// In the classes Query, Small and Large, users take turns by bytes, and so do the flows of a user. However much one
// flow has queued, the others of its class may use a quarter of its limit together.
type Flow struct {
	Class Class
	User  string // who has caused the bodies; it must be empty for Control, Bulk and Barrier
}

// Class determines when a body leaves the queue of a peer, and which limit it counts against.
type Class uint8

const (
	// Control goes first. It is for short messages, such as votes. A user must not be able to fill a link with them.
	Control Class = iota
	// Query is for the queries of reads.
	Query
	// Small is for short commands. It shares Config.QueueBytes with Large, but each of them may always use a quarter of
	// it, even if the other one has filled the queue.
	Small
	// Large is for long messages, and for those that are not urgent.
	Large
	// Bulk only gets what the other classes leave.
	Bulk
	// Barrier is only delivered when Config.Receive has returned for all earlier bodies to the same peer, except for
	// those that are lost or of class Bulk. It does not delay later bodies in the queue, and it may be lost itself.
	Barrier

	classCount
)

func (c Class) takesTurns() bool { return c == Query || c == Small || c == Large }

const (
	// entryOverheadBytes is what each body counts in addition to its length.
	entryOverheadBytes = 100
)

// entry is a body in a queue.
type entry struct {
	next       *entry
	body       []byte
	spans      []wire.Span
	number     uint64 // position among the entries of all flows
	takenBytes int
	splitID    uint64 // identifies its pieces; 0 until the first one is taken
}

// bytes returns what an entry counts until its last piece is taken.
func (e *entry) bytes() int64 { return int64(len(e.body) + entryOverheadBytes) }

// fifo contains the entries of one flow.
type fifo struct {
	Flow
	head, tail *entry
	bytes      int64
	turnBytes  int // bytes taken in its current turn, including the excess of the previous one
}

func (f *fifo) sharesTurnsWith(other fifo) bool {
	return f.User == other.User && f.Class.takesTurns() && other.Class.takesTurns()
}

// splitUsage is the size of the partly taken bodies of each class.
type splitUsage [classCount]struct{ shortBytes, longBytes int }

// add counts the first body of a flow when it begins (sign 1) or ends (sign -1).
func (u *splitUsage) add(f *fifo, sign int) {
	if size := len(f.head.body); size <= shortBodyBytesMax {
		u[f.Class].shortBytes += sign * size
	} else {
		u[f.Class].longBytes += sign * size
	}
}

// hasRoom reports whether the first body of a flow has begun or may begin.
func (u *splitUsage) hasRoom(f *fifo) bool {
	if f.head.takenBytes > 0 {
		return true
	}
	if size := len(f.head.body); size <= shortBodyBytesMax {
		return size <= pieceBytesMin || u[f.Class].shortBytes < shortSplitBytesMax
	}
	return u[f.Class].longBytes < longSplitBytesMax
}

// laneCounts contains a number of data frames for each lane, counted from the start of their lane group.
type laneCounts [LanesMax]uint64

// piece is a body, or a part of one, that a lane has taken.
type piece struct {
	pieceHeader        // zero if data is a whole body
	data               []byte
	spans              []wire.Span // the spans of the whole body, not only those in data
	barrierFrameCounts *laneCounts // only for a Barrier: the frames that must be handled first
}

// queue contains the bodies for one peer. A lane takes a few pieces whenever it can write. Thus the order is decided as
// late as possible, faster lanes get more, and bodies that are queued during a write leave together without a timer.
type queue struct {
	commandBytesMax int64         // Config.QueueBytes
	ready           chan struct{} // holds a token if there may be entries

	classBytes [classCount]atomic.Int64 // only changed under mu

	mu               sync.Mutex
	flows            []fifo // the flows with entries, in the order of their turns
	connected        bool
	closed           bool
	entryCount       int
	pushCount        uint64
	splitCount       uint64
	partlyTakenBytes splitUsage
	takenFrames      laneCounts

	busySince time.Time     // start of the time with entries that busyTime does not include yet
	busyTime  time.Duration // time with entries since the last call of takeBusyTime
}

func newQueue(commandBytesMax int) *queue {
	return &queue{commandBytesMax: int64(commandBytesMax), ready: make(chan struct{}, 1)}
}

// push adds a copy of a body. It returns false if there is no room, or if the queue has been closed.
func (q *queue) push(flow Flow, body []byte, spans ...wire.Span) bool {
	e := &entry{body: slices.Clone(body), spans: slices.Clone(spans)}
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.hasRoom(flow, len(body)) {
		return false
	}
	q.pushCount++
	e.number = q.pushCount
	if f := q.find(flow); f != nil {
		f.tail.next = e
		f.tail = e
		f.bytes += e.bytes()
	} else {
		q.flows = append(q.flows, fifo{Flow: flow, head: e, tail: e, bytes: e.bytes()})
	}
	q.classBytes[flow.Class].Add(e.bytes())
	q.entryCount++
	if q.entryCount == 1 {
		q.busySince = time.Now()
	}
	signal(q.ready)
	return true
}

// find returns the entries of a flow, or nil if it has none. The result is valid until the queue changes.
func (q *queue) find(flow Flow) *fifo {
	for i := range q.flows {
		if q.flows[i].Flow == flow {
			return &q.flows[i]
		}
	}
	return nil
}

func (q *queue) hasRoom(flow Flow, bodyBytes int) bool {
	class, used := flow.Class, q.bytes(flow.Class)
	switch {
	case q.closed:
		return false
	case !q.connected && used+int64(bodyBytes+entryOverheadBytes) > disconnectedQueueBytesMax:
		return false
	case class == Control:
		return used < controlQueueBytesMax
	case class == Barrier:
		return used < barrierQueueBytes && bodyBytes <= BarrierBytesMax
	case class == Bulk:
		return used < bulkQueueBytes
	case class == Query:
		return used < queryQueueBytes || used-q.largestOtherFlowBytes(flow) < queryQueueBytes/4
	default:
		return q.bytes(Small)+q.bytes(Large) < q.commandBytesMax || used-q.largestOtherFlowBytes(flow) < q.commandBytesMax/4
	}
}

// largestOtherFlowBytes returns the bytes of the largest other flow of the same class.
func (q *queue) largestOtherFlowBytes(flow Flow) (bytes int64) {
	for i := range q.flows {
		if f := &q.flows[i]; f.Class == flow.Class && f.User != flow.User {
			bytes = max(bytes, f.bytes)
		}
	}
	return bytes
}

// bytes returns what a class counts against its limit. It does not need mu.
func (q *queue) bytes(class Class) int64 { return q.classBytes[class].Load() }

// flowBytes returns the part of bytes that belongs to a flow.
func (q *queue) flowBytes(flow Flow) int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if f := q.find(flow); f != nil {
		return f.bytes
	}
	return 0
}

// take appends the next pieces for a lane, until they have pieceBytes together or the queue is empty. A turn of a flow
// has pieceBytes, too (deficit round robin; Shreedhar and Varghese, 1995).
func (q *queue) take(pieces []piece, lane, pieceBytes int) []piece {
	q.mu.Lock()
	defer q.mu.Unlock()
	for total := 0; total < pieceBytes && q.entryCount > 0; {
		at := q.nextFlow()
		f := &q.flows[at]
		p := q.takePiece(f, pieceBytes)
		if f.Class == Barrier {
			p.barrierFrameCounts = new(q.takenFrames)
		}
		size := frameHeaderBytes + len(p.data)
		f.turnBytes += size
		if f.turnBytes >= pieceBytes {
			f.turnBytes %= pieceBytes
			q.endTurn(at)
			at = len(q.flows) - 1
		}
		if q.flows[at].head == nil {
			q.removeFlow(at)
		}
		q.takenFrames[lane]++
		pieces, total = append(pieces, p), total+size
	}
	if q.entryCount > 0 {
		signal(q.ready)
	}
	return pieces
}

// endTurn moves a flow to the end, and the other flows of its user right before it. So a user with several flows has
// one turn in each round, and uses it for each of them in rotation. A flow that waits for room keeps its place.
func (q *queue) endTurn(at int) {
	ended := q.flows[at]
	q.flows = slices.Delete(q.flows, at, at+1)
	var buffer [classCount]fifo
	//lint:retained all flows are appended again
	moved, kept := buffer[:0], q.flows[:0]
	for _, f := range q.flows {
		if ended.sharesTurnsWith(f) && q.partlyTakenBytes.hasRoom(&f) {
			moved = append(moved, f)
		} else {
			kept = append(kept, f)
		}
	}
	q.flows = append(append(kept, moved...), ended)
}

// removeFlow removes an empty flow. The next flow of its user continues its turn.
func (q *queue) removeFlow(at int) {
	removed := q.flows[at]
	q.flows = slices.Delete(q.flows, at, at+1)
	if next := slices.IndexFunc(q.flows, removed.sharesTurnsWith); next >= 0 {
		q.flows[next].turnBytes += removed.turnBytes
	}
}

// nextFlow returns the index of the flow whose turn it is. The queue must not be empty.
func (q *queue) nextFlow() int {
	inTurn, barrier := -1, -1        // indexes of flows
	oldest := uint64(math.MaxUint64) // the number of the oldest frame in the flows that take turns
	for i := range q.flows {
		switch f := &q.flows[i]; {
		case f.Class == Control:
			return i
		case f.Class == Barrier:
			barrier = i
		case f.Class.takesTurns():
			oldest = min(oldest, f.head.number)
			if inTurn < 0 && q.partlyTakenBytes.hasRoom(f) {
				inTurn = i
			}
		}
	}
	switch {
	case barrier >= 0 && q.flows[barrier].head.number < oldest:
		return barrier
	case inTurn >= 0:
		return inTurn
	default:
		return 0 // only Bulk is left
	}
}

// takePiece takes pieceBytes of the first entry, or all the rest if no more than half of pieceBytes would remain.
func (q *queue) takePiece(f *fifo, pieceBytes int) piece {
	e := f.head
	p := piece{data: e.body[e.takenBytes:], spans: e.spans}
	if len(p.data) > pieceBytes*3/2 {
		p.data = p.data[:pieceBytes]
	}
	if len(p.data) < len(e.body) {
		if e.splitID == 0 {
			q.splitCount++
			e.splitID = q.splitCount
			q.partlyTakenBytes.add(f, 1)
		}
		p.pieceHeader = pieceHeader{id: e.splitID, offset: e.takenBytes, bodyBytes: len(e.body)}
	}
	e.takenBytes += len(p.data)
	if e.takenBytes == len(e.body) {
		if e.splitID != 0 {
			q.partlyTakenBytes.add(f, -1)
		}
		f.head, f.bytes = e.next, f.bytes-e.bytes()
		q.classBytes[f.Class].Add(-e.bytes())
		q.entryCount--
		if q.entryCount == 0 {
			q.busyTime += time.Since(q.busySince)
		}
	}
	return p
}

// takeBusyTime returns for how long the queue has had entries since the last call.
func (q *queue) takeBusyTime() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	backlog, now := q.busyTime, time.Now()
	if q.entryCount > 0 {
		backlog += now.Sub(q.busySince)
	}
	q.busyTime, q.busySince = 0, now
	return backlog
}

// connect prepares the queue for a new lane group.
func (q *queue) connect() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.connected, q.takenFrames = true, laneCounts{}
	q.busyTime, q.busySince = 0, time.Now()
}

// disconnect drops all entries after a lane group has ended, and returns their number.
func (q *queue) disconnect() (dropped int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for class := range q.classBytes {
		q.classBytes[class].Store(0)
	}
	dropped = q.entryCount
	q.flows = nil
	q.partlyTakenBytes = splitUsage{}
	q.connected = false
	q.entryCount = 0
	return dropped
}

// close drops all entries and rejects further ones.
func (q *queue) close() {
	q.mu.Lock()
	q.closed = true
	q.mu.Unlock()
	q.disconnect()
}

// signal puts a token into a channel of capacity 1, unless it has one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
