// Package consul serves the key-value, session and transaction parts of Consul's HTTP API
// (https://developer.hashicorp.com/consul/api-docs) from an epaxos cluster.
//
// A key of Consul is the key of the same name in the cluster, and its ModifyIndex is the version. A session is a lease.
// All state is in the cluster, so a program can continue at any other agent. docs/agent.md lists the differences from
// Consul, and decision "Consul locks" explains how locks are stored.
package consul

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/agent/internal/metrics"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/httpguard"
)

const (
	// bufferCopies is the number of copies of the data in the agent's memory: one as received, and one converted for the
	// other side.
	bufferCopies = 2
	// fieldOverheadBytes is the memory that we count for a header or query parameter, in addition to its length.
	fieldOverheadBytes = 48
	// goroutineBytes is the memory that we count for a goroutine that waits for the cluster.
	goroutineBytes = 8 << 10
)

const supportedAPIText = `This is an epaxos agent. It supports the following parts of Consul's API:
GET, PUT, DELETE /v1/kv/KEY
PUT /v1/txn, with KV operations
PUT /v1/session/create, /v1/session/renew/ID, /v1/session/destroy/ID
GET /v1/session/info/ID, /v1/session/list, /v1/session/node/NODE
GET /v1/agent/self, /v1/status/leader
`

// DefaultDatacenter is the name of the datacenter unless Options has others.
const DefaultDatacenter = "dc1"

// Options configures a handler. All fields are optional.
type Options struct {
	// Datacenters lists the names that stand for the cluster. The handler reports the first, and refuses all others.
	Datacenters []string
	// Node is the name of the agent, by default that of the host. See Handler.ResumeSessions.
	Node string
}

// Handler is an http.Handler for Consul's API. It is safe for concurrent use.
type Handler struct {
	users         *agent.Users
	options       Options
	memoryPool    *memory.Pool
	metrics       *metrics.Protocol
	reads         *readRegistry
	watches       *watchRegistry
	indexes       *indexTable
	snapshotSlots sync.Map // a semaphore for each user, which limits the reads that need more than one page
}

// NewHandler returns a handler for the given users. A token selects a user, see agent.Users.Login. The handler must not
// be wrapped in an http.ServeMux, which redirects keys that contain "//" or "..".
func NewHandler(users *agent.Users) *Handler { return NewHandlerWithOptions(users, Options{}) }

// NewHandlerWithOptions is like NewHandler, but has options.
func NewHandlerWithOptions(users *agent.Users, options Options) *Handler {
	host, _ := os.Hostname()
	if options.Node = cmp.Or(options.Node, host, "epaxos"); len(options.Datacenters) == 0 {
		options.Datacenters = []string{DefaultDatacenter}
	}
	pool := memory.NewPool()
	h := &Handler{
		users: users, options: options, memoryPool: pool, metrics: metrics.NewProtocol("consul", pool),
		watches: newWatchRegistry(pool), indexes: newIndexTable(),
	}
	h.reads = newReadRegistry(pool, h.read)
	return h
}

// Close ends all blocking queries and their watches. Other requests are not affected.
func (h *Handler) Close() { h.watches.close() }

// Collector returns the metrics of the handler, see docs/metrics.md.
func (h *Handler) Collector() prometheus.Collector { return h.metrics }

// request is one HTTP request of a known user.
type request struct {
	*Handler
	ctx   context.Context
	w     http.ResponseWriter
	query url.Values
	body  []byte
	user  *agent.User

	memory *memory.Reservation // the memory that the request holds; nil until the user is known
}

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	h.metrics.Requests.Inc()
	r := &request{Handler: h, ctx: req.Context(), w: w}
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("X-Consul-KnownLeader", "true")
	w.Header().Set("X-Consul-LastContact", "0")
	err := r.authenticate(req)
	if err == nil {
		r.memory = h.memoryPool.Reserve(r.user.Name)
		defer r.memory.Set(0)
		err = cmp.Or(r.readBody(req), r.checkScope(req.Header))
	}
	if err == nil {
		err = r.route(req.Method, req.URL.Path)
	}
	if err != nil {
		e := statusOf(err)
		if r.ctx.Err() == nil { // it is normal that a program abandons a blocking query
			h.metrics.Errors.WithLabelValues(strconv.Itoa(e.code)).Inc()
		}
		r.send(e.code, "text/plain; charset=utf-8", []byte(e.text))
	}
}

