// Package strictjson decodes the JSON that users send. It refuses what a decoder would otherwise drop or change:
// unknown and repeated fields, text that is not UTF-8, and data after the end. Its errors name the field, and no Go
// type.
package strictjson

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"reflect"

	"github.com/epaxos/epaxos/internal/wire"
)

// Unmarshal decodes data into the value to which target points. Only a list may be null: for a field such as a TTL,
// null is usually the result of a mistake, and would mean that there is none.
//
// It stops as soon as the lists and maps have more than elementsMax elements in all, because three bytes of JSON can
// become hundreds in memory. The error is an *Error.
func Unmarshal(data []byte, target any, elementsMax int) error {
	return unmarshal(data, target, &valueChecker{elementsMax: elementsMax}, json.DefaultOptionsV2())
}

// UnmarshalV1 is like Unmarshal, for formats that follow encoding/json: the case of a name does not matter, and each
// value may be null.
func UnmarshalV1(data []byte, target any, elementsMax int) error {
	return unmarshal(data, target, &valueChecker{elementsMax: elementsMax, allowsNull: true}, optionsV1)
}

var optionsV1 = json.JoinOptions(jsonv1.DefaultOptionsV1(), jsontext.AllowDuplicateNames(false),
	jsontext.AllowInvalidUTF8(false), jsonv1.UnmarshalArrayFromAnyLength(false),
	jsonv1.ReportErrorsWithLegacySemantics(false)) // it would continue after an error

func unmarshal(data []byte, target any, g *valueChecker, options json.Options) error {
	check := json.WithUnmarshalers(json.UnmarshalFromFunc(g.check))
	if err := json.Unmarshal(data, target, options, json.RejectUnknownMembers(true), check); err != nil {
		return explain(err)
	}
	return nil
}

// valueChecker sees each value before it is decoded.
type valueChecker struct {
	elementsMax int
	allowsNull  bool

	elementCount int
	lastOffset   int64 // where the last element begins; a pointer and its target are the same element
}

// check counts the next value, and refuses it if it exceeds a limit or is a forbidden null. Otherwise, it returns
// errors.ErrUnsupported, which makes package json decode the value as usual.
func (g *valueChecker) check(in *jsontext.Decoder, target any) error {
	container, position := in.StackIndex(in.StackDepth())
	isMapKey := container == '{' && position%2 == 0 // the names of a struct's fields do not come here
	if (container == '[' || isMapKey) && in.InputOffset() != g.lastOffset {
		g.elementCount, g.lastOffset = g.elementCount+1, in.InputOffset()
	}
	switch {
	case g.elementCount > g.elementsMax:
		return fmt.Errorf("%w: the lists and maps can have %d in all", ErrTooManyElements, g.elementsMax)
	case in.StackDepth() > wire.ValueDepthMax:
		return fmt.Errorf("values can be nested in %d levels", wire.ValueDepthMax)
	case !g.allowsNull && in.PeekKind() == 'n' && !isList(reflect.TypeOf(target).Elem()):
		return errors.New("must not be null: give it a value, or omit it")
	}
	return errors.ErrUnsupported
}

func isList(t reflect.Type) bool {
	return (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) && t.Elem().Kind() != reflect.Uint8
}
