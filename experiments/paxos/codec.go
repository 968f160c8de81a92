package paxos

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/epaxos/epaxos/epaxos"
)

// To run a core in a real node (see Adapter), messages and records are encoded with msgpack. There are no versions,
// because all replicas of an experiment run the same program.

// startNumber counts the starts of a replica. It is saved like a record.
type startNumber uint32

// encodedTypes contains all types that can be encoded. The first byte of an encoding is the index of its type.
var encodedTypes = []reflect.Type{
	reflect.TypeFor[Forward](), reflect.TypeFor[Prepare](), reflect.TypeFor[Promise](), reflect.TypeFor[Accept](),
	reflect.TypeFor[Accepted](), reflect.TypeFor[Decide](), reflect.TypeFor[Refusal](), reflect.TypeFor[Heartbeat](),
	reflect.TypeFor[Fetch](), reflect.TypeFor[Propose](), reflect.TypeFor[Vote](), reflect.TypeFor[Fill](),
	reflect.TypeFor[FetchCommand](), reflect.TypeFor[Record](), reflect.TypeFor[startNumber](),
	reflect.TypeFor[ReadIndex](), reflect.TypeFor[ReadIndexReply](), reflect.TypeFor[Confirm](),
	reflect.TypeFor[Confirmed](),
}

var typeIndexes = func() map[reflect.Type]byte {
	all := map[reflect.Type]byte{}
	for i, t := range encodedTypes {
		all[t] = byte(i)
	}
	return all
}()

// Most requests don't have a session, so it is encoded as nil, as in internal/wire.
func init() {
	msgpack.Register(epaxos.SessionID{},
		func(e *msgpack.Encoder, v reflect.Value) error {
			if v.IsZero() {
				return e.EncodeNil()
			}
			return e.EncodeString(v.Interface().(epaxos.SessionID).Key())
		},
		func(d *msgpack.Decoder, v reflect.Value) error {
			key, err := d.DecodeString()
			if id, ok := epaxos.ParseSessionKey(key); ok {
				v.Set(reflect.ValueOf(id))
			}
			return err
		})
}

// encode returns the index of v's type in encodedTypes, followed by v in msgpack. It panics for other types.
func encode(v any) []byte {
	index, known := typeIndexes[reflect.TypeOf(v)]
	if !known {
		panic(fmt.Sprintf("paxos: %T has no encoding", v))
	}
	out := bytes.NewBuffer([]byte{index})
	e := msgpack.NewEncoder(out)
	e.UseArrayEncodedStructs(true)
	e.UseCompactInts(true)
	if err := e.Encode(v); err != nil {
		panic(fmt.Sprintf("paxos: encode %T: %v", v, err))
	}
	return out.Bytes()
}

// decode returns the value that was passed to encode.
func decode(body []byte) (any, error) {
	if len(body) == 0 || int(body[0]) >= len(encodedTypes) {
		return nil, fmt.Errorf("%d bytes of another protocol", len(body))
	}
	if err := checkStructure(body[1:]); err != nil {
		return nil, fmt.Errorf("decode %v: %w", encodedTypes[body[0]], err)
	}
	value := reflect.New(encodedTypes[body[0]])
	if err := msgpack.Unmarshal(body[1:], value.Interface()); err != nil {
		return nil, fmt.Errorf("decode %v: %w", encodedTypes[body[0]], err)
	}
	return value.Elem().Interface(), nil
}

// checkStructure returns an error if an array lacks elements, or if there is a map, which encode never writes.
// Unmarshal allocates an array before it has seen the elements, and skips the unknown fields of a map recursively.
func checkStructure(body []byte) error {
	d := msgpack.NewDecoder(bytes.NewReader(body))
	for pending := 1; pending > 0; pending-- {
		code, err := d.PeekCode()
		elements := 0
		switch {
		case err != nil:
		case msgpcode.IsFixedMap(code) || code == msgpcode.Map16 || code == msgpcode.Map32:
			err = errors.New("unexpected map")
		case msgpcode.IsFixedArray(code) || code == msgpcode.Array16 || code == msgpcode.Array32:
			elements, err = d.DecodeArrayLen()
		default:
			err = d.Skip()
		}
		if err != nil {
			return err
		}
		pending += elements
	}
	return nil
}

// EncodedSize returns the encoded size of a message or record in bytes.
func EncodedSize(v any) int { return len(encode(v)) }
