package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quic-go/quic-go"
)

const (
	// pieceDuration is how long a lane should need for a piece, and thus how long Control waits behind other classes.
	pieceDuration = 4 * time.Millisecond
	pieceBytesMin = 4 << 10
	// pieceBytesMax applies to fast links. Each write ends with a short packet and a system call, so with 10 KiB, large
	// values took a quarter more CPU time.
	pieceBytesMax = 256 << 10
	// unusedLaneTimeout is how long a lane stays open if the group does not use it. If it is needed again, it continues
	// with its congestion window, whereas a new one would begin with a burst.
	unusedLaneTimeout = 10 * time.Second
)

// errLaneUnused ends a lane without ending its group.
var errLaneUnused = errors.New("the lane is no longer needed")

// lane is a connection on which this replica sends to a peer.
type lane struct {
	sender *sender
	number int
	conn   *quic.Conn
	stream *quic.Stream
	frames *frameReader
	// cancelCloseAtGroupEnd cancels the closing of conn at the end of the group.
	cancelCloseAtGroupEnd func() bool

	pieces      []piece
	batch       []byte
	buffers     compressionBuffers
	packetsSent uint64 // packets of conn that sender.addLaneStats has counted so far
	packetsLost uint64
}

// openLane exchanges hellos on a new connection, and returns the peer's hello. If it fails, it closes the connection.
func (s *sender) openLane(conn *quic.Conn, number int) (*lane, []byte, error) {
	l := &lane{sender: s, number: number, conn: conn, cancelCloseAtGroupEnd: closeWhenDone(s.ctx, conn)}
	hello, err := l.exchangeHellos()
	if err != nil {
		l.cancelCloseAtGroupEnd()
		closeConnFor(conn, err)
		return nil, nil, closeCause(conn, err)
	}
	return l, hello, nil
}

// exchangeHellos opens the stream. Only the first lane carries the hellos of the replicas, because they apply to the
// whole group.
func (l *lane) exchangeHellos() (answer []byte, err error) {
	ctx, cancel := context.WithTimeout(l.sender.ctx, helloTimeout)
	defer cancel()
	if l.stream, err = l.conn.OpenStreamSync(ctx); err != nil {
		return nil, err
	}
	p := l.sender.peer
	own := hello{laneGroupID: l.sender.laneGroupID, lane: l.number}
	own.route = route{from: p.host.config.Self, to: p.member.Replica, toIncarnation: p.member.Incarnation}
	if l.number == 0 {
		if own.body, err = p.ownHello(); err != nil {
			return nil, err
		}
	}
	if err := l.stream.SetDeadline(time.Now().Add(helloTimeout)); err != nil {
		return nil, err
	}
	if _, err := l.stream.Write(appendHello(nil, own)); err != nil {
		return nil, err
	}
	l.frames = newFrameReader(l.stream, helloFrameBytesMax)
	other, err := readHello(l.frames)
	if err != nil {
		return nil, err
	}
	if l.number == 0 {
		if err := p.host.config.CheckHello(p.member.Replica, other.body); err != nil {
			return nil, helloError{err}
		}
	}
	p.markAlive()
	return slices.Clone(other.body), l.stream.SetDeadline(time.Time{})
}

// run sends until the lane is no longer needed or fails. A failure ends the group.
func (l *lane) run() {
	defer l.cancelCloseAtGroupEnd()
	echoes := make(chan error, 1)
	go func() {
		err := l.readEchoes()
		closeConnFor(l.conn, err)
		echoes <- err
	}()
	err := l.writeLoop()
	if errors.Is(err, errLaneUnused) {
		// The peer closes the connection when it has handled all frames. If the connection fails before that, the peer ends
		// the group.
		if err = l.stream.Close(); err == nil {
			<-echoes //nolint:errcheck // its reader has closed the connection for this error
			return
		}
	}
	closeConnFor(l.conn, err)
	l.sender.cancel(errors.Join(closeCause(l.conn, err), asProtocolError(<-echoes)))
}

// writeLoop sends pieces and heartbeats.
func (l *lane) writeLoop() error {
	s, host := l.sender, l.sender.peer.host
	ticker := time.NewTicker(host.config.HeartbeatInterval)
	defer ticker.Stop()
	usedAt := host.clock()
	for {
		var ready <-chan struct{}
		if s.usesLane(l.number) {
			ready, usedAt = s.peer.queue.ready, host.clock()
		} else if host.clock()-usedAt > unusedLaneTimeout {
			return errLaneUnused
		}
		l.batch = l.batch[:0]
		select {
		case <-l.conn.Context().Done():
			return context.Cause(l.conn.Context())
		case <-s.slots[l.number].resume:
		case <-ticker.C:
			l.appendHeartbeat()
		case <-ready:
			l.appendPieces()
		}
		if len(l.batch) == 0 {
			continue
		}
		// Write only returns when all but the last packet have been sent. Thus the backlog stays in our queue, where urgent
		// bodies can overtake it, and does not build up in QUIC.
		if _, err := l.stream.Write(l.batch); err != nil {
			return err
		}
		s.addLaneStats(l)
	}
}

// appendPieces fills the batch from the queue.
func (l *lane) appendPieces() {
	p := l.sender.peer
	stats := l.conn.ConnectionStats()
	l.pieces = p.queue.take(l.pieces[:0], l.number, pieceBytesFor(stats.CongestionWindow, stats.SmoothedRTT))
	for i := range l.pieces {
		if after := l.pieces[i].barrierFrameCounts; after != nil {
			l.batch = appendBarrier(l.batch, after)
		}
		l.batch = p.host.compressor.appendPiece(l.batch, &l.pieces[i], &l.buffers)
	}
	clear(l.pieces) // otherwise, the pieces would keep their bodies in memory
	p.counters.bytesSent.Add(uint64(len(l.batch)))
}

// pieceBytesFor returns what a connection can send in pieceDuration.
func pieceBytesFor(congestionWindow uint64, rtt time.Duration) int {
	bytes := congestionWindow * uint64(pieceDuration) / uint64(max(rtt, 1))
	return int(min(max(bytes, pieceBytesMin), pieceBytesMax))
}

// appendHeartbeat adds a heartbeat to the batch. It does not pass the queue, because the time stamp must measure the
// path and not the queue.
func (l *lane) appendHeartbeat() {
	var body [heartbeatBytes]byte
	binary.BigEndian.PutUint64(body[:], uint64(l.sender.peer.host.clock()))
	l.batch = appendFrame(l.batch, frameHeartbeat, body[:])
}

// readEchoes handles the responses to heartbeats until the connection ends.
func (l *lane) readEchoes() error {
	p := l.sender.peer
	for {
		kind, body, err := l.frames.next()
		if err != nil {
			return err
		}
		if kind != frameEcho || len(body) < 8 {
			return protocolError{fmt.Sprintf("unexpected frame: %s of %d bytes", kind, len(body))}
		}
		p.markAlive()
		sent := binary.BigEndian.Uint64(body)
		// A wrong time stamp would only affect the estimate for the peer that has sent it. However, time stamps in the future
		// must be ignored, because the estimate would become negative.
		if now := p.host.clock(); sent <= uint64(now) {
			p.rtt.add(now - time.Duration(sent))
		}
	}
}
