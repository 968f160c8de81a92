package clients

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"runtime"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

const (
	// readBufferBytes is the size of the read buffer.
	readBufferBytes = 32 << 10
	// probePaddingBytes is the padding of a probe. A restarted replica answers a packet of an old connection with a QUIC
	// stateless reset, but only if the packet is long enough. With the padding, the next probe detects a restart.
	probePaddingBytes = 64
	// frameOverheadBytes is an upper bound for the size of a request's frame without its payload.
	frameOverheadBytes = 128
)

// conn is a stream to one replica, with a queue and two goroutines, one for writing and one for reading.
//
// Invariants, under mu: queue contains the operations that have not been sent yet, in order; inFlight contains those in
// flight, by ID; both are empty if the connection is closed.
type conn struct {
	pool        *connPool
	quicConn    *quic.Conn
	stream      *quic.Stream
	frameReader *wire.FrameReader
	endpoint    string // the endpoint that we have dialled
	certificate certificateID
	firstHello  wire.ServerHello // the first hello
	helloRTT    time.Duration    // round trip of the hello
	health      connHealth
	formatLevel uint32 // of the cluster, by the last hello; pool.mu guards it

	wake chan struct{} // wakes the writer
	done chan struct{} // closed when the connection is closed

	mu                 sync.Mutex
	closed             bool
	queue              []*Future
	inFlight           map[uint64]attempt
	hedgedAttempts     map[uint64]attempt // operations that were sent here, and then copied to another connection
	lastQuorumResultAt time.Time          // time of the last result that needed a quorum
	watchPollCount     int                // number of watches in inFlight; they normally stay open for long
	lastMessageID      uint64
	probe              probe
	earliestDeadline   time.Time // no operation of this connection has an earlier deadline; zero if there is none
	answeredCount      uint64    // number of responses that failedCount does not count
	failedCount        uint64    // number of operations that timed out or that the replica could not serve
}

// attempt is a copy of an operation that has no response yet.
type attempt struct {
	*Future
	sentAt time.Time
}

// probe is the state of the current ping.
type probe struct {
	state     probeState
	id        uint64
	startedAt time.Time
}

type probeState uint8

const (
	probeIdle probeState = iota
	probeDue             // the writer must send a probe
	probeSent
)

// enqueue adds operations that are sent together. It returns false if the connection is closed.
func (cn *conn) enqueue(futures ...*Future) bool {
	cn.mu.Lock()
	if cn.closed {
		cn.mu.Unlock()
		return false
	}
	cn.queue = append(cn.queue, futures...)
	for _, f := range futures {
		if cn.earliestDeadline.IsZero() || f.deadline.Before(cn.earliestDeadline) {
			cn.earliestDeadline = f.deadline
		}
	}
	cn.mu.Unlock()
	cn.wakeWriter()
	return true
}

// wakeWriter wakes the writer. Since the channel holds one token, no wake-up is lost.
func (cn *conn) wakeWriter() {
	select {
	case cn.wake <- struct{}{}:
	default:
	}
}

// startProbe makes the writer send a ping, unless there is already one in flight.
func (cn *conn) startProbe() {
	cn.mu.Lock()
	start := cn.probe.state == probeIdle && !cn.closed
	if start {
		cn.probe.state = probeDue
		cn.probe.startedAt = time.Now()
	}
	cn.mu.Unlock()
	if start {
		cn.wakeWriter()
	}
}

// writeLoop sends the queue to the stream until the connection ends. All waiting operations are sent in as few writes
// as possible. This makes batches grow under load, without causing a delay when there is no load.
func (cn *conn) writeLoop() {
	defer cn.pool.wg.Done()
	var buf []byte
	var batch []outgoingRequest
	for {
		select {
		case <-cn.wake:
		case <-cn.done:
			return
		}
		if cn.shouldYieldBeforeWrite() {
			runtime.Gosched()
		}
		for {
			var more bool
			batch, more = cn.takeBatch(batch[:0])
			if len(batch) == 0 {
				break
			}
			buf = appendRequests(buf[:0], batch, cn.firstHello.LineageID)
			clear(batch)
			_, err := cn.stream.Write(buf)
			if err != nil {
				cn.close(fmt.Errorf("send requests: %w", err))
				return
			}
			if !more {
				break
			}
		}
	}
}

