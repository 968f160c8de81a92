package wire

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/vmihailenco/msgpack/v5"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/verification/hostile"
	"github.com/epaxos/epaxos/verification/longtest"
)

// codec describes an encoding. All encodings run the same tests.
type codec[T any] struct {
	name                 string // name of the golden file
	samples              []sample[T]
	generate             func(*rapid.T) T
	encode               func([]byte, T) []byte
	decode               func([]byte) (T, error)
	rejectsUnknownFields bool         // unknown fields are rejected, not ignored
	omitsLastField       func(T) bool // reports whether the encoding omits a known field at its end
}

type sample[T any] struct {
	name  string
	value T
}

func (c *codec[T]) test(t *testing.T) {
	t.Run("golden", c.testGolden)
	t.Run("round trip", c.testRoundTrip)
	t.Run("truncated input", c.testTruncatedInput)
	t.Run("unknown fields", c.testUnknownFields)
	t.Run("corrupted bytes", c.testCorruptedBytes)
	t.Run("no shared memory", c.testNoSharedMemory)
	t.Run("oversized lengths", c.testOversizedLengths)
	t.Run("nesting", c.testDeepNesting)
	t.Run("concurrent writers", c.testConcurrentWriters)
}

// testConcurrentWriters lets the race detector find a writer that assigns to its value.
func (c *codec[T]) testConcurrentWriters(t *testing.T) {
	for _, s := range c.samples {
		var bodies [2][]byte
		var writers sync.WaitGroup
		for i := range bodies {
			writers.Go(func() { bodies[i] = c.encode(nil, s.value) })
		}
		writers.Wait()
		require.Equal(t, bodies[0], bodies[1])
	}
}

// testGolden compares the encoded samples with testdata, because other versions and existing disks use the same bytes.
// To rewrite the file, set UPDATE_GOLDEN=1. If a line changes, the format has changed.
func (c *codec[T]) testGolden(t *testing.T) {
	var text strings.Builder
	for _, s := range c.samples {
		body := c.encode(nil, s.value)
		fmt.Fprintf(&text, "%s\n  %s\n", s.name, formatMsgpack(t, body))
		for line := range slices.Chunk(body, 32) {
			fmt.Fprintf(&text, "  % x\n", line)
		}
		got, err := c.decode(body)
		if err != nil || !reflect.DeepEqual(got, s.value) {
			t.Errorf("%s: got %+v, %v, want %+v", s.name, got, err, s.value)
		}
	}
	path := filepath.Join("testdata", c.name+".golden")
	if os.Getenv("UPDATE_GOLDEN") != "" {
		require.NoError(t, os.WriteFile(path, []byte(text.String()), 0o644))
	}
	want, err := os.ReadFile(path)
	require.NoError(t, err)
	if got := text.String(); got != string(want) {
		t.Errorf("the encoding changed: add a field or a message type instead\ngot:\n%s\nwant:\n%s", got, want)
	}
}

// formatMsgpack shows the content of a msgpack message, regardless of its type.
func formatMsgpack(t *testing.T, body []byte) string {
	t.Helper()
	value, err := msgpack.NewDecoder(bytes.NewReader(body)).DecodeInterfaceLoose()
	if err != nil {
		t.Fatalf("%x is no msgpack: %v", body, err)
	}
	return formatValue(value)
}

func formatValue(value any) string {
	switch v := value.(type) {
	case []any:
		nested := make([]string, len(v))
		for i := range v {
			nested[i] = formatValue(v[i])
		}
		return "[" + strings.Join(nested, " ") + "]"
	case []byte:
		return fmt.Sprintf("%q", v)
	case string:
		return "'" + v + "'"
	case nil:
		return "nil"
	default:
		return fmt.Sprint(v)
	}
}

func (c *codec[T]) testRoundTrip(t *testing.T) { rapid.Check(t, c.checkRoundTrip) }

// checkRoundTrip checks that a value doesn't change when it is encoded and decoded.
func (c *codec[T]) checkRoundTrip(t *rapid.T) {
	want := c.generate(t)
	prefix := []byte("what was there before")
	body := c.encode(slices.Clone(prefix), want)
	if !bytes.HasPrefix(body, prefix) {
		t.Fatalf("appending overwrote what was there: %x", body)
	}
	got, err := c.decode(body[len(prefix):])
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("violation of integrity: got %+v, %v, want %+v", got, err, want)
	}
}

