package wire

import (
	"bytes"
	"encoding"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
)

// The arguments and results of an application's commands. The reflection of the msgpack library cannot encode them: it
// writes most maps in a random order, and allocates what a header says.

// The limits of a value. They keep the memory and the stack of a decoder small.
const (
	ValueElementsMax = 64 << 10 // elements of all its slices, arrays and maps
	ValueDepthMax    = 32       // levels of nesting
)

// ValueCodec encodes the values of one Go type. Equal values have equal encodings. A struct is an array of its fields,
// a map is sorted by its encoded keys, and a type with MarshalText and UnmarshalText is a string, unless it embeds
// such a type.
type ValueCodec struct {
	typ    reflect.Type
	isText bool
	parse  TextParser
	parts  []*ValueCodec // the fields of a struct, the key and the element of a map, or the element of another type
}

// TextParser calls v.UnmarshalText. It can correct results that depend on the machine.
type TextParser func(v encoding.TextUnmarshaler, text []byte) error

// NewValueCodec returns the codec for a type, and a description of the type that changes if its encoding does.
func NewValueCodec(t reflect.Type, parse TextParser) (c *ValueCodec, shape string, err error) {
	b := codecBuilder{parse: parse}
	c, err = b.build(t)
	return c, b.shape.String(), err
}

type codecBuilder struct {
	parse TextParser
	shape strings.Builder
	path  []*ValueCodec // the types that contain the current one
}

type textValue interface {
	encoding.TextMarshaler
	encoding.TextUnmarshaler
}

func marshalsAsText(t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[textValue]())
}

// embedsTextMarshaler reports whether a struct may have its MarshalText from an embedded field. That would omit the
// others.
func embedsTextMarshaler(t reflect.Type) bool {
	embeds := func(f reflect.StructField) bool {
		return f.Anonymous && (marshalsAsText(f.Type) || f.Type.Implements(reflect.TypeFor[textValue]()))
	}
	return t.Kind() == reflect.Struct && slices.ContainsFunc(slices.Collect(t.Fields()), embeds)
}

func (b *codecBuilder) build(t reflect.Type) (*ValueCodec, error) {
	if i := slices.IndexFunc(b.path, func(c *ValueCodec) bool { return c.typ == t }); i >= 0 {
		fmt.Fprintf(&b.shape, "^%d", i)
		return b.path[i], nil
	}
	c := &ValueCodec{typ: t, parse: b.parse, isText: marshalsAsText(t) && !embedsTextMarshaler(t)}
	if c.isText {
		b.shape.WriteString("text")
		return c, nil
	}
	parts, err := partsOf(t)
	if err != nil {
		return nil, err
	}
	b.path = append(b.path, c)
	fmt.Fprintf(&b.shape, "%v(", t.Kind())
	if t.Kind() == reflect.Array {
		fmt.Fprint(&b.shape, t.Len())
	}
	for _, p := range parts {
		fmt.Fprintf(&b.shape, "%s:", p.Name)
		part, err := b.build(p.Type)
		if err != nil {
			return nil, err
		}
		c.parts = append(c.parts, part)
	}
	b.shape.WriteString(")")
	b.path = b.path[:len(b.path)-1]
	return c, nil
}

// partsOf returns the types that a type consists of, or an error if it has no encoding.
func partsOf(t reflect.Type) (parts []reflect.StructField, err error) {
	switch zero := reflect.Zero(t); t.Kind() {
	case reflect.Struct:
		for f := range t.Fields() {
			if !f.IsExported() {
				return nil, fmt.Errorf("the field %s of %v is not exported", f.Name, t)
			}
			parts = append(parts, f)
		}
		return parts, nil
	case reflect.Map:
		if key := reflect.Zero(t.Key()); key.Kind() != reflect.String && !key.CanInt() && !key.CanUint() {
			return nil, fmt.Errorf("the keys of %v are neither strings nor integers", t)
		}
		return []reflect.StructField{{Type: t.Key()}, {Type: t.Elem()}}, nil
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return []reflect.StructField{{Type: t.Elem()}}, nil
	case reflect.Bool, reflect.String:
		return nil, nil
	default:
		if zero.CanInt() || zero.CanUint() || zero.CanFloat() {
			return nil, nil
		}
		return nil, fmt.Errorf("%v has no encoding: use a concrete type of numbers, strings, slices, maps and structs", t)
	}
}

