package httpapi

import (
	"context"
	"net/http"
	"reflect"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"github.com/epaxos/epaxos/agent/internal/httpgate"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/internal/strictjson"
	"github.com/epaxos/epaxos/internal/wire"
)

const (
	basePath    = Prefix + "v1/"
	openAPIName = "openapi.json"
)

// operation is what the API does for one path. The checks of a request and the OpenAPI document both come from it.
type operation struct {
	summary    string
	parameters []*huma.Param
	body       *huma.Schema // nil if the method is GET
	result     reflect.Type
	command    commands.Command // the one that it calls, if any
	// serve returns the result, unless it has streamed it. The request counts as a write unless it clears mayWrite.
	serve func(ctx context.Context, r *request) (any, error)
}

func (op *operation) method() string {
	if op.body == nil {
		return http.MethodGet
	}
	return http.MethodPost
}

// operations contains the operations by their paths after basePath.
type operations map[string]*operation

func newOperations(options *Options) operations {
	all := operations{}
	all.addKeys()
	all.addWatch()
	all.addHistory()
	all.addLeases()
	all.addJobs()
	all.addLocks()
	all.addSessions()
	all.addSnapshots()
	for _, command := range options.Commands {
		all.addCommand(command)
	}
	document := all.openAPIDocument()
	all[openAPIName] = &operation{serve: func(_ context.Context, r *request) (any, error) {
		r.mayWrite = false
		return document, nil
	}}
	return all
}

// add adds an operation without parameters, whose body is a struct. Fields without omitempty are required, and those
// of the type string are names or IDs.
func (all operations) add[In, Out any](name, summary string, serve func(context.Context, *request, In) (Out, error)) {
	body, fieldsOfIn := requestSchema[In](), strictjson.FieldsOf[In]()
	fields := fieldsOf(body)
	all[name] = &operation{
		summary: summary, body: body, result: reflect.TypeFor[Out](),
		serve: func(ctx context.Context, r *request) (any, error) {
			var in In
			if err := r.decode(&in); err != nil {
				return nil, err
			}
			if err := fields.Check(name, fieldsOfIn.NonZero(&in)); err != nil {
				return nil, invalidRequest(err)
			}
			for field, value := range fieldsOfIn.NonZero(&in) { // refuse a long name, which each error would copy
				if value.Kind() == reflect.String && value.Len() > wire.KeyBytesMax {
					return nil, invalidf("%s is too long: it has %d bytes", field, value.Len())
				}
			}
			return serve(ctx, r, in)
		},
	}
}

// decode decodes the body.
func (r *request) decode(body any) error {
	if len(r.body) == 0 {
		return invalidf("the body is required: send a JSON object")
	}
	if err := kvjson.Decode(r.body, body); err != nil {
		return invalidf("invalid JSON: %v", err)
	}
	return nil
}

// route passes an admitted request to its operation.
func (r *request) route(req *http.Request) (any, error) {
	name := strings.TrimPrefix(req.URL.Path, basePath)
	op := r.operations[name]
	command, isCall := strings.CutPrefix(name, "call/")
	switch {
	case op == nil && isCall && req.Method == http.MethodPost:
		return nil, httpgate.Errorf(http.StatusNotFound, "The program of this agent has no command %.200q: "+
			"run the agent with a program that has it; %s lists its commands", command, basePath+openAPIName)
	case op == nil || op.method() != req.Method:
		return nil, httpgate.Errorf(http.StatusNotFound, "There is no %.10s %.200q: a watch uses GET, and all other "+
			"operations use POST; see %s", req.Method, req.URL.Path, basePath+openAPIName)
	case op.body == nil && len(r.body) > 0:
		return nil, invalidf("%s has no body: put its parameters into the query", name)
	}
	if err := r.collectParameters(name, op.parameters, req.Header); err != nil {
		return nil, err
	}
	r.mayWrite = true
	return op.serve(req.Context(), r)
}
