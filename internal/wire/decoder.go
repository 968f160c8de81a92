package wire

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/epaxos/epaxos/epaxos"
)

// ErrMalformed is wrapped by all errors of decoders.
var ErrMalformed = errors.New("malformed")

// skipDepthMax limits the nesting of a field that is skipped, and thus the size of the stack.
const skipDepthMax = 16

// decoder reads msgpack values from a slice. After the first error, all methods return zero values. This allows us to
// read all fields of a message and then check for an error once. Loops over an array also end, because its length is
// zero.
type decoder struct {
	msgpack *msgpack.Decoder
	in      sliceReader
	err     error // the first error

	vectorArena epaxos.Dependencies // shared memory for vectors; we never reuse a part that we have returned
}

// sliceReader implements io.Reader and io.ByteScanner, so that the msgpack library does not add another buffer.
type sliceReader struct {
	body   []byte
	offset int
}

func (in *sliceReader) Read(p []byte) (int, error) {
	if in.offset >= len(in.body) {
		return 0, io.EOF
	}
	n := copy(p, in.body[in.offset:])
	in.offset += n
	return n, nil
}

func (in *sliceReader) ReadByte() (byte, error) {
	if in.offset >= len(in.body) {
		return 0, io.EOF
	}
	in.offset++
	return in.body[in.offset-1], nil
}

// UnreadByte is required for io.ByteScanner.
func (in *sliceReader) UnreadByte() error {
	in.offset--
	return nil
}

func (d *decoder) ok() bool       { return d.err == nil }
func (d *decoder) remaining() int { return len(d.in.body) - d.in.offset }

// fail sets the error, unless there is one already.
func (d *decoder) fail(field, format string, args ...any) {
	if d.err == nil {
		d.err = fmt.Errorf("%s, before byte %d of %d: %s", field, d.in.offset, len(d.in.body), fmt.Sprintf(format, args...))
	}
}

// prefixError adds the name of what encloses the field of the error.
func (d *decoder) prefixError(name string) { d.err = fmt.Errorf("%s: %w", name, d.err) }

func (d *decoder) expectEnd() {
	if d.remaining() > 0 {
		d.fail("end", "%d unexpected bytes at the end", d.remaining())
	}
}

// peek returns the next code. It returns false at the end of the input and after an error.
func (d *decoder) peek(field string) (byte, bool) {
	if d.err == nil && d.in.offset < len(d.in.body) {
		return d.in.body[d.in.offset], true
	}
	d.fail(field, "the input ends")
	return 0, false
}

// skipNil skips the next value if it is nil, and reports whether it was.
func (d *decoder) skipNil(field string) bool {
	code, ok := d.peek(field)
	if !ok || code != msgpcode.Nil {
		return false
	}
	d.in.offset++
	return true
}

// array reads the header of an array. It checks that the rest of the input is long enough for all elements, which
// need at least elementMin bytes each. After that, it is safe to allocate memory for them.
func (d *decoder) array(field string, elementMin, limit int) int {
	code, ok := d.peek(field)
	if !ok {
		return 0
	}
	var n int
	var err error
	if msgpcode.IsFixedArray(code) { // fast path, see uint
		n = int(code & msgpcode.FixedArrayMask)
		d.in.offset++
	} else {
		n, err = d.msgpack.DecodeArrayLen()
	}
	switch {
	case err != nil || n < 0:
		d.fail(field, "code 0x%02x is not a complete array", code)
	case n > d.remaining()/elementMin:
		d.fail(field, "%d elements cannot fit into the remaining %d bytes", n, d.remaining())
	case n > limit:
		d.fail(field, "%d elements, at most %d", n, limit)
	default:
		return n
	}
	return 0
}

// expectMinFields reads the header of an array with at least n fields, and returns the number of additional ones.
func (d *decoder) expectMinFields(field string, n int) (extra int) {
	got := d.array(field, 1, math.MaxInt)
	if got < n {
		d.fail(field, "%d fields, at least %d", got, n)
		return 0
	}
	return got - n
}

// expectExactFields reads the header of an array with exactly n fields.
func (d *decoder) expectExactFields(field string, n int) {
	if got := d.array(field, 1, math.MaxInt); got != n {
		d.fail(field, "%d fields instead of %d", got, n)
	}
}

// uint reads a number between minimum and limit.
func (d *decoder) uint(field string, minimum, limit uint64) uint64 {
	code, ok := d.peek(field)
	if !ok {
		return 0
	}
	var n uint64
	var err error
	if code <= msgpcode.PosFixedNumHigh { // fast path: small numbers are part of the code
		n = uint64(code)
		d.in.offset++
	} else {
		n, err = d.msgpack.DecodeUint64()
	}
	switch {
	case err != nil || code == msgpcode.Nil:
		d.fail(field, "code 0x%02x is not an integer", code)
	// -1 would be converted to 2^64-1 by the library, without an error.
	case n > math.MaxInt64 && code != msgpcode.Uint64:
		d.fail(field, "%d is negative", int64(n))
	case n < minimum || n > limit:
		d.fail(field, "%d is not between %d and %d", n, minimum, limit)
	default:
		return n
	}
	return 0
}