func (c *ValueCodec) isBytes() bool {
	return c.typ.Kind() == reflect.Slice && c.typ.Elem().Kind() == reflect.Uint8
}

// valueWalk is the state of encoding or decoding one value.
type valueWalk struct{ elements int }

// enter counts the elements of a part, and returns an error if the value is beyond a limit.
func (w *valueWalk) enter(elements, depth int) error {
	w.elements += elements
	if w.elements > ValueElementsMax {
		return fmt.Errorf("its slices and maps have more than %d elements", ValueElementsMax)
	}
	if depth > ValueDepthMax {
		return fmt.Errorf("it is nested deeper than %d levels", ValueDepthMax)
	}
	return nil
}

// Append appends the value to which pointer points.
func (c *ValueCodec) Append(dst []byte, pointer any) ([]byte, error) {
	writer := newWriter(dst)
	e := &writer.w
	err := c.encode(e, reflect.ValueOf(pointer).Elem(), &valueWalk{}, 0)
	return writer.finishWriting(), err
}

// encode encodes v, which must be addressable.
func (c *ValueCodec) encode(e *encoder, v reflect.Value, w *valueWalk, depth int) error {
	switch kind := v.Kind(); {
	case c.isText:
		text, err := v.Addr().Interface().(textValue).MarshalText()
		e.text(string(text))
		return err
	case kind == reflect.Bool:
		e.bool(v.Bool())
	case kind == reflect.String:
		e.text(v.String())
	case v.CanInt():
		e.int(v.Int())
	case v.CanUint():
		e.uint(v.Uint())
	case v.CanFloat() && math.IsNaN(v.Float()): // processors produce different ones
		_ = e.msgpack.EncodeFloat64(math.NaN())
	case v.CanFloat():
		_ = e.msgpack.EncodeFloat64(v.Float())
	case c.isBytes():
		e.bytes(v.Bytes())
	case kind != reflect.Struct && kind != reflect.Array && v.IsNil():
		e.nil()
	default:
		return c.encodeParts(e, v, w, depth+1)
	}
	return nil
}

func (c *ValueCodec) encodeParts(e *encoder, v reflect.Value, w *valueWalk, depth int) error {
	err := w.enter(0, depth)
	switch kind := v.Kind(); {
	case err != nil:
	case kind == reflect.Pointer:
		err = c.parts[0].encode(e, v.Elem(), w, depth)
	case kind == reflect.Map:
		err = c.encodeMap(e, v, w, depth)
	case kind == reflect.Struct:
		e.array(len(c.parts))
		for i := 0; i < len(c.parts) && err == nil; i++ {
			err = c.parts[i].encode(e, v.Field(i), w, depth)
		}
	default:
		e.array(v.Len())
		err = w.enter(v.Len(), depth)
		for i := 0; i < v.Len() && err == nil; i++ {
			err = c.parts[0].encode(e, v.Index(i), w, depth)
		}
	}
	return err
}

// encodeMap encodes the entries in any order, and then sorts their bytes.
func (c *ValueCodec) encodeMap(e *encoder, v reflect.Value, w *valueWalk, depth int) error {
	if err := w.enter(v.Len(), depth); err != nil {
		return err
	}
	_ = e.msgpack.EncodeMapLen(v.Len())
	start, entries := len(e.out.buf), make([][]byte, 0, v.Len())
	key, element := reflect.New(c.typ.Key()).Elem(), reflect.New(c.typ.Elem()).Elem()
	for entry := v.MapRange(); entry.Next(); {
		key.SetIterKey(entry)
		element.SetIterValue(entry)
		for i, part := range [...]reflect.Value{key, element} {
			if err := c.parts[i].encode(e, part, w, depth); err != nil {
				return err
			}
		}
		entries, e.out.buf = append(entries, bytes.Clone(e.out.buf[start:])), e.out.buf[:start]
	}
	slices.SortFunc(entries, bytes.Compare)
	e.out.buf = append(e.out.buf, bytes.Join(entries, nil)...)
	return nil
}

