package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
)

// receiver is the accepting end of a lane group. It joins the pieces of split bodies, and delays each body of class
// Barrier until the bodies before it have been handled.
type receiver struct {
	peer        *peer
	laneGroupID uint64

	ctx            context.Context
	cancel         context.CancelCauseFunc
	laneGoroutines sync.WaitGroup // the goroutines of the lanes

	mu            sync.Mutex
	isLaneOpen    [LanesMax]bool
	handledFrames laneCounts    // data frames whose bodies have been delivered, dropped, or wait for other pieces
	frameHandled  chan struct{} // closed when handledFrames changes; nil if no barrier waits
	reassembler   reassembler
}

// serveIncomingLane answers the hello of a lane, and receives its frames. It returns the reason for closing the
// connection.
func (p *peer) serveIncomingLane(conn *quic.Conn, g incomingHello) error {
	var r *receiver
	var err error
	if g.lane == 0 {
		r, err = p.beginIncomingLaneGroup(conn, g.hello)
	} else {
		r, err = p.joinIncomingLaneGroup(g.hello)
	}
	if err != nil {
		return err
	}
	defer r.endLane(g.lane)
	defer closeWhenDone(r.ctx, conn)()
	if g.lane > 0 {
		defer p.host.limitExtraLaneWindow(conn)()
	}
	if err = r.answerHello(g); err == nil {
		err = r.serveFrames(conn, g)
	}
	if errors.Is(err, io.EOF) && g.lane > 0 {
		return closeReason{CloseIdle, errLaneUnused.Error()}
	}
	closeConnFor(conn, err) // first, because r.cancel would close conn with a less specific reason
	r.cancel(closeCause(conn, err))
	return err
}

// beginIncomingLaneGroup ends the previous lane group of the peer. Either the peer was restarted, or it has noticed
// before us that the previous group is broken.
//
// It waits until the previous group delivers no more frames. Barriers rely on this, and so does rule S8: our hello
// must cover all frames from the previous process of the peer.
func (p *peer) beginIncomingLaneGroup(conn *quic.Conn, h hello) (*receiver, error) {
	config := &p.host.config
	if err := config.CheckHello(p.member.Replica, h.body); err != nil {
		return nil, helloError{err}
	}
	r := &receiver{peer: p, laneGroupID: h.laneGroupID, reassembler: reassembler{bodyBytesMax: config.FrameBytesMax}}
	r.ctx, r.cancel = context.WithCancelCause(p.ctx)
	r.isLaneOpen[0] = true
	r.laneGoroutines.Add(1)
	p.mu.Lock()
	previous := p.receiver
	p.receiver, p.observedAddr = r, conn.RemoteAddr().String()
	p.mu.Unlock()
	if previous != nil {
		previous.cancel(closeReason{CloseSuperseded, "the same replica has connected again"})
		previous.laneGoroutines.Wait()
	}
	return r, nil
}