func (d *decoder) uint64(field string) uint64 { return d.uint(field, 0, math.MaxUint64) }

func (d *decoder) int64(field string) int64 {
	code, ok := d.peek(field)
	if !ok {
		return 0
	}
	n, err := d.msgpack.DecodeInt64()
	switch {
	case err != nil || code == msgpcode.Nil:
		d.fail(field, "code 0x%02x is not an integer", code)
	case n < 0 && code == msgpcode.Uint64:
		d.fail(field, "%d is above %d", uint64(n), int64(math.MaxInt64))
	default:
		return n
	}
	return 0
}

func (d *decoder) bool(field string) bool {
	code, ok := d.peek(field)
	if !ok {
		return false
	}
	// nil would be converted to false by the library, which would hide a missing field.
	if code != msgpcode.True && code != msgpcode.False {
		d.fail(field, "code 0x%02x is neither true nor false", code)
		return false
	}
	b, _ := d.msgpack.DecodeBool()
	return b
}

// bytesNoCopy reads a byte string or text with a length of up to limit bytes. The result is nil or a part of the input,
// which the caller must copy.
func (d *decoder) bytesNoCopy(field string, limit int) []byte {
	code, ok := d.peek(field)
	if !ok || d.skipNil(field) {
		return nil
	}
	n, err := d.msgpack.DecodeBytesLen()
	switch {
	case err != nil || n < 0:
		d.fail(field, "code 0x%02x is not a complete byte string", code)
	case n > d.remaining():
		d.fail(field, "%d bytes cannot fit into the remaining %d", n, d.remaining())
	case n > limit:
		d.fail(field, "%d bytes, at most %d", n, limit)
	default:
		from := d.in.offset
		d.in.offset += n
		return d.in.body[from:d.in.offset:d.in.offset]
	}
	return nil
}

// bytes reads a byte string into new memory. It preserves the difference between nil and empty.
func (d *decoder) bytes(field string, limit int) []byte {
	return cloneBytes(d.bytesNoCopy(field, limit))
}

// cloneBytes returns a copy without spare capacity. Unlike make, it does not clear the memory first.
func cloneBytes(b []byte) []byte { return slices.Clone(b)[:len(b):len(b)] }

// text reads a string.
func (d *decoder) text(field string, limit int) string {
	code, ok := d.peek(field)
	if ok && code == msgpcode.Nil {
		d.fail(field, "nil instead of a string")
	}
	return string(d.bytesNoCopy(field, limit))
}

// skip skips n values. For nested values, we can't use Skip of the library, because it is recursive.
func (d *decoder) skip(n int) {
	for range n {
		d.skipOne(skipDepthMax)
	}
}

// unknownClientBytesMax limits the unknown fields of a client's message. Skipping millions of empty ones would keep a
// processor busy for long.
const unknownClientBytesMax = 16 << 10

// skipClientFields skips the n unknown fields at the end of a message from a client.
func (d *decoder) skipClientFields(n int) {
	if n > 0 && d.remaining() > unknownClientBytesMax {
		d.fail("unknown fields", "%d bytes, at most %d: upgrade the replica", d.remaining(), unknownClientBytesMax)
		return
	}
	d.skip(n)
}

func (d *decoder) skipOne(depth int) {
	const field = "unknown field"
	code, ok := d.peek(field)
	if !ok {
		return
	}
	var err error
	nested, bytes := 0, 0 // the number of nested values, or the size of the data
	switch {
	case msgpcode.IsFixedArray(code), code == msgpcode.Array16, code == msgpcode.Array32:
		nested, err = d.msgpack.DecodeArrayLen()
	case msgpcode.IsFixedMap(code), code == msgpcode.Map16, code == msgpcode.Map32:
		nested, err = d.msgpack.DecodeMapLen()
		nested *= 2
	case msgpcode.IsString(code), msgpcode.IsBin(code):
		bytes, err = d.msgpack.DecodeBytesLen()
	case msgpcode.IsExt(code):
		_, bytes, err = d.msgpack.DecodeExtHeader()
	default:
		err = d.msgpack.Skip() // a number, a boolean or nil
	}
	switch {
	case err != nil:
		d.fail(field, "code 0x%02x is not a complete value", code)
	case max(nested, bytes) > d.remaining():
		d.fail(field, "%d values and %d bytes cannot fit into the remaining %d bytes", nested, bytes, d.remaining())
	case nested > 0 && depth == 0:
		d.fail(field, "nested deeper than %d levels", skipDepthMax)
	}
	for i := 0; i < nested && d.ok(); i++ {
		d.skipOne(depth - 1)
	}
	if d.ok() {
		d.in.offset += bytes
	}
}
