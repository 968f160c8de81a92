package kvjson

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"unicode/utf8"
)

// Value is a value in JSON. It is a string if it is valid UTF-8. Otherwise, base64 is used in a different field, so
// that no byte is changed.
type Value struct {
	Text  *string `json:"value,omitempty"`
	Bytes []byte  `json:"value_base64,omitempty"`
}

// NewValue returns a value that is set, even if b is empty.
func NewValue(b []byte) Value {
	if utf8.Valid(b) {
		return Value{Text: new(string(b))}
	}
	return Value{Bytes: b}
}

// Data returns the value, which is empty if it is not set.
func (v *Value) Data() []byte {
	if v.Text != nil {
		return []byte(*v.Text)
	}
	return v.Bytes
}

// CountSetFields counts how many of Text and Bytes are set.
func (v *Value) CountSetFields() (count int) {
	if v.Text != nil {
		count++
	}
	if v.Bytes != nil {
		count++
	}
	return count
}

// Key is a key in JSON. It is a string if it is valid UTF-8, and {"base64": "…"} otherwise, so that two keys never
// look the same.
type Key string

// MarshalJSON implements json.Marshaler.
func (k Key) MarshalJSON() ([]byte, error) {
	if utf8.ValidString(string(k)) {
		return json.Marshal(string(k))
	}
	return json.Marshal(map[string][]byte{"base64": []byte(k)})
}

// UnmarshalJSONFrom is the inverse of MarshalJSON.
func (k *Key) UnmarshalJSONFrom(in *jsontext.Decoder) error {
	if in.PeekKind() != '{' {
		return jsonv2.UnmarshalDecode(in, (*string)(k))
	}
	var binary struct {
		Bytes []byte `json:"base64"`
	}
	err := jsonv2.UnmarshalDecode(in, &binary)
	if err == nil && binary.Bytes == nil {
		return errors.New(`must be a string, or {"base64": "..."}`)
	}
	*k = Key(binary.Bytes)
	return err
}
