package clients

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

const (
	// flushBytes limits one write to the stream. Requests can still be sent to another replica as long as they are in
	// the queue, and larger writes would not be faster.
	flushBytes = 12 << 10
	// readBytes is the size of the read buffer.
	readBytes = 32 << 10
	// Probes have to be padded, because a restarted replica will only respond to longer packets with a stateless reset.
	// This allows us to detect a restart with the next probe.
	probePadding = 64
	// frameOverhead is an upper bound for the size of a request's frame without its payload.
	frameOverhead = 128
)

// PayloadMax is the largest payload of a request, in bytes. The largest possible payload might be slightly smaller,
// because the keys of the request count against the same limit.
const PayloadMax = wire.CommandMax

// session is a stream to one replica, with a queue and two goroutines, one for writing and one for reading.
//
// Invariants, under mu: queue contains the operations that have not been sent yet, in order; open contains those in
// flight, by ID; both are empty if the session is dead.
type session struct {
	client  *Client
	conn    *quic.Conn
	stream  *quic.Stream
	frames  *wire.FrameReader
	via     string           // the endpoint that we have dialled
	hello   wire.ServerHello // the first hello
	helloIn time.Duration    // round trip of the hello

	wake chan struct{} // wakes the writer
	done chan struct{} // closed when the session is dead

	mu       sync.Mutex
	dead     bool
	queue    []*Future
	open     map[uint64]flight
	hedged   map[uint64]flight // sent here, but another session is now responsible for them
	progress time.Time         // of the last result that needed a quorum
	polls    int               // number of watches in open; they normally stay open for long
	lastID   uint64
	probe    probe
	earliest time.Time // no operation of this session has an earlier deadline; zero if there is none
	answered uint64    // number of operations that the replica executed or rejected, without those in failed
	failed   uint64    // number of operations that timed out or that the replica could not serve
}

// flight is a copy of an operation that has no response yet.
type flight struct {
	*Future
	sent time.Time
}

// probe is the state of the current ping.
type probe struct {
	state probeState
	id    uint64
	since time.Time
}

type probeState uint8

const (
	probeIdle probeState = iota
	probeDue             // to be written
	probeSent
)

// enqueue adds operations that will be sent together. It returns false if the session is dead.
func (s *session) enqueue(futures ...*Future) bool {
	s.mu.Lock()
	if s.dead {
		s.mu.Unlock()
		return false
	}
	s.queue = append(s.queue, futures...)
	for _, f := range futures {
		if s.earliest.IsZero() || f.deadline.Before(s.earliest) {
			s.earliest = f.deadline
		}
	}
	s.mu.Unlock()
	s.signal()
	return true
}

// signal wakes the writer. Since the channel holds one token, no wake-up will be lost.
func (s *session) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// startProbe makes the writer send a ping, unless there is already one in flight.
func (s *session) startProbe() {
	s.mu.Lock()
	start := s.probe.state == probeIdle && !s.dead
	if start {
		s.probe.state = probeDue
		s.probe.since = time.Now()
	}
	s.mu.Unlock()
	if start {
		s.signal()
	}
}

// write sends the queue to the stream until the session ends. All waiting operations are sent in as few writes as
// possible. This makes batches grow under load, without causing a delay when there is no load.
func (s *session) write() {
	defer s.client.wg.Done()
	var buf []byte
	var batch []sending
	for {
		select {
		case <-s.wake:
		case <-s.done:
			return
		}
		for {
			var more bool
			if batch, more = s.take(batch[:0]); len(batch) == 0 {
				break
			}
			buf = encode(buf[:0], batch, s.hello.History)
			clear(batch)
			_, err := s.stream.Write(buf)
			if err != nil {
				s.abort(fmt.Errorf("send requests: %w", err))
				return
			}
			if !more {
				break
			}
		}
	}
}

// sending is a request that was taken from the queue by the writer.
type sending struct {
	id     uint64
	future *Future // nil for a probe
}

