package wire

import (
	"sync"

	"github.com/vmihailenco/msgpack/v5"
)

// encoder appends msgpack values to a slice. The library writes to an io.Writer. Since writing to a slice cannot
// fail, we can ignore the errors.
type encoder struct {
	msgpack *msgpack.Encoder
	out     sliceWriter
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

var encoders = sync.Pool{New: func() any {
	e := &encoder{}
	e.msgpack = msgpack.NewEncoder(&e.out)
	return e
}}

// newEncoder returns an encoder that appends to dst. done has to be called at the end.
func newEncoder(dst []byte) *encoder {
	e := encoders.Get().(*encoder)
	e.out.buf = dst
	return e
}

// finish returns the extended slice and releases the encoder.
func (e *encoder) finish() []byte {
	buf := e.out.buf
	e.out.buf = nil
	encoders.Put(e)
	return buf
}

func (e *encoder) array(n int)   { _ = e.msgpack.EncodeArrayLen(n) }
func (e *encoder) uint(n uint64) { _ = e.msgpack.EncodeUint(n) }
func (e *encoder) int(n int64)   { _ = e.msgpack.EncodeInt(n) }
func (e *encoder) bool(b bool)   { _ = e.msgpack.EncodeBool(b) }
func (e *encoder) nil()          { _ = e.msgpack.EncodeNil() }

// bytes preserves the difference between nil and empty.
func (e *encoder) bytes(b []byte) { _ = e.msgpack.EncodeBytes(b) }

// text encodes a UTF-8 string. Use blob for keys.
func (e *encoder) text(s string) { _ = e.msgpack.EncodeString(s) }

// blob encodes a string as binary data, because msgpack strings must be UTF-8.
func (e *encoder) blob(s string) {
	_ = e.msgpack.EncodeBytesLen(len(s))
	e.out.buf = append(e.out.buf, s...)
}

// message begins a message with n fields after its type.
func (e *encoder) message(t MessageType, n int) {
	e.array(1 + n)
	e.uint(uint64(t))
}

// trailing encodes the numbers at the end of an array, without trailing zeros.
func (e *encoder) trailing(values ...uint64) {
	for _, v := range values[:trailingCount(values...)] {
		e.uint(v)
	}
}

// trailingCount returns how many of the numbers trailing encodes.
func trailingCount(values ...uint64) int {
	n := len(values)
	for n > 0 && values[n-1] == 0 {
		n--
	}
	return n
}
