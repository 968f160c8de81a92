package transport

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Class determines when a body leaves the queue of a peer, and which limit it counts against. The bodies of one class
// leave in order, but may arrive in any order.
type Class uint8

const (
	// Control goes first. It is for short messages, such as votes.
	Control Class = iota
	// Small takes turns with Large, so that both get the same number of bytes. They share Config.QueueBytes, but each of
	// them may always use a quarter of it, even if the other one has filled the queue.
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

const (
	// These are the limits of the classes that Config.QueueBytes does not apply to. A class accepts bodies until it has
	// reached its limit, so it can exceed it by one body.
	controlQueueBytesMax = 1 << 20
	barrierQueueBytes    = 64 << 10
	bulkQueueBytes       = 12 << 20
	// disconnectedQueueBytesMax is the limit of each class while the peer is not connected. It is never exceeded. It is
	// enough for the bodies that are queued during a handshake, but so small that old bodies do not keep the link busy
	// after an outage.
	disconnectedQueueBytesMax = 128 << 10
	// entryOverheadBytes is what each body counts in addition to its length.
	entryOverheadBytes = 100

	// BarrierBytesMax is the largest body of class Barrier. It is never split, because one lane must wait for all of it.
	BarrierBytesMax = pieceBytesMin
)

// entry is a body in a queue.
type entry struct {
	next       *entry
	body       []byte
	spans      []wire.Span
	number     uint64 // position among the entries of all classes
	takenBytes int
	splitID    uint64 // identifies its pieces; 0 until the first one is taken
}

// fifo contains the entries of one class.
type fifo struct {
	head, tail *entry
	bytes      atomic.Int64 // bytes not taken yet, plus entryOverheadBytes for each entry; only changed under queue.mu
}

// laneCounts contains a number of data frames for each lane, counted from the start of their lane group.
type laneCounts [LanesMax]uint64

// piece is a body, or a part of one, that a lane has taken.
type piece struct {
	pieceHeader // zero if data is a whole body
	data        []byte
	spans       []wire.Span // the spans of the whole body, not only those in data
	after       *laneCounts // only for a Barrier: the frames that must be handled first
}

// queue contains the bodies for one peer. A lane takes a few pieces whenever it can write. Thus the order is decided as
// late as possible, faster lanes get more, and bodies that are queued during a write leave together without a timer.
type queue struct {
	commandBytesMax int64         // Config.QueueBytes
	ready           chan struct{} // holds a token if there may be entries

	mu         sync.Mutex
	classes    [classCount]fifo
	connected  bool
	closed     bool
	entryCount int
	pushCount  uint64
	splitCount uint64
	taken      laneCounts
	smallLead  int // how many more bytes Small has had than Large while both were waiting

	busySince time.Time     // start of the time with entries that busyTime does not include yet
	busyTime  time.Duration // time with entries since the last call of takeBusyTime
}

func newQueue(commandBytesMax int) *queue {
	return &queue{commandBytesMax: int64(commandBytesMax), ready: make(chan struct{}, 1)}
}

// push adds a copy of a body. It returns false if there is no room, or if the queue has been closed.
func (q *queue) push(class Class, body []byte, spans ...wire.Span) bool {
	e := &entry{body: slices.Clone(body), spans: slices.Clone(spans)}
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.hasRoom(class, len(body)) {
		return false
	}
	q.pushCount++
	e.number = q.pushCount
	f := &q.classes[class]
	if f.head == nil {
		f.head = e
	} else {
		f.tail.next = e
	}
	f.tail = e
	f.bytes.Add(int64(len(body) + entryOverheadBytes))
	if q.entryCount++; q.entryCount == 1 {
		q.busySince = time.Now()
	}
	signal(q.ready)
	return true
}

func (q *queue) hasRoom(class Class, bodyBytes int) bool {
	used := q.bytes(class)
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
	default:
		return q.bytes(Small)+q.bytes(Large) < q.commandBytesMax || used < q.commandBytesMax/4
	}
}

// bytes returns what a class counts against its limit. It does not need mu.
func (q *queue) bytes(class Class) int64 { return q.classes[class].bytes.Load() }

// take appends the next pieces for a lane, until they have pieceBytes together or the queue is empty.
func (q *queue) take(pieces []piece, lane, pieceBytes int) []piece {
	q.mu.Lock()
	defer q.mu.Unlock()
	for total := 0; total < pieceBytes && q.entryCount > 0; {
		class := q.nextClass()
		contended := q.classes[Small].head != nil && q.classes[Large].head != nil
		p := q.takePiece(&q.classes[class], pieceBytes)
		size := frameHeaderBytes + len(p.data)
		switch {
		case class == Barrier:
			p.after = new(q.taken)
		case class == Small && contended:
			q.smallLead += size
		case class == Large && contended:
			q.smallLead -= size
		}
		q.taken[lane]++
		pieces, total = append(pieces, p), total+size
	}
	if q.entryCount > 0 {
		signal(q.ready)
	}
	return pieces
}

// nextClass returns the class whose turn it is. The queue must not be empty.
func (q *queue) nextClass() Class {
	small, large, barrier := q.classes[Small].head, q.classes[Large].head, q.classes[Barrier].head
	switch {
	case q.classes[Control].head != nil:
		return Control
	case barrier != nil && barrier.precedes(small) && barrier.precedes(large):
		return Barrier
	case small != nil && (large == nil || q.smallLead <= 0):
		return Small
	case large != nil:
		return Large
	default:
		return Bulk
	}
}

func (e *entry) precedes(other *entry) bool { return other == nil || e.number < other.number }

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
		}
		p.pieceHeader = pieceHeader{id: e.splitID, offset: e.takenBytes, bodyBytes: len(e.body)}
	}
	f.bytes.Add(-int64(len(p.data)))
	if e.takenBytes += len(p.data); e.takenBytes == len(e.body) {
		f.bytes.Add(-entryOverheadBytes)
		if f.head = e.next; f.head == nil {
			f.tail = nil
		}
		if q.entryCount--; q.entryCount == 0 {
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
	q.connected, q.taken = true, laneCounts{}
	q.busyTime, q.busySince = 0, time.Now()
}

// disconnect drops all entries after a lane group has ended, and returns their number.
func (q *queue) disconnect() (dropped int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for class := range q.classes {
		f := &q.classes[class]
		f.head, f.tail = nil, nil
		f.bytes.Store(0)
	}
	dropped = q.entryCount
	q.connected, q.entryCount = false, 0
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
