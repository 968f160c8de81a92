package gateway

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

// outgoingFrame is a frame to be sent to the client. The writer encodes it, because the caller may be the replica's
// event loop.
type outgoingFrame struct {
	response wire.ClientResponse
	hello    *wire.ServerHello // if set, sent instead of response
	encoded  []byte            // if set, several frames that are sent instead of response
}

// outgoingOverheadBytes is the approximate memory that is required for a frame in addition to its result and detail.
const outgoingOverheadBytes = 256

func (o *outgoingFrame) size() int {
	return outgoingOverheadBytes + len(o.response.Result) + len(o.response.Detail) + len(o.response.Token) + len(o.encoded)
}

func (o *outgoingFrame) append(buf []byte) []byte {
	if o.encoded != nil {
		return append(buf, o.encoded...)
	}
	return clientproto.AppendFrame(buf, func(buf []byte) []byte {
		if o.hello != nil {
			return wire.AppendServerHello(buf, o.hello)
		}
		return wire.AppendClientResponse(buf, &o.response)
	})
}

// enqueueResponse adds a response to the outbox. mu must be held, and the caller must call flush after unlocking it.
func (c *conn) enqueueResponse(id uint64, answer *Answer) {
	response := wire.ClientResponse{
		ID: id, Code: cmp.Or(answer.Code, wire.CodeInternal), Retryable: answer.Retry,
		Outcome: cmp.Or(answer.Outcome, wire.OutcomeUnknown),
		Replica: c.gateway.config.Replica, FastPath: answer.Fast, Result: answer.Result, Detail: answer.Detail,
		Home: answer.Home, Local: answer.Local, Token: answer.Token, AgeMicros: answer.Age,
	}
	if len(response.Detail) > wire.DetailMax {
		// The copy frees the rest of the text, which the size of the frame does not count.
		response.Detail = strings.ToValidUTF8(strings.Clone(response.Detail[:wire.DetailMax]), "")
	}
	if len(response.Result) > wire.ClientFrameMax-wire.DetailMax-frameOverheadBytes {
		// The request took effect, but its result cannot be returned.
		response.Code, response.Retryable, response.Result = wire.CodeInvalid, false, nil
		response.Detail = fmt.Sprintf("the result of %d bytes is too large for a response: read less at a time",
			len(answer.Result))
	}
	if n := len(response.Result); cap(response.Result) > n+n/4+outgoingOverheadBytes {
		response.Result = bytes.Clone(response.Result) // frees the spare capacity, which does not count either
	}
	c.enqueueFrame(outgoingFrame{response: response})
}

func (c *conn) enqueueFrame(o outgoingFrame) {
	if c.state == connClosed || c.closeReason != nil {
		return
	}
	c.outbox = append(c.outbox, o)
	c.addUnsent(o.size())
	if unsent := c.unsentBytes.Load(); unsent > int64(c.gateway.config.OutboxBytesMax) {
		c.scheduleClose(clientproto.CloseTooSlow, fmt.Errorf("the client has not read %d bytes of responses", unsent))
	}
}

// Defragment combines the small responses that clients have not read into large objects (rule U23).
// It also closes the connections of restricted users who have kept many QUIC frames since the previous call.
func (g *Gateway) Defragment() {
	g.mu.Lock()
	conns := g.connList()
	g.mu.Unlock()
	g.evictOldFrames(conns)
	for _, c := range conns {
		c.packOutbox()
	}
}

func (c *conn) packOutbox() {
	c.mu.Lock()
	defer c.mu.Unlock()
	var packed []outgoingFrame
	for rest := c.outbox[c.takenFrames:]; len(rest) > 0; {
		count, size := 1, rest[0].size()
		for ; count < len(rest) && size+rest[count].size() <= writeBytesMax; count++ {
			size += rest[count].size()
		}
		frame := joinFrames(rest[:count])
		packed, rest = append(packed, frame), rest[count:]
		c.addUnsent(frame.size() - size)
	}
	c.outbox, c.takenFrames = packed, 0
}

// joinFrames returns one frame that sends the same as all of these.
func joinFrames(frames []outgoingFrame) outgoingFrame {
	if len(frames) == 1 {
		return frames[0]
	}
	var encoded []byte
	for i := range frames {
		encoded = frames[i].append(encoded)
	}
	return outgoingFrame{encoded: bytes.Clone(encoded)} // without spare capacity, which does not count
}

