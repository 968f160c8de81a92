package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// ErrFrameTooLarge means that a frame exceeds the size limit. It wraps ErrMalformed.
var ErrFrameTooLarge = fmt.Errorf("%w frame", ErrMalformed)

// FrameLengthBytes is the size of the length before each frame.
const FrameLengthBytes = 4

// AppendFrameLength appends the length of a frame's body, which precedes the body on a stream.
func AppendFrameLength(dst []byte, length int) []byte {
	return binary.BigEndian.AppendUint32(dst, uint32(length))
}

// frameBufferGrowth is how much the buffer can grow at once, before the data has arrived.
const frameBufferGrowth = 16 << 10

// idleBufferMax is the largest buffer that a connection keeps while it waits for the next frame.
const idleBufferMax = ReadMax + 64<<10

// FrameReader reads frames from a stream. It is not safe for concurrent use.
type FrameReader struct {
	r      io.Reader
	max    int
	length [FrameLengthBytes]byte
	buf    []byte
}

// NewFrameReader returns a reader for frames with up to max bytes. Since there are two small reads for each frame, r
// should be buffered.
func NewFrameReader(r io.Reader, max int) *FrameReader {
	return &FrameReader{r: r, max: max}
}

// Next returns the body of the next frame, which is valid until the next call.
//
// io.EOF is returned if the stream ends between two frames. The error wraps io.ErrUnexpectedEOF if the stream ends
// within a frame, and ErrFrameTooLarge if a frame is too long. All errors are final.
func (f *FrameReader) Next() ([]byte, error) {
	if cap(f.buf) > idleBufferMax {
		f.buf = nil
	}
	if _, err := io.ReadFull(f.r, f.length[:]); err != nil {
		if errors.Is(err, io.EOF) {
			return nil, io.EOF
		}
		return nil, fmt.Errorf("read the length of a frame: %w", err)
	}
	length := uint64(binary.BigEndian.Uint32(f.length[:]))
	if length > uint64(f.max) {
		return nil, fmt.Errorf("%w: its header announces %d bytes, but the limit is %d", ErrFrameTooLarge, length, f.max)
	}
	if err := f.fill(int(length)); err != nil {
		return nil, fmt.Errorf("read a frame of %d bytes: %w", length, err)
	}
	return f.buf, nil
}

// fill reads length bytes. The buffer only grows while data arrives, to ensure that a sender cannot make us allocate
// a lot of memory just by sending a length.
func (f *FrameReader) fill(length int) error {
	f.buf = f.buf[:0]
	for len(f.buf) < length {
		have := len(f.buf)
		next := min(length, max(cap(f.buf), have+max(have, frameBufferGrowth)))
		if next > cap(f.buf) {
			grown := make([]byte, have, next)
			copy(grown, f.buf)
			f.buf = grown
		}
		n, err := io.ReadFull(f.r, f.buf[have:next])
		f.buf = f.buf[:have+n]
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}
	}
	return nil
}
