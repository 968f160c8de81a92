package gateway

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/epaxos/epaxos/internal/wire"
)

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
	if announced > wire.ClientFrameBytesMax {
		return fmt.Errorf("%w: its header announces %d bytes, but the limit is %d", wire.ErrFrameTooLarge, announced,
			wire.ClientFrameBytesMax)
	}
	size := wire.FrameLengthBytes + int(announced)
	frame, err := input.Peek(min(size, readBufferBytes))
	if err != nil {
		return err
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

// readLargeFrame reads and handles a frame that exceeds the read buffer. The caller must have taken size bytes of the
// user's requestBytes, which readLargeFrame releases.
func (c *conn) readLargeFrame(input io.Reader, size int) error {
	frame := make([]byte, size)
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
	c.user.decodeSlots <- struct{}{}
	defer func() { <-c.user.decodeSlots }()
	r, err := wire.DecodeClientRequest(body)
	if taken > 0 {
		c.gateway.shares.release(c.user.name, requestBytes, taken)
	}
	if err != nil {
		return err
	}
	return c.handleRequest(&r)
}

// malformedFrame gives the error of an invalid frame the code CloseMalformed. It returns other errors unchanged, which
// mean that the stream has ended.
func malformedFrame(err error) error {
	if errors.Is(err, wire.ErrMalformed) {
		return malformed(err)
	}
	return err
}
