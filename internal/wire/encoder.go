package wire

import (
	"github.com/vmihailenco/msgpack/v5"
)

// encoder appends msgpack values to a slice. The library writes to an io.Writer. Since writing to a slice cannot
// fail, we can ignore the errors.
type encoder struct {
	msgpack *msgpack.Encoder
	out     sliceWriter

	notesSpans bool
	spans      []Span
}

type sliceWriter struct{ buf []byte }

func (o *sliceWriter) Write(p []byte) (int, error) {
	o.buf = append(o.buf, p...)
	return len(p), nil
}

func (o *sliceWriter) WriteByte(c byte) error {
	o.buf = append(o.buf, c)
	return nil
}

func (e *encoder) array(n int)   { _ = e.msgpack.EncodeArrayLen(n) }
func (e *encoder) uint(n uint64) { _ = e.msgpack.EncodeUint(n) }
func (e *encoder) int(n int64)   { _ = e.msgpack.EncodeInt(n) }
func (e *encoder) bool(b bool)   { _ = e.msgpack.EncodeBool(b) }
func (e *encoder) nil()          { _ = e.msgpack.EncodeNil() }

// bytes encodes a byte string, and preserves the difference between nil and empty.
func (e *encoder) bytes(b []byte) { _ = e.msgpack.EncodeBytes(b) }

// text encodes a UTF-8 string. Use blob for keys.
func (e *encoder) text(s string) { _ = e.msgpack.EncodeString(s) }

// blob encodes a string as binary data, because msgpack strings must be UTF-8.
func (e *encoder) blob(s string) {
	_ = e.msgpack.EncodeBytesLen(len(s))
	e.out.buf = append(e.out.buf, s...)
}
