// Package framemeter measures the memory for the QUIC frames that a client makes quic-go keep, detects floods of tiny
// frames, and divides the time for packets. quic-go has no limits for these that are low enough, and only shows the
// frames to a tracer.
//
// Flow control only limits the bytes of received frames, but quic-go keeps each separately until the application reads
// it. A frame of 128 bytes holds a whole packet buffer, and one of a single byte about 150 bytes, so a receive window
// of 64 KiB can take 10 MiB. It can take far more if the client surrounds each frame with garbage of the same size,
// because Go then cannot reuse its page. Sent frames stay until the client acknowledges them, and can take 30 MiB.
//
// The estimates depend on the internals of quic-go 0.67. After an upgrade, run the attacks in
// verification/process/quic_attacks_test.go.
package framemeter

import (
	"context"
	"io"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
	"github.com/quic-go/quic-go/qlogwriter"

	"github.com/epaxos/epaxos/internal/timeslice"
)

// Work has the unit of the costs of frames.
const (
	packetWork  = 32
	timePerWork = timeslice.Length / (256 * packetWork)
)

const (
	// A frame takes bufferedFrameBytes if its length is at least bufferedFrameMin, and otherwise up to tinyFrameBytes.
	bufferedFrameMin   = 128
	bufferedFrameBytes = 1536
	tinyFrameBytes     = 288
	// pageBytes is what an unread short frame keeps among garbage. An honest client can have thousands of such frames,
	// so its Limit only counts them like this before Join. Afterwards, HeldBytesMax does.
	pageBytes = 8 << 10
	// longFrameMin is the length from which a frame does not count, because the receive window covers most of its memory.
	// Only the bytes beyond all earlier frames count for this, because quic-go cuts off what it already has.
	longFrameMin = 1000
	// entryBytes is the memory that stays for each frame that was unread at the same time: quic-go's map never shrinks.
	entryBytes = 96
	// stepBytes is the resolution of a Meter, which rounds down.
	stepBytes = 48 << 10
	// runFrames is the number of frames that share an entry of Meter.runs.
	runFrames = 8
	// cryptoFramesMax limits the frames for TLS, which quic-go keeps in the same way. A handshake needs about 20.
	cryptoFramesMax = 128
	// pendingCryptoMax limits those that wait behind a gap, each of which can keep pageBytes.
	pendingCryptoMax = 24
	// cryptoOffsetMax limits the messages for TLS. crypto/tls accepts 256 KiB of certificates from anybody, and
	// parses them into up to 19 MiB before we can look at them.
	cryptoOffsetMax = 20 << 10
	// handshakeBytesMax limits the packets of a handshake, including their padding and retransmissions.
	handshakeBytesMax = 64 << 10
	// packetNumberMax is more than an honest client sends in decades. Each packet can raise the number by 2^31, and
	// quic-go 0.67 panics when it acknowledges 2^62, which would take some hours.
	packetNumberMax = 1 << 50
	// refusedPacketDelay is the pause after each packet with further frames above the limit. A packet can have hundreds of
	// them, and closing the connection needs another goroutine to run.
	refusedPacketDelay = time.Millisecond
)

// Abusive is passed to a Limit for a connection with too many frames or changes of address, an oversized handshake,
// an overdue acknowledgement or a huge packet number. It is above any limit.
const Abusive = math.MaxInt / 2

// A Limit reports whether a connection may hold this many bytes in frames. If not, it must begin to close the
// connection, and is not called again. It must neither block nor use the Meter.
type Limit func(bytes int) bool