// shouldYieldBeforeWrite reports whether the writer should let other goroutines run before it writes. On a busy
// connection, one packet of responses wakes many callers, and the first one wakes the writer. Their next requests can
// share a packet.
func (cn *conn) shouldYieldBeforeWrite() bool {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	isBusy := len(cn.inFlight)-cn.watchPollCount+len(cn.queue) >= clientproto.BusyConnRequestsMin
	return isBusy && len(cn.queue) < requestsPerPacket
}

// outgoingRequest is a request that was taken from the queue by the writer.
type outgoingRequest struct {
	id     uint64
	future *Future // nil for a probe
}

// takeBatch moves queued operations, up to streamWriteBytesMax, to inFlight. Since they may take effect from now on,
// their state becomes stateSent here. It appends them to batch, after a probe if one is due, and also reports whether
// operations remain in the queue.
func (cn *conn) takeBatch(batch []outgoingRequest) ([]outgoingRequest, bool) {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	if cn.closed {
		return batch, false
	}
	if cn.probe.state == probeDue {
		cn.lastMessageID++
		cn.probe = probe{state: probeSent, id: cn.lastMessageID, startedAt: time.Now()}
		batch = append(batch, outgoingRequest{id: cn.lastMessageID})
	}
	bytes := 0
	taken := 0
	now := time.Now()
	for _, f := range cn.queue {
		if bytes >= streamWriteBytesMax {
			break
		}
		taken++
		f.lastReplica.Store(uint32(cn.firstHello.Replica))
		if !f.state.CompareAndSwap(stateQueued, stateSent) {
			continue
		}
		f.copiesSent.Add(1)
		cn.lastMessageID++
		cn.inFlight[cn.lastMessageID] = attempt{f, now}
		if f.isWatchPoll() {
			cn.watchPollCount++
		}
		batch = append(batch, outgoingRequest{id: cn.lastMessageID, future: f})
		bytes += len(f.request.Payload) + frameOverheadBytes
	}
	rest := copy(cn.queue, cn.queue[taken:])
	clear(cn.queue[rest:])
	cn.queue = cn.queue[:rest]
	return batch, rest > 0
}

var probePadding [probePaddingBytes]byte

// appendRequests appends the frames of a batch. The remaining time is sent instead of the deadline, because the
// replica's clock may be different.
func appendRequests(buf []byte, batch []outgoingRequest, lineage epaxos.LineageID) []byte {
	now := time.Now()
	for _, b := range batch {
		request := wire.ClientRequest{ID: b.id, Kind: wire.RequestPing, Payload: probePadding[:]}
		if b.future != nil {
			left := max(b.future.deadline.Sub(now), time.Microsecond)
			request.Kind = b.future.kind
			request.TimeoutMicros = uint64(left.Microseconds())
			request.Payload = b.future.request.Payload
			request.BackupChecksum = b.future.request.backupChecksum
			b.future.fillHeader(&request, lineage)
			if request.Kind == wire.RequestCommand {
				request.UnixMillis = uint64(max(now.UnixMilli(), 0))
			}
		}
		buf = clientproto.AppendFrame(buf, func(b []byte) []byte { return wire.AppendClientRequest(b, &request) })
	}
	return buf
}

// fillHeader sets the session and number of a request, and for reads, the consistency and the token. lineage is that of
// the receiving replica.
func (f *Future) fillHeader(request *wire.ClientRequest, lineage epaxos.LineageID) {
	if id := f.id.Load(); id != nil {
		request.Session, request.Number = id.Session, id.Number
	}
	if f.kind == wire.RequestStaleBackupPart {
		request.Token = binary.BigEndian.AppendUint64(nil, f.request.staleBackup)
	}
	if f.kind != wire.RequestRead && f.kind != wire.RequestSnapshotPart && f.kind != wire.RequestWatch {
		return
	}
	if !f.request.Snapshot.IsZero() {
		request.Consistency, request.Token = wire.SnapshotConsistency, wire.AppendSnapshotID(nil, f.request.Snapshot.id)
		return
	}
	request.Consistency = wire.Consistency(cmp.Or(f.request.Consistency, Linearizable))
	if f.request.Consistency == SessionConsistent {
		token := f.request.Token.clone()
		// Add the client's own read token only if it and the caller's token belong to the replica's lineage, because tokens
		// of different lineages cannot be merged. The replica rejects a caller's token of another lineage.
		seen := f.client.ReadToken()
		if seen.token.LineageID == lineage && (token.isZero() || token.token.LineageID == lineage) {
			token.merge(seen.token)
		}
		request.Token = wire.AppendReadToken(nil, &token.token)
	}
}

