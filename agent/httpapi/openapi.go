package httpapi

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/internal/panics"
)

// openAPIDocument returns the OpenAPI document. huma derives the schemas from our types.
func (all operations) openAPIDocument() *huma.OpenAPI {
	responses := newRegistry()
	document := &huma.OpenAPI{
		OpenAPI: "3.1.0", Info: &huma.Info{Title: "epaxos", Version: "1"},
		Components: &huma.Components{
			Schemas: responses, SecuritySchemes: map[string]*huma.SecurityScheme{"secret": {Type: "http", Scheme: "bearer"}},
		},
		Security: []map[string][]string{{"secret": {}}, {}},
	}
	content := func(mediaType string, t reflect.Type) map[string]*huma.MediaType {
		return map[string]*huma.MediaType{mediaType: {Schema: responses.Schema(t, true, "")}}
	}
	for name, op := range all {
		described := &huma.Operation{
			Method: op.method(), Path: basePath + name, OperationID: strings.ReplaceAll(name, "/", "-"), Summary: op.summary,
			Parameters: op.parameters, Responses: map[string]*huma.Response{
				"200":     {Description: "The result", Content: content("application/json", op.result)},
				"default": {Description: "An error", Content: content("application/json", reflect.TypeFor[failure]())},
			},
		}
		if op.body == nil {
			described.Responses["200"] = &huma.Response{
				Description: "The data of each message is an Event. If the watch fails, the last one is named failure.",
				Content:     content("text/event-stream", op.result),
			}
		} else {
			described.RequestBody = &huma.RequestBody{
				Required: true, Content: map[string]*huma.MediaType{"application/json": {Schema: op.body}},
			}
		}
		if op.command != nil {
			describeCommand(described, op.command, responses)
		}
		document.AddOperation(described)
	}
	for _, schema := range responses.Map() {
		schema.AdditionalProperties = true // a generated client must accept the fields of later versions
	}
	return document
}

// describeCommand adds the types of the arguments and of the result to the operation for a command.
func describeCommand(op *huma.Operation, command commands.Command, shared huma.Registry) {
	args, result := command.Types()
	op.RequestBody.Content["application/json"].Schema = valueSchema(args, false, nil)
	response := huma.SchemaFromType(shared, reflect.TypeFor[kvjson.Call]())
	response.Properties["result"], response.AdditionalProperties = valueSchema(result, true, nil), true
	op.Responses["200"].Content["application/json"].Schema = response
}

// valueSchema describes a type of an application, without references: two commands may have types of the same name.
// Arguments may lack any field, and results may gain some. A type that contains itself is open from there on.
func valueSchema(t reflect.Type, isResult bool, outer []reflect.Type) *huma.Schema {
	if slices.Contains(outer, t) {
		return &huma.Schema{}
	}
	return panics.CallOrFallback(&huma.Schema{}, func() *huma.Schema { // huma refuses some tags
		s := huma.SchemaFromType(inlineRegistry{newRegistry(), isResult, append(slices.Clip(outer), t)}, t)
		if s.Properties != nil {
			s.AdditionalProperties = isResult
		}
		if !isResult {
			s.Required = nil
		}
		return s
	})
}

// inlineRegistry describes the parts of a type with valueSchema.
type inlineRegistry struct {
	huma.Registry
	isResult       bool
	enclosingTypes []reflect.Type
}

func (r inlineRegistry) Schema(t reflect.Type, _ bool, _ string) *huma.Schema {
	return valueSchema(t, r.isResult, r.enclosingTypes)
}

func newRegistry() huma.Registry {
	r := huma.NewMapRegistry("#/components/schemas/", huma.DefaultSchemaNamer)
	r.RegisterTypeAlias(reflect.TypeFor[kvjson.Key](), reflect.TypeFor[keySchema]())
	return r
}

// requestSchema describes a struct that contains no other ones.
func requestSchema[T any]() *huma.Schema {
	return huma.SchemaFromType(newRegistry(), reflect.TypeFor[T]())
}

func fieldsOf(s *huma.Schema) kvjson.Fields {
	isRequired := func(name string) bool { return slices.Contains(s.Required, name) }
	return kvjson.Fields{
		Required: s.Required, Optional: slices.DeleteFunc(slices.Sorted(maps.Keys(s.Properties)), isRequired),
	}
}

// partialSchema describes the given fields of a struct.
func partialSchema[T any](fields kvjson.Fields) *huma.Schema {
	s := requestSchema[T]()
	maps.DeleteFunc(s.Properties, func(name string, _ *huma.Schema) bool { return !fields.Has(name) })
	s.Required = slices.Clone(fields.Required)
	return s
}

// opSchema describes an operation on keys. Outside of a transaction, the path replaces the field op.
func opSchema(name string, inTxn bool) *huma.Schema {
	s := partialSchema[kvjson.Op](kvjson.OpKinds[name].Fields)
	s.Properties["op"].Enum = []any{name}
	if !inTxn {
		s.Required = slices.DeleteFunc(s.Required, func(field string) bool { return field == "op" })
	}
	return s
}

func txnSchema() *huma.Schema {
	var conditions, ops []*huma.Schema
	for _, name := range slices.Sorted(maps.Keys(kvjson.ConditionKinds)) {
		conditions = append(conditions, partialSchema[kvjson.Condition](kvjson.ConditionKinds[name]))
	}
	for _, name := range slices.Sorted(maps.Keys(kvjson.OpKinds)) {
		ops = append(ops, opSchema(name, true))
	}
	s := requestSchema[kvjson.Txn]()
	s.Properties["if"].Items = &huma.Schema{OneOf: conditions}
	s.Properties["then"].Items = &huma.Schema{OneOf: ops}
	s.Properties["else"].Items = &huma.Schema{OneOf: ops}
	return s
}

// keySchema describes kvjson.Key.
type keySchema string

// Schema implements huma.SchemaProvider.
func (keySchema) Schema(huma.Registry) *huma.Schema {
	binary := map[string]*huma.Schema{"base64": {Type: huma.TypeString, ContentEncoding: "base64"}}
	return &huma.Schema{
		Description: "A key: a string, or base64 if it is not UTF-8.",
		OneOf: []*huma.Schema{
			{Type: huma.TypeString}, {Type: huma.TypeObject, Properties: binary, Required: []string{"base64"}},
		},
	}
}