// testTruncatedInput checks that incomplete messages are rejected, as well as messages with additional data.
func (c *codec[T]) testTruncatedInput(t *testing.T) {
	for _, s := range c.samples {
		body := c.encode(nil, s.value)
		for n := range body {
			if got, err := c.decode(body[:n:n]); !errors.Is(err, ErrMalformed) {
				t.Errorf("%s cut to %d of %d bytes: %+v, %v", s.name, n, len(body), got, err)
			}
		}
		if got, err := c.decode(append(body, 0xc1)); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s with a byte behind it: %+v, %v", s.name, got, err)
		}
	}
}

// unknownFieldSamples contains fields of different types that a later version may append.
var unknownFieldSamples = [][]byte{
	{0xc0}, {0xc2}, {0x07}, {0xff},
	{0xcc, 1}, {0xcd, 1, 2}, {0xce, 1, 2, 3, 4}, {0xcf, 1, 2, 3, 4, 5, 6, 7, 8},
	{0xd0, 1}, {0xd1, 1, 2}, {0xd2, 1, 2, 3, 4}, {0xd3, 1, 2, 3, 4, 5, 6, 7, 8},
	{0xca, 1, 2, 3, 4}, {0xcb, 1, 2, 3, 4, 5, 6, 7, 8},
	{0xa2, 'h', 'i'}, {0xd9, 1, 'x'}, {0xda, 0, 1, 'x'}, {0xdb, 0, 0, 0, 1, 'x'},
	{0xc4, 2, 1, 2}, {0xc5, 0, 1, 'x'}, {0xc6, 0, 0, 0, 1, 'x'},
	{0x92, 0x01, 0x91, 0xc0}, {0xdc, 0, 1, 0xc0}, {0xdd, 0, 0, 0, 1, 0xc0},
	{0x81, 0xa1, 'k', 0x90}, {0xde, 0, 1, 1, 2}, {0xdf, 0, 0, 0, 1, 1, 2},
	{0xd4, 5, 1}, {0xd5, 5, 1, 2}, {0xd6, 5, 1, 2, 3, 4}, {0xd7, 5, 1, 2, 3, 4, 5, 6, 7, 8},
	{0xc7, 3, 5, 1, 2, 3}, {0xc8, 0, 1, 5, 1}, {0xc9, 0, 0, 0, 1, 5, 1},
}

// withExtraField appends a field to an encoded message of at most 15 fields.
func withExtraField(body, field []byte) []byte {
	return slices.Concat([]byte{0xdc, 0, body[0]&0x0f + 1}, body[1:], field)
}

func (c *codec[T]) testUnknownFields(t *testing.T) {
	for _, s := range c.samples {
		body := c.encode(nil, s.value)
		for _, field := range unknownFieldSamples {
			if c.omitsLastField != nil && c.omitsLastField(s.value) {
				continue
			}
			got, err := c.decode(withExtraField(body, field))
			switch {
			case c.rejectsUnknownFields && !errors.Is(err, ErrMalformed):
				t.Errorf("%s with the unknown field %x: %+v, %v, want a refusal", s.name, field, got, err)
			case !c.rejectsUnknownFields && (err != nil || !reflect.DeepEqual(got, s.value)):
				t.Errorf("%s with the unknown field %x: %+v, %v, want %+v", s.name, field, got, err, s.value)
			}
		}
	}
}

// testCorruptedBytes replaces each byte of each sample: with all msgpack codes that are followed by a length or number,
// with short arrays, maps and texts, and with small and negative numbers.
func (c *codec[T]) testCorruptedBytes(t *testing.T) {
	replacements := []byte{
		0x00, 0x01, 0x02, 0x03, 0x04, 0x05, 0x06, 0x40, 0x41, 0x7f, 0x80, 0x81, 0x82, 0x8f,
		0x90, 0x91, 0x92, 0x93, 0x94, 0x95, 0x96, 0x98, 0x9f, 0xa0, 0xa1, 0xa5, 0xbf, 0xe0, 0xff,
	}
	for code := byte(0xc0); code <= 0xdf; code++ {
		replacements = append(replacements, code)
	}
	stride := longtest.Pick(4, 1) // a short run tries a different quarter of the replacements at each position
	for _, s := range c.samples {
		body := c.encode(nil, s.value)
		for i, was := range body {
			for k := i % stride; k < len(replacements); k += stride {
				body[i] = replacements[k]
				c.checkReencoding(t, body)
			}
			body[i] = was
		}
	}
}