// readLoop handles responses until the stream ends, and returns the reason.
func (cn *conn) readLoop() error {
	for {
		body, err := cn.frameReader.Next()
		if err != nil {
			return fmt.Errorf("read responses: %w", err)
		}
		kind, err := wire.ClientMessageType(body)
		if err != nil {
			return fmt.Errorf("read responses: %w", err)
		}
		if err := cn.handleMessage(kind, body); err != nil {
			return fmt.Errorf("read responses: %w", err)
		}
	}
}

// handleMessage handles one message. Any message except a response or a hello is an error, because the rest of the
// stream can't be trusted after a malformed message.
func (cn *conn) handleMessage(kind wire.MessageType, body []byte) error {
	switch kind {
	case wire.TypeClientResponse:
		response, err := wire.DecodeClientResponse(body)
		if err != nil {
			return err
		}
		cn.handleResponse(&response)
		return nil
	case wire.TypeServerHello:
		hello, err := wire.DecodeServerHello(body)
		if err != nil {
			return err
		}
		if hello.Cluster != cn.firstHello.Cluster || hello.Replica != cn.firstHello.Replica {
			return fmt.Errorf("%w: replica %d became replica %d", wire.ErrMalformed, cn.firstHello.Replica, hello.Replica)
		}
		cn.pool.handleLaterHello(cn, &hello)
		return nil
	default:
		return fmt.Errorf("%w: message of type %d from a replica", wire.ErrMalformed, kind)
	}
}

// handleResponse matches a response to the probe or to an operation, updates the counters for the health check, and
// passes the response on to the Client. It drops responses to operations that have already been removed.
func (cn *conn) handleResponse(response *wire.ClientResponse) {
	cn.mu.Lock()
	if cn.probe.state == probeSent && cn.probe.id == response.ID {
		rtt := time.Since(cn.probe.startedAt)
		cn.pool.updateClockError(response.UnixMillis, cn.probe.startedAt)
		cn.probe = probe{}
		cn.mu.Unlock()
		cn.pool.recordRTT(cn, rtt)
		return
	}
	f, open := cn.inFlight[response.ID]
	if open {
		cn.removeInFlight(response.ID, f.Future)
	} else {
		f = cn.hedgedAttempts[response.ID]
		delete(cn.hedgedAttempts, response.ID)
	}
	now, succeeded := time.Now(), f.Future != nil && response.Code == wire.CodeOK
	if succeeded && f.provesQuorum(response) {
		cn.lastQuorumResultAt = now
	}
	switch response.Code {
	case wire.CodeTimeout, wire.CodeUnavailable, wire.CodeInternal:
		if !open || !f.isWatchPoll() {
			cn.failedCount++
		}
	default:
		cn.answeredCount++
	}
	cn.mu.Unlock()
	if open || succeeded { // after an error of a hedged operation, its other copy may still succeed
		f.client.hedger.recordResponse(f.Future, response, now.Sub(f.sentAt))
		f.client.handleResponse(f.Future, response, clockError(response.UnixMillis, f.sentAt, now))
	}
}

// removeInFlight removes an operation from inFlight. mu must be held.
func (cn *conn) removeInFlight(id uint64, f *Future) {
	delete(cn.inFlight, id)
	if f.isWatchPoll() {
		cn.watchPollCount--
	}
}

// connStats describes a connection for the timer loop.
type connStats struct {
	inFlightCount int           // operations in flight, without watches
	answeredCount uint64        // total since the connection began
	failedCount   uint64        // total since the connection began
	probeAge      time.Duration // age of the unanswered probe; 0 if there is none
}

// expireOverdue fails the operations that have passed their deadline, and returns the connection's statistics. If full
// is set, all contexts are checked as well. Otherwise, the operations are only checked if a deadline may have passed.
func (cn *conn) expireOverdue(now time.Time, full bool) connStats {
	var ended []expiredOp
	cn.mu.Lock()
	if full || !cn.earliestDeadline.IsZero() && !now.Before(cn.earliestDeadline) {
		ended = cn.collectExpired(now)
	}
	stats := connStats{
		inFlightCount: len(cn.inFlight) + len(cn.hedgedAttempts) - cn.watchPollCount,
		answeredCount: cn.answeredCount, failedCount: cn.failedCount,
	}
	if cn.probe.state != probeIdle {
		stats.probeAge = now.Sub(cn.probe.startedAt)
	}
	cn.mu.Unlock()
	for _, e := range ended {
		e.future.expire(e.cause)
	}
	return stats
}

