package strictjson

import (
	"iter"
	"reflect"
	"strings"
)

// Fields finds out which fields of a struct are set. A field whose zero value means something must be a pointer.
type Fields[T any] struct{ all []reflect.StructField } // each with its name in JSON

// FieldsOf returns the fields of T that have a name in JSON, also those of embedded structs.
func FieldsOf[T any]() (f Fields[T]) {
	for _, field := range reflect.VisibleFields(reflect.TypeFor[T]()) {
		field.Name, _, _ = strings.Cut(field.Tag.Get("json"), ",")
		if field.Name != "" {
			f.all = append(f.all, field)
		}
	}
	return f
}

// NonZero iterates over the fields that are not zero, with their names in JSON.
func (f Fields[T]) NonZero(v *T) iter.Seq2[string, reflect.Value] {
	return func(yield func(string, reflect.Value) bool) {
		for i := range f.all {
			value := reflect.ValueOf(v).Elem().FieldByIndex(f.all[i].Index)
			if !value.IsZero() && !yield(f.all[i].Name, value) {
				return
			}
		}
	}
}