// checkReencoding checks that the decoder returns an ErrMalformed, or a value that doesn't change when it is encoded
// and decoded.
func (c *codec[T]) checkReencoding(t *testing.T, body []byte) {
	t.Helper()
	got, err := c.decode(body)
	if err != nil {
		if !errors.Is(err, ErrMalformed) {
			t.Fatalf("%x: the error %v does not wrap ErrMalformed", body, err)
		}
		return
	}
	encoded := c.encode(nil, got)
	again, err := c.decode(encoded)
	if err != nil || !reflect.DeepEqual(got, again) {
		t.Fatalf("violation of integrity: %x is %+v, but after encoding it %+v, %v", body, got, again, err)
	}
	if twice := c.encode(nil, again); !bytes.Equal(encoded, twice) {
		t.Fatalf("violation of integrity: one value has two encodings, %x and %x", encoded, twice)
	}
}

// testNoSharedMemory overwrites the input after decoding, as if the reader reused the buffer.
func (c *codec[T]) testNoSharedMemory(t *testing.T) {
	for _, s := range c.samples {
		body := c.encode(nil, s.value)
		got, err := c.decode(body)
		for i := range body {
			body[i] = 0xee
		}
		if err != nil || !reflect.DeepEqual(got, s.value) {
			t.Errorf("%s changed with the input: %+v, %v, want %+v", s.name, got, err, s.value)
		}
	}
}

// testOversizedLengths inserts headers with a length that is much too large at each position of each sample. Within a
// byte string they are valid data, so we can only check the memory there.
func (c *codec[T]) testOversizedLengths(t *testing.T) {
	hostile := [][]byte{
		{0xdd, 0x01, 0x31, 0x2d, 0x00}, // array of 20 million
		{0xdd, 0xff, 0xff, 0xff, 0xff}, // array of 4 billion
		{0xdf, 0x01, 0x31, 0x2d, 0x00}, // map
		{0xc6, 0x01, 0x31, 0x2d, 0x00}, // bytes
		{0xc6, 0xff, 0xff, 0xff, 0xff},
		{0xdb, 0x01, 0x31, 0x2d, 0x00},    // text
		{0xc9, 0x01, 0x31, 0x2d, 0x00, 5}, // extension
	}
	for _, s := range c.samples {
		body := c.encode(nil, s.value)
		for i := range body {
			var inputs [][]byte
			for _, header := range hostile {
				inputs = append(inputs, append(slices.Clone(body[:i]), header...))
			}
			c.checkAllocation(t, inputs...)
		}
		for _, header := range hostile {
			c.checkRejected(t, withExtraField(body, header))
		}
	}
}

// testDeepNesting tests two million nested arrays, as a value and as an unknown field.
func (c *codec[T]) testDeepNesting(t *testing.T) {
	deep := bytes.Repeat([]byte{0x91}, 2_000_000)
	c.checkRejected(t, deep)
	c.checkRejected(t, bytes.Repeat([]byte{0x81}, 2_000_000))
	c.checkRejected(t, withExtraField(c.encode(nil, c.samples[0].value), append(deep, 0xc0)))
}

func (c *codec[T]) checkRejected(t *testing.T, body []byte) {
	t.Helper()
	c.checkAllocation(t, body)
	if _, err := c.decode(body); !errors.Is(err, ErrMalformed) {
		t.Errorf("%s: error %v does not wrap ErrMalformed", hexPrefix(body), err)
	}
}

func (c *codec[T]) checkAccepted(t *testing.T, body []byte) {
	t.Helper()
	c.checkAllocation(t, body)
	if _, err := c.decode(body); err != nil {
		t.Errorf("%s: %v", hexPrefix(body), err)
	}
}

// checkAllocation checks that inputs don't require too much memory, even if they are invalid. Several inputs are
// measured together, because all goroutines must be stopped for each measurement.
func (c *codec[T]) checkAllocation(t *testing.T, inputs ...[]byte) {
	t.Helper()
	size := 0
	for _, body := range inputs {
		size += len(body)
	}
	hostile.CheckAllocations(t, hostile.AllocFactor, size, func() {
		for _, body := range inputs {
			_, _ = c.decode(body)
		}
	})
}

func hexPrefix(body []byte) string { return hex.EncodeToString(body[:min(len(body), 64)]) }

// fuzz checks that there is no panic, that not too much memory is required, and that accepted values are stable.
func (c *codec[T]) fuzz(f *testing.F) {
	for _, s := range c.samples {
		body := c.encode(nil, s.value)
		f.Add(body)
		f.Add(body[:len(body)/2])
		f.Add(withExtraField(body, []byte{0x92, 0xc0, 0x81, 0x01, 0x02}))
	}
	f.Add([]byte{0xdd, 0x01, 0x31, 0x2d, 0x00})
	f.Add(bytes.Repeat([]byte{0x91}, 1000))
	f.Fuzz(func(t *testing.T, body []byte) {
		c.checkReencoding(t, body)
		c.checkAllocation(t, body)
	})
}