// addUnsent counts bytes that the client has not read. mu must be held.
func (c *conn) addUnsent(bytes int) {
	c.unsentBytes.Add(int64(bytes))
	c.user.unsentBytes.Add(int64(bytes))
	c.gateway.unsentBytes.Add(int64(bytes))
}

// scheduleClose drops the unsent frames, and makes the next checkTimeouts close the connection. Closing visits all open
// requests, and the caller may be the replica's event loop. mu must be held.
func (c *conn) scheduleClose(code quic.ApplicationErrorCode, why error) {
	if c.state != connClosed && c.closeReason == nil {
		c.closeReason = closeError{code, why}
		c.discardOutbox()
		c.gateway.wakeTimer()
	}
}

// discardOutbox drops the unsent frames and subtracts their bytes from the counters. It also ends the write in
// progress, whose buffer would otherwise stay for as long as the client delays the end of the connection. mu must be
// held.
func (c *conn) discardOutbox() {
	c.discarding.Store(true)
	if c.cancelWrites != nil {
		c.cancelWrites()
	}
	c.outbox, c.takenFrames = nil, 0
	c.addUnsent(-int(c.unsentBytes.Load()))
}

// flush wakes the writer and enforces Config.UnsentBytesMax.
func (c *conn) flush() {
	c.wakeWriter()
	c.gateway.enforceUnsentLimit()
}

// enforceUnsentLimit disconnects clients while there are too many unread responses. We cannot avoid this by refusing
// requests, because we only learn the size of a response after the request was executed. We choose the user with the
// most unread bytes, and then this user's client with the most unread bytes.
func (g *Gateway) enforceUnsentLimit() {
	isExceeded := func() bool { return g.unsentBytes.Load() > int64(g.config.UnsentBytesMax) }
	if !isExceeded() {
		return
	}
	g.mu.Lock()
	conns, equalPart := g.connList(), int64(g.config.UnsentBytesMax/max(len(g.users), 1))
	g.mu.Unlock()
	for len(conns) > 0 && isExceeded() { // each is chosen once, so the event loop gets on whatever the counters say
		worst := slices.MaxFunc(conns, func(a, b *conn) int {
			return cmp.Or(
				cmp.Compare(a.user.unsentBytes.Load(), b.user.unsentBytes.Load()),
				cmp.Compare(a.unsentBytes.Load(), b.unsentBytes.Load()),
			)
		})
		conns = slices.DeleteFunc(conns, func(c *conn) bool { return c == worst })
		worst.mu.Lock()
		unsent := worst.unsentBytes.Load()
		// The counters change while we choose. At the limit, some user has an equal part of it.
		isStillWorst := unsent > 0 && worst.user.unsentBytes.Load() >= equalPart
		if isStillWorst {
			worst.scheduleClose(clientproto.CloseTooSlow, fmt.Errorf(
				"the client has not read %d bytes of responses, more than any other client of its user, "+
					"and all clients together have not read %d", unsent, g.unsentBytes.Load()))
		}
		worst.mu.Unlock()
		if !isStillWorst {
			return // another goroutine has made room, or the bytes are those of a newer connection
		}
	}
}

// wakeWriter wakes the writer. Since the channel holds one token, no wake-up is lost.
func (c *conn) wakeWriter() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// writeLoop sends the outbox until the connection ends. Responses that are added during a write are sent with the next
// one. This makes batches grow under load, without causing a delay when there is no load.
func (c *conn) writeLoop() {
	ctx, cancel := context.WithCancel(c.quic.Context())
	defer cancel()
	context.AfterFunc(ctx, func() { _ = c.stream.SetWriteDeadline(time.Now()) }) // it cannot fail
	c.mu.Lock()
	c.cancelWrites = cancel
	c.mu.Unlock()
	for {
		select {
		case <-c.wake:
		case <-c.quic.Context().Done():
			return
		}
		switch state, err := c.writeOutbox(ctx); {
		case err != nil:
			c.close(err) // the reader may not notice: the client can stop this direction alone
			return
		case state == connFinishing:
			c.closeGracefully()
			return
		}
	}
}

// writeBuffer is the memory for one write. Idle connections do not have one.
type writeBuffer struct {
	batch []outgoingFrame
	bytes []byte
}

// spareBufferMax limits the unused part of a buffer. No share counts it, and a client can make a write wait.
const spareBufferMax = 32 << 10