// take moves queued operations, up to flushBytes, to open. Since they might take effect from now on, their state has
// to be set to stateSent here.
func (s *session) take(batch []sending) ([]sending, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dead {
		return batch, false
	}
	if s.probe.state == probeDue {
		s.lastID++
		s.probe = probe{state: probeSent, id: s.lastID, since: time.Now()}
		batch = append(batch, sending{id: s.lastID})
	}
	bytes, taken, now := 0, 0, time.Now()
	for _, f := range s.queue {
		if bytes >= flushBytes {
			break
		}
		taken++
		f.replica.Store(uint32(s.hello.Replica))
		if !f.state.CompareAndSwap(stateQueued, stateSent) {
			continue
		}
		f.copies.Add(1)
		s.lastID++
		s.open[s.lastID] = flight{f, now}
		if f.polls() {
			s.polls++
		}
		batch = append(batch, sending{id: s.lastID, future: f})
		bytes += len(f.request.Payload) + frameOverhead
	}
	rest := copy(s.queue, s.queue[taken:])
	clear(s.queue[rest:])
	s.queue = s.queue[:rest]
	return batch, rest > 0
}

var padding [probePadding]byte

// encode appends the frames of a batch. The remaining time is sent instead of the deadline, because the replica's
// clock might be different.
func encode(buf []byte, batch []sending, history epaxos.History) []byte {
	now := time.Now()
	for _, b := range batch {
		request := wire.ClientRequest{ID: b.id, Kind: wire.RequestPing, Payload: padding[:]}
		if b.future != nil {
			left := max(b.future.deadline.Sub(now), time.Microsecond)
			request.Kind = b.future.kind
			request.Timeout = uint64(left.Microseconds())
			request.Payload = b.future.request.Payload
			b.future.address(&request, history)
		}
		buf = clientproto.AppendFrame(buf, func(b []byte) []byte { return wire.AppendClientRequest(b, &request) })
	}
	return buf
}

// address adds the request ID and the consistency to a request. history is that of the replica.
func (f *Future) address(request *wire.ClientRequest, history epaxos.History) {
	if id := f.id.Load(); id != nil {
		request.Session, request.Number = id.Session, id.Number
	}
	if f.kind != wire.RequestRead && f.kind != wire.RequestCopy && f.kind != wire.RequestWatch {
		return
	}
	if !f.request.Snapshot.IsZero() {
		request.Consistency, request.Token = wire.SnapshotConsistency, wire.AppendSnapshotID(nil, f.request.Snapshot.id)
		return
	}
	request.Consistency = wire.Consistency(cmp.Or(f.request.Consistency, Linearizable))
	if f.request.Consistency == SessionConsistent {
		token := f.request.Token.clone()
		// It is impossible for the replica to include what the client saw in an earlier history. If the caller's token
		// belongs to another history, the replica will reject it.
		if seen := f.client.ReadToken(); seen.token.History == history && (token.isZero() || token.token.History == history) {
			token.merge(seen.token)
		}
		request.Token = wire.AppendToken(nil, &token.token)
	}
}

// read handles responses until the stream ends, and returns the reason.
func (s *session) read() error {
	for {
		body, err := s.frames.Next()
		if err != nil {
			return fmt.Errorf("read responses: %w", err)
		}
		kind, err := wire.ClientMessageType(body)
		if err != nil {
			return fmt.Errorf("read responses: %w", err)
		}
		if err := s.handle(kind, body); err != nil {
			return fmt.Errorf("read responses: %w", err)
		}
	}
}

// handle handles one message. Any message except a response or a hello is an error, because the rest of the stream
// can't be trusted after a malformed message.
func (s *session) handle(kind wire.MessageType, body []byte) error {
	switch kind {
	case wire.TypeClientResponse:
		response, err := wire.DecodeClientResponse(body)
		if err != nil {
			return err
		}
		s.settle(&response)
		return nil
	case wire.TypeServerHello:
		hello, err := wire.DecodeServerHello(body)
		if err != nil {
			return err
		}
		if hello.Cluster != s.hello.Cluster || hello.Replica != s.hello.Replica {
			return fmt.Errorf("%w: replica %d became replica %d", wire.ErrMalformed, s.hello.Replica, hello.Replica)
		}
		s.client.greeted(s, &hello)
		return nil
	default:
		return fmt.Errorf("%w: message of type %d from a replica", wire.ErrMalformed, kind)
	}
}

// settle finds the operation for a response. If it doesn't exist, the operation ended before the response arrived.
func (s *session) settle(response *wire.ClientResponse) {
	s.mu.Lock()
	if s.probe.state == probeSent && s.probe.id == response.ID {
		rtt := time.Since(s.probe.since)
		s.probe = probe{}
		s.mu.Unlock()
		s.client.measured(s, rtt)
		return
	}
	f, open := s.open[response.ID]
	if open {
		s.drop(response.ID, f.Future)
	} else {
		f = s.hedged[response.ID]
		delete(s.hedged, response.ID)
	}
	now, succeeded := time.Now(), f.Future != nil && response.Code == wire.CodeOK
	if succeeded && f.needsQuorum() {
		s.progress = now
	}
	switch response.Code {
	case wire.CodeTimeout, wire.CodeUnavailable, wire.CodeInternal:
		if !open || !f.polls() {
			s.failed++
		}
	default:
		s.answered++
	}
	s.mu.Unlock()
	if open || succeeded { // an error of a hedged operation says nothing about its other copy
		s.client.hedging.answered(f.Future, response.Code, now.Sub(f.sent))
		s.client.answered(f.Future, response)
	}
}

