package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/quic-go/quic-go"
)

// bulkLane is the lane number of the bulk connection in hellos.
const bulkLane = LanesMax

var errIdle = errors.New("nothing to send")

func (p *peer) sendBulk(body []byte) bool {
	if len(body) > p.host.config.FrameBytesMax || !p.bulk.queue.push(frameData, body) {
		p.counters.bulkDropped.Add(1)
		return false
	}
	return true
}

// runBulk dials the bulk connection whenever frames are queued, with backoff after failures, until the peer is stopped.
func (l *lane) runBulk() {
	backoff := redialDelayMin
	for {
		select {
		case <-l.queue.ready:
		case <-l.peer.ctx.Done():
			return
		}
		if l.queue.empty() {
			continue
		}
		uptime, err := l.runBulkConn()
		if errors.Is(err, errIdle) {
			backoff = redialDelayMin
			continue
		}
		// Drop all queued frames. If the receiver still needs them, it requests them again.
		l.peer.counters.bulkDropped.Add(uint64(l.queue.drop()))
		if l.peer.ctx.Err() != nil {
			return
		}
		l.peer.recordFailure(err, uptime)
		if uptime >= stableConnAge {
			backoff = redialDelayMin
		}
		longest := l.maxBackoff(err)
		l.backOff(backoff)
		backoff = min(2*backoff, longest)
	}
}

// runBulkConn runs one bulk connection until it is idle or fails.
func (l *lane) runBulkConn() (uptime time.Duration, err error) {
	conn, err := l.dial()
	if err != nil {
		return 0, fmt.Errorf("dial: %w", translateError(err))
	}
	stop := context.AfterFunc(l.peer.ctx, func() { l.peer.closeAfterStop(conn) })
	defer stop()
	stream, frames, _, err := l.exchangeHellos(conn)
	if err != nil {
		closeConn(conn, closeCodeFor(err), err.Error())
		return 0, fmt.Errorf("exchange hellos: %w", closeCause(conn, err))
	}
	up := l.peer.host.clock()
	reads := make(chan error, 1)
	go func() {
		// The peer must not send any data on this stream, so any frame is a protocol violation.
		err := l.readEchoes(frames)
		closeConn(conn, closeCodeFor(err), err.Error())
		reads <- err
	}()
	err = l.writeBulk(conn, stream)
	if errors.Is(err, errIdle) {
		closeConn(conn, CloseIdle, err.Error())
		<-reads
		return 0, err
	}
	closeConn(conn, closeCodeFor(err), err.Error())
	return max(1, l.peer.host.clock()-up), errors.Join(closeCause(conn, err), asProtocolError(<-reads))
}

// writeBulk sends the queue until the connection ends or has been idle for a while. We don't need heartbeats here: the
// normal lanes detect whether the peer is healthy, and QUIC's idle timeout detects a broken connection.
func (l *lane) writeBulk(conn *quic.Conn, stream *quic.Stream) error {
	config := &l.peer.host.config
	idle := time.NewTimer(config.BulkIdleTimeout)
	defer idle.Stop()
	paced := &pacedStream{
		stream: stream, peer: l.peer, closed: conn.Context().Done(), pacer: newPacer(config.BulkBytesPerSecond),
	}
	l.queue.wake()
	var spare []byte
	for {
		select {
		case <-conn.Context().Done():
			return context.Cause(conn.Context())
		case <-idle.C:
			return errIdle
		case <-l.queue.ready:
			batch := l.queue.take(spare)
			if err := l.writeBatch(paced, batch, &l.peer.counters.bulkBytesSent); err != nil {
				return err
			}
			spare = batch
			idle.Reset(config.BulkIdleTimeout)
		}
	}
}

// pacedStream delays writes according to the pacer.
type pacedStream struct {
	stream io.Writer
	peer   *peer
	closed <-chan struct{}
	pacer  *pacer
}

// pacedPieceBytes is how much we write between two pauses.
const pacedPieceBytes = 10 << 10

func (s *pacedStream) Write(all []byte) (written int, err error) {
	for piece := range slices.Chunk(all, pacedPieceBytes) {
		n, err := s.write(piece)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

func (s *pacedStream) write(piece []byte) (int, error) {
	n, err := s.stream.Write(piece)
	if err != nil {
		return n, err
	}
	s.pacer.adjustRate(s.peer.rtt.newest())
	if wait := s.pacer.reserve(n, time.Now()); wait > 0 {
		timer := time.NewTimer(wait)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-s.closed:
		}
	}
	return n, nil
}
