package wire

import (
	"sync"

	"github.com/vmihailenco/msgpack/v5"
)

// encoder appends msgpack values to a slice. The library writes to an io.Writer. Since writing to a slice cannot
// fail, we can ignore the errors.
type encoder struct {
	pack *msgpack.Encoder
	out  output
}

type output struct{ buf []byte }

func (o *output) Write(p []byte) (int, error) {
	o.buf = append(o.buf, p...)
	return len(p), nil
}

func (o *output) WriteByte(c byte) error {
	o.buf = append(o.buf, c)
	return nil
}

var encoders = sync.Pool{New: func() any {
	e := &encoder{}
	e.pack = msgpack.NewEncoder(&e.out)
	return e
}}

// appendTo returns an encoder that appends to dst. done has to be called at the end.
func appendTo(dst []byte) *encoder {
	e := encoders.Get().(*encoder)
	e.out.buf = dst
	return e
}

// done returns the extended slice and releases the encoder.
func (e *encoder) done() []byte {
	buf := e.out.buf
	e.out.buf = nil
	encoders.Put(e)
	return buf
}

func (e *encoder) array(n int)   { _ = e.pack.EncodeArrayLen(n) }
func (e *encoder) uint(n uint64) { _ = e.pack.EncodeUint(n) }
func (e *encoder) int(n int64)   { _ = e.pack.EncodeInt(n) }
func (e *encoder) bool(b bool)   { _ = e.pack.EncodeBool(b) }
func (e *encoder) nil()          { _ = e.pack.EncodeNil() }

// bytes preserves the difference between nil and empty.
func (e *encoder) bytes(b []byte) { _ = e.pack.EncodeBytes(b) }

// text encodes a UTF-8 string. Use blob for keys.
func (e *encoder) text(s string) { _ = e.pack.EncodeString(s) }

// blob encodes a string as binary data, because msgpack strings must be UTF-8.
func (e *encoder) blob(s string) {
	_ = e.pack.EncodeBytesLen(len(s))
	e.out.buf = append(e.out.buf, s...)
}

// message begins a message with n fields after its type.
func (e *encoder) message(t MessageType, n int) {
	e.array(1 + n)
	e.uint(uint64(t))
}

// trailing encodes the numbers at the end of an array, without trailing zeros.
func (e *encoder) trailing(values ...uint64) {
	for _, v := range values[:present(values...)] {
		e.uint(v)
	}
}

// present returns how many of the numbers trailing encodes.
func present(values ...uint64) int {
	n := len(values)
	for n > 0 && values[n-1] == 0 {
		n--
	}
	return n
}