// Meter counts the frames of a connection that can only ever have one stream. It is safe for concurrent use. The
// methods of a nil Meter have no effect.
type Meter struct {
	createdAt        time.Time
	handshakeTimeout time.Duration
	cancelled        <-chan struct{}
	received         chan struct{} // holds a token after a packet has arrived
	filter           *PacketFilter
	timeSlice        atomic.Pointer[timeslice.Slice] // may be nil
	group            atomic.Pointer[ConnGroup]       // nil until Join
	wakeupBytes      atomic.Int64                    // what admitWakeup has counted, or cannotWake
	queued           atomic.Int64                    // admitted datagrams that quic-go has not reported, or queueClosed
	fullSince        atomic.Int64                    // since when the queue has been full and has not moved, or 0
	lastChecksum     qlog.DatagramPayloadChecksum    // only the goroutine of the connection uses it

	mu             sync.Mutex
	limit          Limit  // nil until SetLimit
	onRefused      func() // nil if it is not set or was called
	stopped        bool
	allowed        int   // the bytes that limit has last accepted
	refused        bool  // whether limit has returned false
	readOffset     int64 // how much of the stream was read
	highestOffset  int64 // the end of the highest frame
	oldOffset      int64 // highestOffset at the last call of AgeFrames
	runs           []run // the unread short frames, in the order of their arrival
	count, bytes   int   // their number and memory
	oldCountMax    int   // count at the last call of AgeFrames
	peakCount      int
	cryptoCount    int                   // all CRYPTO frames so far
	cryptoOffset   int64                 // the end of the highest one
	cryptoFrames   [2]cryptoFrameTracker // of Initial and Handshake packets
	handshakeBytes int
	handshake      HandshakeHooks // zero once TLS has succeeded or was aborted
	tooLarge       bool           // whether handshake.AdmitLarge has returned false
	overhead       overhead
	sent           sentHistory
	resetTokens    resetTokens
	connIDs        connIDs
	overdue        bool // whether the client has exceeded packetAgeMax, rttMax or ackDelayMax
	numberTooHigh  bool // whether the client has exceeded packetNumberMax
}

// run contains frames that end at or before an offset.
type run struct {
	end          int64
	count, bytes int
}

// Tracer returns a quic.Config.Tracer that gives each connection a Meter. A tracer cannot close a connection. So if a
// handshake has too many frames or bytes, the Meter blocks the connection until handshakeTimeout has passed or ctx
// ends, and aborts TLS (see HandshakeHooks).
func Tracer(
	ctx context.Context, handshakeTimeout time.Duration, filter *PacketFilter,
) func(context.Context, bool, quic.ConnectionID) qlogwriter.Trace {
	return func(connCtx context.Context, _ bool, _ quic.ConnectionID) qlogwriter.Trace {
		handshake, _ := connCtx.Value(handshakeHooksKey{}).(HandshakeHooks)
		m := &Meter{
			createdAt: time.Now(), handshakeTimeout: handshakeTimeout, cancelled: ctx.Done(), received: make(chan struct{}, 1),
			filter: filter, resetTokens: resetTokens{}, handshake: handshake,
		}
		m.SetTimeSlice(handshake.TimeSlice)
		return m
	}
}

// Of returns the Meter of a connection, or nil.
func Of(conn *quic.Conn) *Meter {
	m, _ := conn.QlogTrace().(*Meter)
	return m
}

// SetLimit replaces the limit. The new one is called whenever the amount changes, starting from 0.
func (m *Meter) SetLimit(limit Limit) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.limit, m.allowed = limit, 0
	m.checkLimit()
}

// SetTimeSlice replaces the slice that the packets of the connection use, and returns the previous one.
func (m *Meter) SetTimeSlice(s *timeslice.Slice) *timeslice.Slice {
	if m == nil {
		return nil
	}
	return m.timeSlice.Swap(s)
}

// Join makes the connection use the time slice of a group, and subjects it to the limits of the PacketFilter. Its
// unread frames count less from now on, so the caller must also watch HeldBytesMax. Join must be called at most once.
func (m *Meter) Join(g *ConnGroup) {
	if m == nil {
		return
	}
	m.group.Store(g)
	m.timeSlice.Store(g.timeSlice)
}

// OnRefused sets a function that is called once, after the first packet that exceeds a limit which has returned false.
// It may block. The connection then neither handles packets nor ends, and its stateless resets are blocked.
func (m *Meter) OnRefused(wait func()) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.onRefused = wait
}

// Stop ends the measurement. The limit is not called after Stop has returned.
func (m *Meter) Stop() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stopped, m.runs = true, nil
	m.timeSlice.Store(nil)
	m.forgetConnIDs(never)
}

