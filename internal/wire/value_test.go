package wire

import (
	"bytes"
	"encoding"
	"fmt"
	"reflect"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/vmihailenco/msgpack/v5"
	"pgregory.net/rapid"
)

type plainValue struct {
	Flag   bool
	Small  int8
	Large  uint64
	Ratio  float32
	Text   string
	Bytes  []byte
	Pair   [2]uint16
	Counts map[int]map[string][]int
	Option *string
}

type richValue struct {
	Plain    plainValue
	At       time.Time
	Children []richValue
	Wide     []*[64]int64
}

func valueCodecOf[T any](t testing.TB) (*ValueCodec, string) {
	c, shape, err := NewValueCodec(reflect.TypeFor[T](), encoding.TextUnmarshaler.UnmarshalText)
	require.NoError(t, err)
	return c, shape
}

func TestValueRoundTrips(t *testing.T) {
	c, _ := valueCodecOf[plainValue](t)
	rapid.Check(t, func(t *rapid.T) {
		value := rapid.Make[plainValue]().Draw(t, "value")
		encoded, err := c.Append(nil, &value)
		require.NoError(t, err)
		var decoded plainValue
		require.NoError(t, c.Decode(encoded, &decoded))
		require.Equal(t, value, decoded)
		again, _ := c.Append(nil, &decoded)
		require.Equal(t, encoded, again, "the order of a map has changed the bytes")
		require.NoError(t, msgpack.NewDecoder(bytes.NewReader(encoded)).Skip())
	})
}

// Replicas store these bytes, and a hash of the shape.
func TestValueEncodingIsFixed(t *testing.T) {
	c, shape := valueCodecOf[richValue](t)
	require.Equal(t, "struct(Plain:struct(Flag:bool()Small:int8()Large:uint64()Ratio:float32()Text:string()"+
		"Bytes:slice(:uint8())Pair:array(2:uint16())Counts:map(:int():map(:string():slice(:int())))Option:ptr(:string()))"+
		"At:textChildren:slice(:^0)Wide:slice(:ptr(:array(64:int64()))))", shape)
	encoded, err := c.Append(nil, &richValue{
		Plain: plainValue{Small: -3, Ratio: 0.5, Text: "a", Counts: map[int]map[string][]int{2: nil, 1: {"b": {7}}}},
		At:    time.Unix(0, 0).UTC(),
	})
	require.NoError(t, err)
	require.Equal(t, "9499c2fd00cb3fe0000000000000a161c0920000820181a162910702c0c0"+
		"b4313937302d30312d30315430303a30303a30305ac0c0", fmt.Sprintf("%x", encoded))
}

func TestValueTypesWithoutAnEncoding(t *testing.T) {
	for _, value := range []any{[]any{}, map[float64]int{}, struct{ hidden int }{}, make(chan int), []func(){}} {
		_, _, err := NewValueCodec(reflect.TypeOf(value), nil)
		require.Error(t, err, "%T", value)
	}
}

func TestValueLimits(t *testing.T) {
	type nested []nested
	c, _ := valueCodecOf[nested](t)
	cycle := nested{nil}
	cycle[0] = cycle
	_, err := c.Append(nil, &cycle)
	require.ErrorContains(t, err, "nested deeper")
	_, err = c.Append(nil, new(make(nested, ValueElementsMax+1)))
	require.ErrorContains(t, err, "elements")

	require.ErrorContains(t, c.Decode(bytes.Repeat([]byte{0x91}, 1<<20), new(nested)), "nested deeper")
	many := append([]byte{0xdd, 0, 0x10, 0, 0}, bytes.Repeat([]byte{0xc0}, 1<<20)...)
	require.ErrorContains(t, c.Decode(many, new(nested)), "elements")
	small, _ := valueCodecOf[int8](t)
	require.ErrorContains(t, small.Decode([]byte{0xcc, 200}, new(int8)), "does not fit")
}

// FuzzDecodeValue checks that memory follows the input and not its headers, and that nothing panics.
func FuzzDecodeValue(f *testing.F) {
	c, _ := valueCodecOf[richValue](f)
	valid, _ := c.Append(nil, &richValue{Children: make([]richValue, 2), Wide: []*[64]int64{nil, {}}})
	f.Add(valid)
	for i := range 40 { // each field announces a long slice, map or string
		for _, header := range []string{"\xdc\xff\xff", "\xde\xff\xff", "\xdb\xff\xff\xff\xff", "\xd7\xff\xdf\xff\xff\xff\xff"} {
			f.Add(append(valid[:i:i], header...))
		}
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		var before, after runtime.MemStats
		var value richValue
		runtime.ReadMemStats(&before)
		err := c.Decode(body, &value)
		runtime.ReadMemStats(&after)
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(1<<20+256*len(body)))
		if err == nil {
			_, _ = c.Append(nil, &value)
		}
		if id, args, ok := DecodeCall(body); ok {
			require.LessOrEqual(t, len(id)+len(args), len(body))
		}
	})
}

// Such a struct has the MarshalText of its field, which omits the others.
func TestValueKeepsTheFieldsBesideAnEmbeddedText(t *testing.T) {
	type booking struct {
		time.Time
		Seats int
	}
	c, _ := valueCodecOf[booking](t)
	value, decoded := booking{time.Unix(7, 0).UTC(), 2}, booking{}
	encoded, err := c.Append(nil, &value)
	require.NoError(t, err)
	require.NoError(t, c.Decode(encoded, &decoded))
	require.Equal(t, value.Seats, decoded.Seats)
	require.True(t, value.Equal(decoded.Time))
}
