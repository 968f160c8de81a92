package gateway

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// readBufferBytes is the size of the read buffer. Only frames that do not fit into it need memory of their own.
const readBufferBytes = 32 << 10

// paceInterval is the time that we work for a user between two calls of Config.Pace.
const paceInterval = time.Millisecond

// largeFrameWaitMax limits how long a large frame waits for those of other connections. Keep-alives may be behind it.
const largeFrameWaitMax = 500 * time.Millisecond

// readLoop handles requests until the stream ends, and returns the reason. input must have a size of readBufferBytes.
func (c *conn) readLoop(input *bufio.Reader) error {
	for {
		if err := c.readFrame(input); err != nil {
			return fmt.Errorf("read requests: %w", malformedFrame(err))
		}
	}
}

// readFrame handles the next request.
func (c *conn) readFrame(input *bufio.Reader) error {
	header, err := input.Peek(wire.FrameLengthBytes)
	if err != nil {
		return err
	}
	announced := binary.BigEndian.Uint32(header)
	if announced > wire.ClientFrameMax {
		return fmt.Errorf("%w: its header announces %d bytes, but the limit is %d", wire.ErrFrameTooLarge, announced,
			wire.ClientFrameMax)
	}
	size := wire.FrameLengthBytes + int(announced)
	frame, err := input.Peek(min(size, readBufferBytes))
	if err != nil {
		return err
	}
	if size > readBufferBytes {
		c.paceLargeFrame(size)
	}
	// If a large frame exceeds the user's share of requestBytes, refuse the request and skip the frame. If we waited for
	// room instead, we would also delay the keep-alives that follow on the stream.
	if size <= readBufferBytes {
		err = c.handleFrame(frame[wire.FrameLengthBytes:], 0)
	} else if full := c.gateway.shares.take(c.user.name, requestBytes, size); full != nil {
		err = c.refuseFrame(frame[wire.FrameLengthBytes:], full)
	} else {
		return c.readLargeFrame(input, size)
	}
	if err == nil {
		_, err = input.Discard(size)
	}
	return err
}

// paceLargeFrame reports the time for receiving a large frame to Config.Pace, and sleeps as long as that demands. Flow
// control then stops the client. Small frames on the other connections of the user do not wait.
func (c *conn) paceLargeFrame(size int) {
	const receiveTimePerByte = 8 * time.Nanosecond
	select {
	case c.user.largeFrameTurn <- struct{}{}:
		defer func() { <-c.user.largeFrameTurn }()
	case <-time.After(largeFrameWaitMax):
	case <-c.ended:
		return
	}
	if !c.discarding.Load() {
		time.Sleep(c.gateway.config.Pace(c.user.name, time.Duration(size)*receiveTimePerByte))
	}
}

// readLargeFrame reads and handles a frame that exceeds the read buffer. The caller must have taken size bytes of the
// user's requestBytes, which readLargeFrame releases.
func (c *conn) readLargeFrame(input io.Reader, size int) error {
	frame := make([]byte, size)
	c.incompleteBytes.Store(int64(size))
	defer c.incompleteBytes.Store(0)
	if _, err := io.ReadFull(input, frame); err != nil {
		c.gateway.shares.release(c.user.name, requestBytes, size)
		return err
	}
	return c.handleFrame(frame[wire.FrameLengthBytes:], size)
}

// refuseFrame rejects a request of which we only have the beginning.
func (c *conn) refuseFrame(start []byte, reason error) error {
	id, err := wire.ClientRequestID(start)
	if err == nil {
		c.refuse(id, reason)
	}
	return err
}

// handleFrame handles the request in the body of a frame, and releases the requestBytes that were taken for the frame.
func (c *conn) handleFrame(body []byte, taken int) error {
	if err := c.acquireSlot(); err != nil {
		c.gateway.shares.release(c.user.name, requestBytes, taken)
		return err
	}
	defer c.releaseSlot(time.Now())
	r, err := wire.DecodeClientRequest(body)
	if taken > 0 {
		c.gateway.shares.release(c.user.name, requestBytes, taken)
	}
	if err != nil {
		return err
	}
	return c.handleRequest(&r)
}

// acquireSlot takes a decoding slot. It stops waiting if the connection ends, whose stream would keep its frames.
func (c *conn) acquireSlot() error {
	select {
	case c.user.decodeSlots <- struct{}{}:
		return nil
	default:
	}
	select {
	case c.user.decodeSlots <- struct{}{}:
		return nil
	case <-c.ended:
		return context.Cause(c.quic.Context())
	}
}

// releaseSlot frees the decoding slot that was taken at a time. After each paceInterval of work, it first sleeps as
// long as Config.Pace demands. The requests of the user then wait in its streams, and flow control stops it.
func (c *conn) releaseSlot(takenAt time.Time) {
	u := c.user
	if u.unpacedTime.Add(int64(time.Since(takenAt))) >= int64(paceInterval) && !c.discarding.Load() {
		time.Sleep(c.gateway.config.Pace(u.name, time.Duration(u.unpacedTime.Swap(0))))
	}
	u.paceRefusals() // afterwards, because this sleep is no work
	<-u.decodeSlots
}