// AwaitAck waits for a packet, which may acknowledge some of ours, and returns true. It returns false at once if little
// data is in flight, and when done is closed. Only one goroutine may call it.
func (m *Meter) AwaitAck(done <-chan struct{}) bool {
	if m == nil {
		return false
	}
	m.mu.Lock()
	few := m.sent.hasLittleData()
	m.mu.Unlock()
	if few {
		return false
	}
	select {
	case <-m.received:
		return true
	case <-done:
		return false
	}
}

// AgeFrames estimates the number of stream frames, in both directions, that quic-go has kept since the previous call.
func (m *Meter) AgeFrames() (oldCount int) {
	if m == nil {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if unread := m.oldOffset - m.readOffset; unread > 0 {
		oldCount = min(m.count, m.oldCountMax) + int(unread/longFrameMin)
	}
	m.oldOffset, m.oldCountMax = m.highestOffset, m.count
	return oldCount + m.sent.ageFrames()
}

// HeldBytesMax estimates how much of the heap the frames and the queued datagrams of the connection keep, if each
// datagram and each unread short frame is surrounded by garbage.
func (m *Meter) HeldBytesMax() int {
	if m == nil {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	longFrames := max(m.highestOffset-m.readOffset, 0) / longFrameMin
	return (m.count+int(max(m.queued.Load(), 0)))*pageBytes + int(longFrames)*bufferedFrameBytes + m.sent.bytes()
}

// Reader returns a reader for the stream of the connection. Frames count until they are read through it.
func (m *Meter) Reader(stream io.Reader) io.Reader {
	if m == nil {
		return stream
	}
	return reader{stream, m}
}

type reader struct {
	stream io.Reader
	meter  *Meter
}

func (r reader) Read(p []byte) (int, error) {
	n, err := r.stream.Read(p)
	r.meter.noteRead(n)
	return n, err
}

func (m *Meter) noteRead(bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.readOffset += int64(bytes)
	done := 0
	for ; done < len(m.runs) && m.runs[done].end <= m.readOffset; done++ {
		m.count, m.bytes = m.count-m.runs[done].count, m.bytes-m.runs[done].bytes
	}
	if done == len(m.runs) {
		m.runs = m.runs[:0]
	} else {
		m.runs = m.runs[done:]
	}
	m.checkLimit()
}

// noteFrames counts the frames of a received packet. It returns their cost, and whether they are within the limit. mu
// must be held.
func (m *Meter) noteFrames(frames []qlog.Frame) (cost int, ok bool) {
	before, now := m.count, time.Since(m.createdAt)
	m.overdue = m.overdue || m.sent.isOverdue(now)
	ackCount := 0
	for _, frame := range frames {
		switch f := frame.Frame.(type) {
		case *qlog.StreamFrame:
			m.addStreamFrame(f)
			cost += streamFrameCost
		case *qlog.CryptoFrame:
			m.cryptoCount, m.cryptoOffset = m.cryptoCount+1, max(m.cryptoOffset, f.Offset+f.Length)
		case *qlog.AckFrame:
			if ackCount++; ackCount > 1 {
				cost += furtherAckCost
			}
			if m.overhead.overflowed() || cost-packetCredit > overheadMax {
				continue // the connection is being closed, and the scan would only take more time
			}
			missing := m.sent.noteAcked(f, now)
			cost += controlFrameCost + missing/missingPacketsPerCost + m.sent.spanUpTo(f.LargestAcked())/slotsPerCost
		case *qlog.NewConnectionIDFrame:
			m.resetTokens.noteAnnounced(f.SequenceNumber, f.StatelessResetToken)
			cost += pathChangeCost
		case *qlog.RetireConnectionIDFrame:
			m.retireConnID(f.SequenceNumber, now)
			cost += pathChangeCost
		case *qlog.PathChallengeFrame:
			cost += pathChangeCost
		default:
			cost += controlFrameCost
		}
	}
	m.overhead.add(cost - packetCredit)
	m.connIDs.peakTimeout = m.connIDs.timeout
	return cost, m.checkLimit() || m.count == before && !m.isAbusive()
}

func (m *Meter) addStreamFrame(f *qlog.StreamFrame) {
	end := f.Offset + f.Length
	isLong := end-max(f.Offset, m.highestOffset) >= longFrameMin
	if m.highestOffset = max(m.highestOffset, end); isLong || end <= m.readOffset {
		return
	}
	bytes := tinyFrameBytes
	if f.Length >= bufferedFrameMin {
		bytes = bufferedFrameBytes
	}
	if len(m.runs) == 0 || m.runs[len(m.runs)-1].count == runFrames {
		m.runs = append(m.runs, run{})
	}
	last := &m.runs[len(m.runs)-1]
	last.end, last.count, last.bytes = max(last.end, end), last.count+1, last.bytes+bytes
	m.count, m.bytes, m.peakCount = m.count+1, m.bytes+bytes, max(m.peakCount, m.count+1)
}

func (m *Meter) isAbusive() bool {
	return m.cryptoCount > cryptoFramesMax || m.cryptoOffset > cryptoOffsetMax || m.handshakeBytes > handshakeBytesMax ||
		m.tooLarge || m.overhead.overflowed() || m.overdue || m.numberTooHigh || len(m.resetTokens) > resetTokensMax ||
		len(m.connIDs.entries) > connIDsMax ||
		len(m.cryptoFrames[0].pending)+len(m.cryptoFrames[1].pending) > pendingCryptoMax
}

// checkLimit passes a change to the limit, and reports whether the amount is allowed. mu must be held.
func (m *Meter) checkLimit() bool {
	unreadBytes := m.bytes
	if m.group.Load() == nil {
		unreadBytes = m.count * pageBytes
	}
	bytes := (max(unreadBytes, m.peakCount*entryBytes) + m.sent.bytes()) / stepBytes * stepBytes
	if m.isAbusive() {
		bytes = Abusive
	}
	if bytes != m.allowed && m.limit != nil && !m.refused && !m.stopped {
		if m.refused = !m.limit(bytes); !m.refused {
			m.allowed = bytes
		}
	}
	return bytes <= m.allowed
}

// noteEvent returns the work that an event has taken, and false if what the client has sent exceeds a limit.
func (m *Meter) noteEvent(event qlogwriter.Event) (work int, ok bool) {
	if e, dropped := event.(qlog.PacketDropped); dropped {
		if isQueueOverflow(&e) {
			return 0, true // the reader of the socket must never wait
		}
		return packetWork, true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stopped {
		return 0, true
	}
	switch e := event.(type) {
	case qlog.PacketReceived:
		select {
		case m.received <- struct{}{}:
		default:
		}
		if e.Header.PacketType != qlog.PacketType1RTT {
			m.handshakeBytes += e.Raw.Length
			m.addConnID(e.Header.DestConnectionID, 0)
			m.noteCryptoFrames(&e)
		}
		if e.Header.PacketType == qlog.PacketTypeHandshake && !m.handshake.admits(e.Frames) {
			m.tooLarge = true
		}
		m.numberTooHigh = m.numberTooHigh || e.Header.PacketNumber > packetNumberMax
		if e.Header.PacketType == qlog.PacketType1RTT && slices.ContainsFunc(e.Frames, isCrypto) {
			m.cryptoCount += cryptoFramesMax // a client has nothing more to say to TLS (RFC 9001, sections 4.4 and 6)
		}
		cost, ok := m.noteFrames(e.Frames)
		return packetWork + min(cost, overheadMax), ok // more would only delay the end of the connection
	case qlog.KeyUpdated:
		if e.KeyType == qlog.KeyTypeClient1RTT {
			m.handshake = HandshakeHooks{} // after an abort, the listener would forget the connection without closing it
		}
	case qlog.PacketSent:
		m.addSentConnIDs(&e)
		if e.Header.PacketType == qlog.PacketType1RTT {
			m.sent.noteSent(&e, time.Since(m.createdAt))
			m.resetTokens.dropRetired(e.Frames)
		}
		return packetWork, true
	case qlog.PacketLost:
		if e.Header.PacketType == qlog.PacketType1RTT && e.Trigger != "" { // path probes have none, and are not in order
			m.sent.noteLost(e.Header.PacketNumber)
		}
	case qlog.TupleAssigned:
		if m.overhead.add(pathChangeCost); e.TupleID == "" { // the connection has moved to the new address
			m.sent.noteMigration()
		}
	case qlog.ParametersSet:
		if e.MaxAckDelay > ackDelayMax { // an invalid frame can end the connection before the event for this packet
			m.overdue = true
			return 0, false
		}
	case qlog.MetricsUpdated:
		m.sent.noteMetrics(&e)
		m.connIDs.noteMetrics(&e)
		m.overdue = m.overdue || m.sent.rtt > rttMax
		m.checkLimit()
	}
	return 0, true
}

func isCrypto(frame qlog.Frame) bool {
	_, ok := frame.Frame.(*qlog.CryptoFrame)
	return ok
}

// RecordEvent implements qlogwriter.Recorder. It runs on the goroutine that handles the packets of the connection,
// except that the reader of the socket reports those for which the queue has no room.
func (m *Meter) RecordEvent(e qlogwriter.Event) {
	if m.isDequeued(e) {
		m.addQueued(-1)
		m.fullSince.Store(0)
	}
	work, ok := m.noteEvent(e)
	if work > 0 {
		m.resetWakeup(0)
	}
	if !ok {
		if packet, isPacket := e.(qlog.PacketReceived); isPacket && packet.Header.PacketType == qlog.PacketType1RTT {
			m.pauseAfterRefusal()
		} else {
			m.stopHandshake()
		}
	}
	if s := m.timeSlice.Load(); s != nil && work > 0 {
		if slice, mustWait := s.Spend(time.Duration(work) * timePerWork); mustWait {
			m.waitWithoutResets(func() { s.Await(m.handshakeHooks().TLSEnded, slice) })
		}
	}
}

func (m *Meter) handshakeHooks() HandshakeHooks {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.handshake
}

// stopHandshake blocks, and then aborts TLS, because quic-go still handles its queued packets afterwards.
func (m *Meter) stopHandshake() {
	hooks := m.handshakeHooks()
	select {
	case <-time.After(m.handshakeTimeout - time.Since(m.createdAt)):
	case <-hooks.TLSEnded:
		return
	case <-m.cancelled:
	}
	m.mu.Lock()
	m.handshake = HandshakeHooks{} // the abort closes TLSEnded, but the queued packets must still wait for their slices
	m.mu.Unlock()
	if hooks.Abort != nil {
		hooks.Abort()
	}
}

func (m *Meter) pauseAfterRefusal() {
	var wait func()
	m.mu.Lock()
	if m.refused && m.onRefused != nil {
		wait, m.onRefused = m.onRefused, nil
	}
	m.mu.Unlock()
	if wait != nil {
		m.waitWithoutResets(wait)
	}
	time.Sleep(refusedPacketDelay)
}

// waitWithoutResets blocks the stateless resets of the connection while it calls wait.
func (m *Meter) waitWithoutResets(wait func()) {
	m.mu.Lock()
	tokens := slices.Collect(maps.Values(m.resetTokens))
	m.mu.Unlock()
	m.filter.resets.add(tokens, 1)
	m.resetWakeup(cannotWake)
	began := time.Now()
	wait()
	if since := m.fullSince.Load(); since != 0 { // the wait does not count for staleCountAge
		m.fullSince.CompareAndSwap(since, since+int64(time.Since(began)))
	}
	m.resetWakeup(0)
	m.filter.resets.add(tokens, -1)
}

// AddProducer implements qlogwriter.Trace.
func (m *Meter) AddProducer() qlogwriter.Recorder { return m }

// SupportsSchemas implements qlogwriter.Trace.
func (m *Meter) SupportsSchemas(schema string) bool { return schema == qlog.EventSchema }

// Close implements qlogwriter.Recorder. The frames of a closed connection still count, because its stream keeps them.
func (m *Meter) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.forgetConnIDs(never)
	m.resetWakeup(cannotWake)
	m.closeQueue()
	return nil
}