var writeBuffers = sync.Pool{New: func() any { return &writeBuffer{} }}

// writeOutbox writes until the outbox is empty, and returns the state at that time.
func (c *conn) writeOutbox(ctx context.Context) (state connState, err error) {
	w := writeBuffers.Get().(*writeBuffer)
	for {
		if w.batch, state = c.takeFrames(w.batch); len(w.batch) == 0 {
			writeBuffers.Put(w)
			return state, nil
		}
		size := 0
		for i := range w.batch {
			size += w.batch[i].size()
		}
		if w.bytes = w.bytes[:0]; cap(w.bytes) < size || cap(w.bytes) > size+spareBufferMax {
			w.bytes = make([]byte, 0, size)
		}
		for i := range w.batch {
			w.bytes = w.batch[i].append(w.bytes)
		}
		clear(w.batch)
		err = c.write(ctx, w.bytes)
		c.finishWrite(size)
		if err != nil {
			return state, err
		}
		if cap(w.bytes) > reusedBufferMax {
			w.bytes = nil
		}
	}
}

// takeFrames moves the next frames from the outbox to batch, until they reach writeBytesMax. It also returns the state
// of the connection.
func (c *conn) takeFrames(batch []outgoingFrame) ([]outgoingFrame, connState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := c.takenFrames
	for bytes := 0; c.takenFrames < len(c.outbox) && bytes < writeBytesMax; c.takenFrames++ {
		bytes += c.outbox[c.takenFrames].size()
	}
	batch = append(batch[:0], c.outbox[first:c.takenFrames]...)
	clear(c.outbox[first:c.takenFrames])
	if 2*c.takenFrames >= len(c.outbox) { // the event loop needs mu, so we must not move a long outbox for each write
		c.outbox, c.takenFrames = slices.Delete(c.outbox, 0, c.takenFrames), 0
		if cap(c.outbox) > 2*len(c.outbox)+writeBytesMax/outgoingOverheadBytes {
			c.outbox = append([]outgoingFrame(nil), c.outbox...) // shrink it after a burst, since no limit counts its capacity
		}
	}
	if len(batch) > 0 {
		c.writeStartedAt = time.Now()
	}
	return batch, c.state
}

func (c *conn) finishWrite(bytes int) {
	c.mu.Lock()
	c.writeStartedAt = time.Time{}
	if !c.discarding.Load() {
		c.addUnsent(-bytes)
	}
	c.mu.Unlock()
}

var errStopping = closeError{clientproto.CloseStopping, errors.New("the replica is stopping: use another one")}

// beginShutdown makes the writer send the remaining responses and end the connection. If the client does not read them
// or close the connection in time, it is disconnected.
func (c *conn) beginShutdown() {
	c.mu.Lock()
	awaitingHello := c.state == connAwaitingHello
	if c.state == connOpen {
		c.state = connFinishing
		c.lingerTimer = time.AfterFunc(lingerTimeout, func() { c.close(errStopping) })
	}
	c.mu.Unlock()
	if awaitingHello {
		c.close(errStopping)
		return
	}
	c.wakeWriter()
}

func (c *conn) stopTimer() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lingerTimer != nil {
		c.lingerTimer.Stop()
	}
}

// closeGracefully closes the stream and waits until the client closes the connection. If we closed it immediately, the
// last responses would be lost.
func (c *conn) closeGracefully() {
	if err := c.stream.Close(); err != nil {
		c.close(errStopping)
	}
	<-c.quic.Context().Done()
}

// close begins to close the connection. The first reason is sent to the client. It does not wait for the end, because
// the client can delay that.
func (c *conn) close(reason error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state == connClosed {
		return
	}
	c.state = connClosed
	c.discardOutbox()
	for _, r := range c.openRequests {
		c.detachRequest(r)
	}
	c.shrinkOpenRequests()
	if c.closeReason != nil { // the write that scheduleClose has ended can get here before checkTimeouts
		reason = c.closeReason
	}
	code, detail := clientproto.CloseDone, ""
	if why, ok := errors.AsType[closeError](reason); ok {
		code, detail = why.code, reason.Error()
	}
	go clientproto.Close(c.quic, code, detail)
}

// malformedFrame gives the error of an invalid frame the code CloseMalformed. It returns other errors unchanged, which
// mean that the stream has ended.
func malformedFrame(err error) error {
	if errors.Is(err, wire.ErrMalformed) {
		return malformed(err)
	}
	return err
}