// drop removes an operation from open. mu must be held.
func (s *session) drop(id uint64, f *Future) {
	delete(s.open, id)
	if f.polls() {
		s.polls--
	}
}

// load describes a session for the keeper.
type load struct {
	open     int           // operations in flight, without watches
	answered uint64        // so far
	failed   uint64        // so far
	probing  time.Duration // age of the unanswered probe; 0 if there is none
}

// sweep fails the operations that have passed their deadline. If full is set, all contexts are checked as well.
// Otherwise, the operations are only checked if a deadline might have passed.
func (s *session) sweep(now time.Time, full bool) load {
	var ended []ending
	s.mu.Lock()
	if full || !s.earliest.IsZero() && !now.Before(s.earliest) {
		ended = s.collectEnded(now)
	}
	l := load{open: len(s.open) + len(s.hedged) - s.polls, answered: s.answered, failed: s.failed}
	if s.probe.state != probeIdle {
		l.probing = now.Sub(s.probe.since)
	}
	s.mu.Unlock()
	for _, e := range ended {
		e.future.expire(e.cause)
	}
	return l
}

type ending struct {
	future *Future
	cause  error
}

// collectEnded removes finished and overdue operations, returns the overdue ones, and updates earliest. mu must be
// held.
func (s *session) collectEnded(now time.Time) []ending {
	var ended []ending
	s.earliest = time.Time{}
	stays := func(f *Future) bool {
		if f.finished() {
			return false
		}
		if cause := f.overdue(now); cause != nil {
			ended = append(ended, ending{f, cause})
			return false
		}
		if s.earliest.IsZero() || f.deadline.Before(s.earliest) {
			s.earliest = f.deadline
		}
		return true
	}
	kept := s.queue[:0]
	for _, f := range s.queue {
		if stays(f) {
			kept = append(kept, f)
		}
	}
	clear(s.queue[len(kept):])
	s.queue = kept
	for id, f := range s.open {
		if !stays(f.Future) {
			s.drop(id, f.Future)
			if !f.polls() {
				s.failed++
			}
		}
	}
	maps.DeleteFunc(s.hedged, func(_ uint64, f flight) bool { return !now.Before(f.deadline) })
	return ended
}

// evacuate returns the operations that can be sent to another replica without doing any harm. These are the ones that
// have not been sent yet and those that can be repeated.
func (s *session) evacuate() []*Future {
	s.mu.Lock()
	defer s.mu.Unlock()
	free := append([]*Future(nil), s.queue...)
	clear(s.queue)
	s.queue = s.queue[:0]
	clear(s.hedged)
	for id, f := range s.open {
		if f.takeBack() {
			s.drop(id, f.Future)
			free = append(free, f.Future)
		}
	}
	return free
}

// abort ends the session. If it is called more than once, the first reason is used.
func (s *session) abort(reason error) {
	s.mu.Lock()
	s.end(reason)
}

// endIfIdle ends the session unless an operation is queued or in flight.
func (s *session) endIfIdle(reason error) {
	s.mu.Lock()
	if len(s.queue)+len(s.open) > 0 {
		s.mu.Unlock()
		return
	}
	s.end(reason)
}

// end ends the session. It must be called with mu held, and unlocks it.
func (s *session) end(reason error) {
	if s.dead {
		s.mu.Unlock()
		return
	}
	s.dead = true
	queue, open := s.queue, s.open
	s.queue, s.open, s.hedged = nil, nil, nil
	s.mu.Unlock()
	close(s.done)
	clientproto.Close(s.conn, closeCode(reason), reason.Error())

	for _, f := range queue {
		s.client.rescue(f, s.hello.Replica)
	}
	for _, f := range open {
		if f.takeBack() {
			s.client.rescue(f.Future, s.hello.Replica)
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

func newFrames(r io.Reader) *wire.FrameReader {
	return wire.NewFrameReader(bufio.NewReaderSize(r, readBytes), wire.ClientFrameMax)
}