// authenticate checks the Host, parses the query, sets r.user from the token, and counts the connection for this user.
// Without a token, the agent's own user applies, if the program needs no secret.
func (r *request) authenticate(req *http.Request) (err error) {
	if !r.users.RequiresSecret() && isDNSRebinding(req) { // a web page does not know the secret
		return errorf(http.StatusForbidden, "Host %q is not allowed on loopback: use localhost or an IP address", req.Host)
	}
	if strings.Count(req.URL.RawQuery, "&") >= queryParamsMax {
		return errorf(http.StatusBadRequest, "Invalid query: more than %d parameters", queryParamsMax)
	}
	if r.query, err = url.ParseQuery(req.URL.RawQuery); err != nil {
		return errorf(http.StatusBadRequest, "Invalid query: %v", err)
	}
	r.user = r.users.Default()
	token := cmp.Or(r.query.Get("token"), req.Header.Get("X-Consul-Token"))
	if scheme, bearer, _ := strings.Cut(req.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		token = cmp.Or(token, bearer)
	}
	if token != "" && r.users.HasSecrets() { // Consul also ignores tokens unless it has ACLs
		var known bool
		if r.user, known = r.users.Login(token); !known {
			return errorf(http.StatusForbidden, "ACL not found")
		}
	} else if err := r.checkAnonymous(); err != nil {
		return errorf(http.StatusForbidden, "Permission denied: %v", err)
	}
	return r.countConnection()
}

// reserveMemory reserves memory until the end of the request. Its error tells the program that nothing was written.
func (r *request) reserveMemory(bytes int) error {
	if !r.memory.Take(bytes) {
		return errOutOfMemory
	}
	return nil
}

var errOutOfMemory = errorf(http.StatusTooManyRequests,
	"This user holds too much of the agent's memory, so nothing was written: try again later")

func (r *request) readBody(req *http.Request) (err error) {
	size := int(min(req.ContentLength, valueBytesMax))
	if size < 0 {
		size = valueBytesMax
	}
	size += len(req.RequestURI) + fieldsSize(req.Header) + fieldsSize(r.query)
	if err := r.reserveMemory(bufferCopies * size); err != nil {
		return err
	}
	r.body, err = io.ReadAll(http.MaxBytesReader(r.w, req.Body, valueBytesMax))
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return errorf(http.StatusRequestEntityTooLarge, "Request body too large, max size: %d bytes", valueBytesMax)
	} else if err != nil {
		return errorf(http.StatusBadRequest, "Failed to read the body: %v", err)
	}
	r.releaseHeaders()
	return nil
}

// fieldsSize returns the memory for headers or query parameters.
func fieldsSize(fields map[string][]string) (size int) {
	for name, values := range fields {
		for _, value := range values {
			size += len(name) + len(value) + fieldOverheadBytes
		}
	}
	return size
}

// isDNSRebinding reports whether a request reached loopback under a foreign name. A web page can do this with DNS
// rebinding.
func isDNSRebinding(req *http.Request) bool {
	local, ok := req.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	return ok && local.IP.IsLoopback() && httpguard.HasForeignHost(req)
}

// routes lists the endpoints. If a path ends with a slash, the rest of the URL's path is passed to serve.
var routes = []struct {
	method, path string
	serve        func(r *request, rest string) error
}{
	{http.MethodGet, "/v1/kv/", (*request).getKV},
	{http.MethodPut, "/v1/kv/", (*request).putKV},
	{http.MethodDelete, "/v1/kv/", (*request).deleteKV},
	{http.MethodPut, "/v1/txn", (*request).serveTxn},
	{http.MethodPut, "/v1/session/create", withPriorityClient((*request).createSession)},
	{http.MethodPut, "/v1/session/renew/", withPriorityClient((*request).renewSession)},
	{http.MethodPut, "/v1/session/destroy/", withPriorityClient((*request).destroySession)},
	{http.MethodGet, "/v1/session/info/", (*request).sessionInfo},
	{http.MethodGet, "/v1/session/list", (*request).listSessions},
	{http.MethodGet, "/v1/session/node/", (*request).listNodeSessions},
	{http.MethodGet, "/v1/agent/self", (*request).agentSelf},
	{http.MethodGet, "/v1/status/leader", (*request).statusLeader},
}

func (r *request) route(method, path string) error {
	var allowed []string
	for _, route := range routes {
		rest, found := strings.CutPrefix(path, route.path)
		if !found || rest != "" && !strings.HasSuffix(route.path, "/") {
			continue
		}
		if route.method == method {
			return route.serve(r, rest)
		}
		allowed = append(allowed, route.method)
	}
	if allowed == nil {
		return errorf(http.StatusNotImplemented, supportedAPIText)
	}
	r.w.Header().Set("Allow", strings.Join(allowed, ","))
	return errorf(http.StatusMethodNotAllowed, "method %s not allowed", method)
}