type expiredOp struct {
	future *Future
	cause  error // why the operation has expired
}

// collectExpired removes finished and overdue operations, returns the overdue ones, and updates earliestDeadline. mu
// must be held.
func (cn *conn) collectExpired(now time.Time) []expiredOp {
	var ended []expiredOp
	cn.earliestDeadline = time.Time{}
	stays := func(f *Future) bool {
		if f.finished() {
			return false
		}
		if cause := f.contextErr(now); cause != nil {
			ended = append(ended, expiredOp{f, cause})
			return false
		}
		if cn.earliestDeadline.IsZero() || f.deadline.Before(cn.earliestDeadline) {
			cn.earliestDeadline = f.deadline
		}
		return true
	}
	kept := cn.queue[:0]
	for _, f := range cn.queue {
		if stays(f) {
			kept = append(kept, f)
		}
	}
	clear(cn.queue[len(kept):])
	cn.queue = kept
	for id, f := range cn.inFlight {
		if !stays(f.Future) {
			cn.removeInFlight(id, f.Future)
			if !f.isWatchPoll() {
				cn.failedCount++
			}
		}
	}
	maps.DeleteFunc(cn.hedgedAttempts, func(_ uint64, f attempt) bool { return !now.Before(f.deadline) })
	return ended
}

// takeReroutable removes and returns the operations that can be sent to another replica without doing any harm. These
// are the ones that have not been sent yet and those that can be repeated.
func (cn *conn) takeReroutable() []*Future {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	movable := append([]*Future(nil), cn.queue...)
	clear(cn.queue)
	cn.queue = cn.queue[:0]
	clear(cn.hedgedAttempts)
	for id, f := range cn.inFlight {
		if f.requeue() {
			cn.removeInFlight(id, f.Future)
			movable = append(movable, f.Future)
		}
	}
	return movable
}

// rerouteOperations sends the operations in flight to another replica, provided that this is safe.
func (cn *conn) rerouteOperations() {
	for _, f := range cn.takeReroutable() {
		f.reroute(cn.firstHello.Replica)
	}
}

// close ends the connection. If it is called more than once, the first reason is used.
func (cn *conn) close(reason error) {
	cn.mu.Lock()
	cn.closeAndUnlock(reason)
}

// closeIfIdle ends the connection unless an operation is queued or in flight.
func (cn *conn) closeIfIdle(reason error) {
	cn.mu.Lock()
	if len(cn.queue)+len(cn.inFlight) > 0 {
		cn.mu.Unlock()
		return
	}
	cn.closeAndUnlock(reason)
}

// closeAndUnlock ends the connection, reroutes the operations that are unsent or idempotent, and fails the others. It
// must be called with mu held, and unlocks it.
func (cn *conn) closeAndUnlock(reason error) {
	if cn.closed {
		cn.mu.Unlock()
		return
	}
	cn.closed = true
	queue, open := cn.queue, cn.inFlight
	cn.queue = nil
	cn.inFlight = nil
	cn.hedgedAttempts = nil
	cn.mu.Unlock()
	close(cn.done)
	clientproto.Close(cn.quicConn, closeCode(reason), reason.Error())

	for _, f := range queue {
		f.reroute(cn.firstHello.Replica)
	}
	for _, f := range open {
		if f.requeue() {
			f.reroute(cn.firstHello.Replica)
			continue
		}
		f.fail(CodeUnavailable, "the connection was lost before a response arrived: "+reason.Error(), reason)
	}
}

// closeCode returns the code to be sent to the replica when the connection is closed.
func closeCode(reason error) quic.ApplicationErrorCode {
	if errors.Is(reason, wire.ErrMalformed) {
		return clientproto.CloseMalformed
	}
	return clientproto.CloseDone
}

func newFrameReader(r io.Reader) *wire.FrameReader {
	return wire.NewFrameReader(bufio.NewReaderSize(r, readBufferBytes), wire.ClientFrameBytesMax)
}
