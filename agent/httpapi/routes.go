package httpapi

import (
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"strings"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/epaxos/epaxos/agent/internal/httpgate"
	"github.com/epaxos/epaxos/internal/kvjson"
)

const base = Prefix + "v1/"

// newRoutes registers all operations. huma parses their inputs, and derives the OpenAPI document from their types.
func (h *Handler) newRoutes() *http.ServeMux {
	schemas := huma.NewMapRegistry("#/components/schemas/", huma.DefaultSchemaNamer)
	schemas.RegisterTypeAlias(reflect.TypeFor[kvjson.Key](), reflect.TypeFor[keySchema]())
	routes, format := http.NewServeMux(), huma.Format{Marshal: encode, Unmarshal: decode}
	api := humago.New(routes, huma.Config{
		OpenAPI: &huma.OpenAPI{
			OpenAPI: "3.1.0", Info: &huma.Info{Title: "epaxos", Version: "1"},
			Components: &huma.Components{
				Schemas: schemas, SecuritySchemes: map[string]*huma.SecurityScheme{"secret": {Type: "http", Scheme: "bearer"}},
			},
			Security: []map[string][]string{{"secret": {}}, {}},
		},
		OpenAPIPath: base + "openapi", DefaultFormat: "application/json", RejectUnknownQueryParameters: true,
		Formats:      map[string]huma.Format{"application/json": format, "json": format}, // huma's errors are "+json"
		Transformers: []huma.Transformer{convertHumaError},
	})
	addKeyRoutes(api)
	addWatchRoute(api)
	addCoordinationRoutes(api)
	for _, command := range h.options.Commands {
		addCommandRoute(api, command)
	}
	routes.HandleFunc("/", func(w http.ResponseWriter, req *http.Request) {
		if name, isCall := strings.CutPrefix(req.URL.Path, base+"call/"); isCall && req.Method == http.MethodPost {
			w.(*request).fail(httpgate.Errorf(http.StatusNotFound, "The program of this agent has no command %.200q: "+
				"run the agent with a program that has it; %sopenapi.json lists its commands", name, base))
			return
		}
		w.(*request).fail(httpgate.Errorf(http.StatusNotFound, "There is no %.10s %.200q: a watch uses GET, and all other "+
			"operations use POST; see %sopenapi.json", req.Method, req.URL.Path, base))
	})
	return routes
}

// newOperation describes an operation, whose name is also its path.
func newOperation(api huma.API, method, name, summary string) huma.Operation {
	schema := api.OpenAPI().Components.Schemas.Schema(reflect.TypeFor[failure](), true, "")
	return huma.Operation{
		Method: method, Path: base + name, OperationID: strings.ReplaceAll(name, "/", "-"), Summary: summary,
		Responses: map[string]*huma.Response{
			"default": {Description: "An error", Content: map[string]*huma.MediaType{"application/json": {Schema: schema}}},
		},
		// ServeHTTP has read the body. To validate it, huma would parse it twice, and without a limit for its lists.
		MaxBodyBytes: -1, BodyReadTimeout: -1, SkipValidateBody: true,
	}
}

// post adds an operation that responds with JSON. Unless serve clears request.mayWrite, it counts as a write.
func post[In, Out any](api huma.API, name, summary string, serve func(context.Context, *request, *In) (Out, error)) {
	type response struct{ Body Out }
	huma.Register(api, newOperation(api, http.MethodPost, name, summary),
		func(ctx context.Context, in *In) (*response, error) {
			r := ctx.Value(requestKey{}).(*request)
			r.mayWrite = true
			out, err := serve(ctx, r, in)
			if err != nil {
				return nil, r.newError(err)
			}
			return &response{out}, nil
		})
}

// encode writes one line of JSON, with the encoder of the command line.
var encode = huma.DefaultJSONFormat.Marshal

func decode(body []byte, value any) error { return json.Unmarshal(body, value, decodeOptions) }

var decodeOptions = json.JoinOptions(json.RejectUnknownMembers(true), json.WithUnmarshalers(json.JoinUnmarshalers(
	json.UnmarshalFromFunc(limitList[*kvjson.Step]), json.UnmarshalFromFunc(limitList[*kvjson.Condition]))))

// limitList refuses an element of a list that is too long, and leaves all others to the decoder.
func limitList[T any](in *jsontext.Decoder, _ T) error {
	if _, length := in.StackIndex(in.StackDepth()); length >= listLengthMax {
		return fmt.Errorf("a list can have %d elements", listLengthMax)
	}
	return errors.ErrUnsupported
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