// joinIncomingLaneGroup adds a further lane to the current group.
func (p *peer) joinIncomingLaneGroup(h hello) (*receiver, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.receiver
	if r == nil || r.laneGroupID != h.laneGroupID || r.ctx.Err() != nil {
		return nil, closeReason{CloseSuperseded, "the lane group has ended"}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isLaneOpen[h.lane] {
		// The dialer has seen the end of the previous connection, and we have not, so its last frames may be lost.
		why := closeReason{CloseLaneFailed, fmt.Sprintf("lane %d was opened again before its end", h.lane)}
		r.cancel(why)
		return nil, why
	}
	r.isLaneOpen[h.lane] = true
	r.laneGoroutines.Add(1)
	return r, nil
}

func (r *receiver) endLane(lane int) {
	defer r.laneGoroutines.Done()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isLaneOpen[lane] = false
	if r.ctx.Err() != nil {
		r.reassembler = reassembler{bodyBytesMax: r.reassembler.bodyBytesMax} // the missing pieces can no longer arrive
	}
}

func (r *receiver) answerHello(g incomingHello) (err error) {
	answer := hello{laneGroupID: g.laneGroupID, lane: g.lane, route: g.route}
	if g.lane == 0 {
		if answer.body, err = r.peer.ownHello(); err != nil {
			return err
		}
	}
	if _, err := g.stream.Write(appendHello(nil, answer)); err != nil {
		return err
	}
	if g.lane == 0 {
		r.peer.dialer.endSilentLaneGroup()
		r.peer.dialer.redialNow()
	}
	r.peer.markAlive()
	return g.stream.SetDeadline(time.Time{})
}

// livenessReader counts every byte as a sign of life, because heartbeats can be stuck behind a large frame.
type livenessReader struct {
	io.Reader
	peer *peer
}

func (r livenessReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if n > 0 {
		r.peer.markAlive()
		r.peer.sampleBytesIn.Add(uint64(n))
	}
	return n, err
}

// serveFrames handles the frames of a lane. It returns io.EOF if the dialer has ended the lane.
func (r *receiver) serveFrames(conn *quic.Conn, g incomingHello) error {
	frames := g.frameReader
	frames.r, frames.bodyBytesMax = livenessReader{frames.r, r.peer}, dataFrameBytesMax
	var inflated []byte
	for {
		kind, body, err := frames.next()
		if r.ctx.Err() != nil {
			return closeReasonOf(r.ctx) // drop what a member sent before it was removed or restarted
		}
		if err != nil {
			return err
		}
		switch kind {
		case frameHeartbeat:
			err = echoHeartbeat(g.stream, body)
		case frameBarrier:
			err = r.awaitBarrier(conn.Context(), body)
		case frameCompressed:
			if inflated, err = r.peer.host.compressor.inflate(inflated, body); err == nil {
				err = r.handleData(g.lane, frameKind(inflated[0]), inflated[1:])
			}
		default:
			err = r.handleData(g.lane, kind, body)
		}
		if err != nil {
			return err
		}
	}
}

func echoHeartbeat(stream *quic.Stream, heartbeat []byte) error {
	if len(heartbeat) != heartbeatBytes {
		return protocolError{fmt.Sprintf("heartbeat of %d bytes", len(heartbeat))}
	}
	// Drop the echo if it doesn't fit. If we waited instead, a peer that doesn't read would be able to block its own
	// frames.
	_ = stream.TryWriteAll(appendFrame(nil, frameEcho, heartbeat))
	return nil
}

// handleData handles a data frame, and then lets the barriers pass that wait for it.
func (r *receiver) handleData(lane int, kind frameKind, body []byte) error {
	if err := r.deliver(kind, body); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.handledFrames[lane]++
	if r.frameHandled != nil {
		close(r.frameHandled)
		r.frameHandled = nil
	}
	return nil
}

// deliver passes on the body that a data frame contains or completes.
func (r *receiver) deliver(kind frameKind, body []byte) (err error) {
	p := r.peer
	switch limit := p.host.config.FrameBytesMax; {
	case kind == framePiece:
		if body, err = r.addPiece(body); body == nil {
			return err
		}
	case kind != frameData:
		return protocolError{fmt.Sprintf("unexpected frame: %s", kind)}
	case len(body) > limit:
		return protocolError{fmt.Sprintf("body of %d bytes: the limit is %d", len(body), limit)}
	}
	p.counters.framesReceived.Add(1)
	p.counters.bytesReceived.Add(uint64(len(body)))
	p.host.config.Receive(p.member.Replica, body)
	return nil
}

// addPiece returns the body if this was its last piece, and otherwise nil.
func (r *receiver) addPiece(frame []byte) ([]byte, error) {
	header, data, err := decodePiece(frame)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	complete, err := r.reassembler.add(header, data)
	r.mu.Unlock()
	if complete == nil {
		return nil, err
	}
	return complete.join()
}

// awaitBarrier waits until all lanes have handled the frames that they had taken before the barrier, or until ctx ends.
// Barriers on different lanes cannot wait for each other, because each one only waits for earlier frames.
func (r *receiver) awaitBarrier(ctx context.Context, frame []byte) error {
	after, err := decodeBarrier(frame)
	if err != nil {
		return err
	}
	for progress := r.barrierWaitChannel(&after); progress != nil; progress = r.barrierWaitChannel(&after) {
		select {
		case <-progress:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// barrierWaitChannel returns nil if all lanes have reached their counts, and otherwise a channel to wait for.
func (r *receiver) barrierWaitChannel(counts *laneCounts) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	for lane, count := range counts {
		if r.handledFrames[lane] < count {
			if r.frameHandled == nil {
				r.frameHandled = make(chan struct{})
			}
			return r.frameHandled
		}
	}
	return nil
}