// Decode decodes the output of Append into the zero value to which pointer points. The value shares no memory with
// body.
func (c *ValueCodec) Decode(body []byte, pointer any) error {
	_, err := decode("value", body, func(d *decoder) struct{} {
		c.decode(d, reflect.ValueOf(pointer).Elem(), &valueWalk{}, 0)
		return struct{}{}
	})
	return err
}

func (c *ValueCodec) decode(d *decoder, v reflect.Value, w *valueWalk, depth int) {
	switch kind := v.Kind(); {
	case c.isText:
		if err := c.parse(v.Addr().Interface().(textValue), d.bytes("text", math.MaxInt)); err != nil {
			d.fail("text", "%v", err)
		}
	case kind == reflect.Bool:
		v.SetBool(d.bool("boolean"))
	case kind == reflect.String:
		v.SetString(d.text("string", math.MaxInt))
	case v.CanInt():
		n := d.int64("integer")
		v.SetInt(n)
		if v.Int() != n {
			d.fail("integer", "%d does not fit into %v", n, c.typ)
		}
	case v.CanUint():
		v.SetUint(d.uint("integer", 0, math.MaxUint64>>(64-c.typ.Bits())))
	case v.CanFloat():
		number, err := d.msgpack.DecodeFloat64()
		v.SetFloat(number)
		if err != nil {
			d.fail("number", "%v", err)
		}
	case c.isBytes():
		v.SetBytes(d.bytes("bytes", math.MaxInt))
	case kind == reflect.Struct || kind == reflect.Array || !d.skipNil("value"):
		c.decodeParts(d, v, w, depth+1)
	}
}

// decodeParts only allocates memory for the next part, whatever a header says.
func (c *ValueCodec) decodeParts(d *decoder, v reflect.Value, w *valueWalk, depth int) {
	n := c.decodeLength(d)
	if err := w.enter(n, depth); err != nil {
		d.fail("value", "%v", err)
	}
	switch kind := v.Kind(); {
	case !d.ok():
	case kind == reflect.Pointer:
		v.Set(reflect.New(c.typ.Elem()))
		c.parts[0].decode(d, v.Elem(), w, depth)
	case kind == reflect.Struct:
		for i := 0; i < len(c.parts) && d.ok(); i++ {
			c.parts[i].decode(d, v.Field(i), w, depth)
		}
	case kind == reflect.Map:
		v.Set(reflect.MakeMap(c.typ))
		for i := 0; i < n && d.ok(); i++ {
			key, element := reflect.New(c.typ.Key()).Elem(), reflect.New(c.typ.Elem()).Elem()
			c.parts[0].decode(d, key, w, depth)
			c.parts[1].decode(d, element, w, depth)
			v.SetMapIndex(key, element)
		}
	default:
		if kind == reflect.Slice {
			v.Set(reflect.MakeSlice(c.typ, 0, 0))
		}
		for i := 0; i < n && d.ok(); i++ {
			if kind == reflect.Slice {
				v.Grow(1)
				v.SetLen(i + 1)
			}
			c.parts[0].decode(d, v.Index(i), w, depth)
		}
	}
}

// decodeLength reads the header of a value with parts, and returns the number of its elements.
func (c *ValueCodec) decodeLength(d *decoder) int {
	switch c.typ.Kind() {
	case reflect.Struct:
		d.expectExactFields("struct", len(c.parts))
	case reflect.Array:
		d.expectExactFields("array", c.typ.Len())
		return c.typ.Len()
	case reflect.Slice:
		return d.array("slice", 1, math.MaxInt)
	case reflect.Map:
		n, err := d.msgpack.DecodeMapLen()
		if err != nil || n < 0 {
			d.fail("map", "it has no valid header")
		}
		return n
	default:
	}
	return 0
}
