package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// frameKind is the type of a frame. A frame consists of
//
//	length uint32, big endian, of the rest
//	kind   byte
//	body   length-1 bytes
type frameKind byte

const (
	frameHello     frameKind = iota + 1 // lane byte and opaque hello; the first frame in each direction
	frameData                           // opaque body
	frameHeartbeat                      // 8 bytes with the dialer's clock, then padding
	frameEcho                           // the body of a heartbeat, sent back
)

func (k frameKind) String() string {
	switch k {
	case frameHello:
		return "hello"
	case frameData:
		return "data"
	case frameHeartbeat:
		return "heartbeat"
	case frameEcho:
		return "echo"
	default:
		return fmt.Sprintf("kind %d", byte(k))
	}
}

const (
	frameHeaderBytes = 4 + 1
	// frameBytesLimit limits Config.FrameBytesMax, so that the length including the header fits into an int32.
	frameBytesLimit = 1 << 30
	// heartbeatBytes is the size of a heartbeat's body. Below 64 bytes, the packet would be too short to trigger a
	// stateless reset from a restarted peer.
	heartbeatBytes = 64

	readBufferBytes     = 64 << 10
	readBufferKeptBytes = 1 << 20
)

// appendFrame appends a frame. Its body is the concatenation of parts.
func appendFrame(b []byte, kind frameKind, parts ...[]byte) []byte {
	length := 1
	for _, part := range parts {
		length += len(part)
	}
	b = binary.BigEndian.AppendUint32(b, uint32(length))
	b = append(b, byte(kind))
	for _, part := range parts {
		b = append(b, part...)
	}
	return b
}

// frameReader splits a stream into frames. The length in the header is not trusted, and memory is only allocated when
// data arrives. A frame that announces 16 MiB but never sends them doesn't use any memory.
type frameReader struct {
	r            io.Reader
	buf          []byte
	start, end   int // buf[start:end] is not consumed yet
	bodyBytesMax int
}

func newFrameReader(r io.Reader, bodyMax int) *frameReader {
	return &frameReader{r: r, bodyBytesMax: bodyMax}
}

// next returns the next frame. The body is valid until the next call. io.EOF is returned if the stream has ended
// between two frames.
func (f *frameReader) next() (kind frameKind, body []byte, err error) {
	if err := f.fill(4); err != nil {
		return 0, nil, err
	}
	length := binary.BigEndian.Uint32(f.buf[f.start:])
	if length == 0 || uint64(length) > uint64(f.bodyBytesMax)+1 {
		return 0, nil, protocolError{fmt.Sprintf("frame of %d bytes: must be between 1 and %d",
			length, f.bodyBytesMax+1)}
	}
	if err := f.fill(4 + int(length)); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return 0, nil, err
	}
	frame := f.buf[f.start+4 : f.start+4+int(length)]
	f.start += 4 + int(length)
	return frameKind(frame[0]), frame[1:], nil
}

// fill reads until at least n bytes are buffered.
func (f *frameReader) fill(n int) error {
	if f.start == f.end {
		f.start, f.end = 0, 0
		if cap(f.buf) > readBufferKeptBytes {
			f.buf = nil // free the memory of a large frame
		}
	}
	for f.end-f.start < n {
		if f.end == len(f.buf) {
			f.makeRoom(n)
		}
		got, err := f.r.Read(f.buf[f.end:])
		f.end += got
		if err != nil && f.end-f.start < n {
			if err == io.EOF && f.end > f.start {
				err = io.ErrUnexpectedEOF
			}
			return err
		}
	}
	return nil
}

// makeRoom moves the unread bytes to the front, or to a larger buffer if this is required for the frame. It is only
// called when the buffer is full, and at most doubles its size. Thus the cost of moving is constant per byte, and the
// buffer never has more than twice the size of the data that has arrived, or the initial size.
func (f *frameReader) makeRoom(n int) {
	unread := f.end - f.start
	into := f.buf
	if size := min(n, max(readBufferBytes, 2*unread)); size > len(f.buf) {
		into = make([]byte, max(size, min(readBufferBytes, f.bodyBytesMax+frameHeaderBytes)))
	}
	copy(into, f.buf[f.start:f.end])
	f.buf, f.start, f.end = into, 0, unread
}
