package httpapi

import (
	"context"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"github.com/epaxos/epaxos/clients"
)

// Parameters are those in the query, and the two headers that we define.
var (
	idempotencyKey = headerParam("Idempotency-Key",
		"Any string, with or without double quotes: a write that is repeated with it takes effect once.")
	lastEventID = headerParam("Last-Event-ID", "Like token, which it replaces.")

	writeParameters = []*huma.Param{idempotencyKey}
	// readParameters are for operations that may only read. They accept an idempotency key, because a read is safe to
	// repeat anyway.
	readParameters = []*huma.Param{
		queryParam("consistency", "The default is linearizable.", "linearizable", "session", "stale"),
		queryParam("token", "The token of an earlier result, which a session read must include."),
		queryParam("snapshot", "The ID of a snapshot to read from."),
		idempotencyKey,
	}
)

// queryParam describes a string in the query. If there are choices, it must be one of them.
func queryParam(name, doc string, choices ...any) *huma.Param {
	return &huma.Param{Name: name, In: "query", Description: doc, Schema: &huma.Schema{Type: "string", Enum: choices}}
}

func queryFlag(name, doc string) *huma.Param {
	return &huma.Param{Name: name, In: "query", Description: doc, Schema: &huma.Schema{Type: "boolean"}}
}

func headerParam(name, doc string) *huma.Param {
	return &huma.Param{Name: name, In: "header", Description: doc, Schema: &huma.Schema{Type: "string"}}
}

func allowEmptyValue(p *huma.Param) *huma.Param {
	p.AllowEmptyValue = true
	return p
}

// collectParameters refuses all parameters that an operation would not obey, and adds the headers to r.parameters.
func (r *request) collectParameters(operation string, allowed []*huma.Param, headers http.Header) error {
	check := func(in, name string, values []string) error {
		at := slices.IndexFunc(allowed, func(p *huma.Param) bool { return p.In == in && p.Name == name })
		if at < 0 {
			return invalidf("%s does not support the %s parameter %.40q", operation, in, name)
		}
		return checkParameter(allowed[at], values)
	}
	for name, values := range r.parameters {
		if err := check("query", name, values); err != nil {
			return err
		}
	}
	for _, p := range []*huma.Param{idempotencyKey, lastEventID} {
		if values := headers.Values(p.Name); len(values) > 0 {
			if err := check("header", p.Name, values); err != nil {
				return err
			}
			r.parameters[p.Name] = values
		}
	}
	return nil
}

func checkParameter(p *huma.Param, values []string) error {
	_, notBoolean := strconv.ParseBool(values[0])
	switch {
	case len(values) > 1:
		return invalidf("%s is repeated: a request can only have one", p.Name)
	case p.Schema.Type == "boolean" && notBoolean != nil:
		return invalidf("%s is %.40q, but must be true or false", p.Name, values[0])
	case values[0] == "" && !p.AllowEmptyValue:
		return invalidf("%s is empty: give it a value, or omit it", p.Name)
	case p.Schema.Enum != nil && !slices.Contains(p.Schema.Enum, any(values[0])):
		return invalidf("%s is %.40q, but must be one of %v", p.Name, values[0], p.Schema.Enum)
	}
	return nil
}

// flag returns a parameter of queryFlag.
func (r *request) flag(name string) bool {
	value, _ := strconv.ParseBool(r.parameters.Get(name))
	return value
}

// clientOptions converts readParameters to the context and the option for the request to the cluster.
func (r *request) clientOptions(ctx context.Context) (context.Context, clients.ReadOption, error) {
	if text := r.parameters.Get(idempotencyKey.Name); text != "" {
		key, err := parseIdempotencyKey(text)
		if err != nil {
			return ctx, nil, err
		}
		ctx = clients.WithIdempotencyKey(ctx, key)
	}
	option, err := r.readOption()
	return ctx, option, err
}

// quotedString matches a string in quotes as defined by RFC 9651. The IETF's draft for the header Idempotency-Key sends
// the key in this form.
var (
	quotedString = regexp.MustCompile(`^"((?:[^"\\]|\\["\\])*)"$`)
	unescaper    = strings.NewReplacer(`\"`, `"`, `\\`, `\`)
)

// parseIdempotencyKey returns the key in the value of its header. Quotes around it are no part of it.
func parseIdempotencyKey(text string) (string, error) {
	if !strings.HasPrefix(text, `"`) {
		return text, nil
	}
	match := quotedString.FindStringSubmatch(text)
	if match == nil {
		return "", invalidf(`%s begins with a quote, so it must end with one, and have a backslash before each " and \ `+
			"in between", idempotencyKey.Name)
	}
	return unescaper.Replace(match[1]), nil
}

func (r *request) readOption() (clients.ReadOption, error) {
	consistency, token := r.parameters.Get("consistency"), r.parameters.Get("token")
	switch snapshot := r.parameters.Get("snapshot"); {
	case snapshot != "" && consistency+token != "":
		return nil, invalidf("snapshot cannot be combined with consistency or token")
	case snapshot != "":
		id, err := parseSnapshotID(snapshot)
		return clients.AtSnapshot(id), err
	case token != "" && consistency != "session":
		return nil, invalidf("token needs consistency=session")
	case token != "":
		parsed, err := clients.ParseReadToken(token)
		if err != nil {
			return nil, invalidf("token is %.40q, but must be the token of an earlier result", token)
		}
		return parsed, nil
	case consistency == "session":
		return clients.SessionConsistent, nil
	case consistency == "stale":
		return clients.Stale, nil
	}
	return clients.Linearizable, nil
}
