package strictjson

import (
	"encoding"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"strconv"
)

// Error says why some JSON is refused. Its text is short, whatever the input is.
type Error struct {
	Offset int64 // the number of bytes before the mistake
	text   string
	cause  error
}

func (e *Error) Error() string { return e.text }
func (e *Error) Unwrap() error { return e.cause }

// ErrTooManyElements is the cause of the error for lists and maps above their limit.
var ErrTooManyElements = errors.New("too many elements")

func newError(offset int64, field jsontext.Pointer, cause error) *Error {
	if field == "" {
		return &Error{offset, fmt.Sprintf("%.200v", cause), cause}
	}
	return &Error{offset, fmt.Sprintf("at %.100q: %.200v", field, cause), cause}
}

// explain converts an error of the decoder.
func explain(err error) *Error {
	if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return newError(e.ByteOffset, e.JSONPointer, e.Err)
	}
	e, ok := errors.AsType[*json.SemanticError](err)
	switch {
	case !ok:
		return newError(0, "", err)
	case errors.Is(e.Err, json.ErrUnknownName):
		return newError(e.ByteOffset, e.JSONPointer, errors.New("unknown field"))
	case errors.Is(e.Err, strconv.ErrRange):
		return newError(e.ByteOffset, e.JSONPointer, errors.New("the number is out of range"))
	case e.Err == nil, errors.Is(e.Err, strconv.ErrSyntax):
		return newError(e.ByteOffset, e.JSONPointer, errors.New("must be "+describe(e.GoType)))
	}
	return newError(e.ByteOffset, e.JSONPointer, e.Err)
}

// describe returns what the values of a type are in JSON.
func describe(t reflect.Type) string {
	switch zero := reflect.Zero(t); {
	case t.Kind() == reflect.String, reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()):
		return "a string"
	case t.Kind() == reflect.Bool:
		return "true or false"
	case zero.CanInt():
		return "a whole number"
	case zero.CanUint():
		return "a whole number that is not negative"
	case zero.CanFloat():
		return "a number"
	case isList(t), t.Kind() == reflect.Array:
		return "a list"
	case t.Kind() == reflect.Slice:
		return "a string in base64"
	}
	return "an object"
}
