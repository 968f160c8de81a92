package gateway

import (
	"bufio"
	"context"
	"encoding/binary"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// A request only counts towards Config.RequestsMax when it is complete. To limit the memory for incomplete ones, only a
// few connections at a time may send a request that is larger than any single put.
const (
	hugeBytes = wire.ValueMax + 64<<10
	hugeMax   = 8
	hugeTime  = time.Minute // to send one
)

// requestReader reads the frames of a client within this limit.
type requestReader struct {
	conn   *conn
	input  *bufio.Reader
	frames *wire.FrameReader // of input
}

// Next returns the next frame.
func (r *requestReader) Next() ([]byte, error) {
	c, frames := r.conn, r.frames
	if length, err := r.input.Peek(wire.FrameLengthBytes); err != nil || binary.BigEndian.Uint32(length) <= hugeBytes {
		return frames.Next()
	}
	select {
	case c.gateway.huge <- struct{}{}:
		defer func() { <-c.gateway.huge }()
	case <-c.quic.Context().Done():
		return nil, context.Cause(c.quic.Context())
	}
	if err := c.stream.SetReadDeadline(time.Now().Add(hugeTime)); err != nil {
		return nil, err
	}
	body, err := frames.Next()
	if err != nil {
		return nil, err
	}
	return body, c.stream.SetReadDeadline(time.Time{})
}