// agentSelf describes the agent. Clients look at the version to find out which parameters they may use.
func (r *request) agentSelf(string) error {
	type object = map[string]any
	return r.reply(object{
		"Config": object{
			"Datacenter": r.options.Datacenters[0], "NodeName": r.options.Node, "Server": false, "Version": "1.16.0",
		},
		"DebugConfig": object{"SessionTTLMin": sessionTTLMin.String()},
		"Member":      object{"Name": r.options.Node, "Addr": "127.0.0.1", "Status": 1},
		"Meta":        object{"implementation": "epaxos"},
	})
}

// statusLeader returns the address of a replica that can reach a quorum. Programs use this as a health check, and
// expect an empty string if writes are impossible.
func (r *request) statusLeader(string) error {
	ctx, cancel := context.WithTimeout(r.ctx, 3*time.Second)
	defer cancel()
	result, err := r.user.Client.Get(ctx, r.sessionPrefix())
	if denied, ok := errors.AsType[*clients.Error](err); ok && denied.Code == clients.CodeForbidden {
		result.Replica = denied.Replica // a denial also proves that the replica reaches a quorum
	}
	for _, replica := range r.user.Client.Replicas() {
		if replica.Replica == result.Replica {
			return r.reply(cmp.Or(replica.Endpoint, replica.Via))
		}
	}
	return r.reply("")
}

// uintParam returns a query parameter, or 0 if it is missing.
func (r *request) uintParam(name string) (uint64, error) {
	if !r.query.Has(name) {
		return 0, nil
	}
	n, err := strconv.ParseUint(r.query.Get(name), 10, 64)
	if err != nil {
		return 0, errorf(http.StatusBadRequest, "Invalid %s: must be an unsigned 64-bit number", name)
	}
	return n, nil
}

// checkExclusiveParams returns an error if more than one of the query parameters is set.
func (r *request) checkExclusiveParams(names ...string) error {
	var set []string
	for _, name := range names {
		if r.query.Has(name) {
			set = append(set, name)
		}
	}
	if len(set) > 1 {
		return errorf(http.StatusBadRequest, "Conflicting flags: %s", strings.Join(set, ", "))
	}
	return nil
}

func (r *request) reply(value any) error { return r.replyWithStatus(http.StatusOK, value) }

func marshal(value any, pretty bool) ([]byte, error) {
	if pretty {
		return json.MarshalIndent(value, "", "    ")
	}
	return json.Marshal(value)
}

func (r *request) replyWithStatus(code int, value any) error {
	body, err := marshal(value, r.query.Has("pretty"))
	if err == nil {
		r.memory.Set(r.memory.Held()/bufferCopies + len(body)) // JSON may be larger than we have estimated
		r.send(code, "application/json", body)
	}
	return err
}

func (r *request) send(code int, contentType string, body []byte) {
	_ = http.NewResponseController(r.w).SetWriteDeadline(time.Now().Add(transferTimeout)) // best effort
	r.w.Header().Set("Content-Type", contentType)
	r.w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	r.w.WriteHeader(code)
	_, _ = r.w.Write(body) // an error only means that the program has gone away
}

// statusError is an error with an HTTP status. Some clients match Consul's texts, so we keep their spelling.
type statusError struct {
	code int
	text string
}

func (e *statusError) Error() string { return e.text }

func errorf(code int, format string, args ...any) error {
	return &statusError{code, fmt.Sprintf(format, args...)}
}

func statusOf(err error) statusError {
	if e, ok := errors.AsType[*statusError](err); ok {
		return *e
	}
	switch {
	case errors.Is(err, clients.ErrOutcomeUnknown):
		return statusError{http.StatusInternalServerError, "The write may or may not take effect. Read the key, or pass " +
			"the request ID to \"epaxos session settle\": " + err.Error()}
	case errors.Is(err, clients.ErrForbidden):
		return statusError{http.StatusForbidden, "Permission denied: " + err.Error()}
	case errors.Is(err, clients.ErrQuota):
		return statusError{http.StatusInsufficientStorage, err.Error()}
	case errors.Is(err, clients.ErrOverloaded):
		return statusError{http.StatusTooManyRequests, err.Error()}
	case errors.Is(err, clients.ErrInvalid):
		return statusError{http.StatusBadRequest, err.Error()}
	default: // Consul also uses this status when it has no quorum, and clients retry it
		return statusError{http.StatusInternalServerError, err.Error()}
	}
}
