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
	"github.com/epaxos/epaxos/agent/internal/httpgate"
	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/agent/internal/metrics"
	"github.com/epaxos/epaxos/clients"
)

const (
	// bufferCopies is the number of copies of the data in the agent's memory: one as received, and one converted for the
	// other side.
	bufferCopies = 2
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
	metrics       *metrics.ProtocolCollector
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
	options.Node = cmp.Or(options.Node, host, "epaxos")
	if len(options.Datacenters) == 0 {
		options.Datacenters = []string{DefaultDatacenter}
	}
	pool := memory.NewPool()
	h := &Handler{
		users: users, options: options, memoryPool: pool, metrics: metrics.NewProtocolCollector("consul", pool),
		watches: newWatchRegistry(pool), indexes: newIndexTable(),
	}
	h.reads = newReadRegistry(pool, h.read)
	return h
}

// Close ends all blocking queries and their watches. Other requests are not affected.
func (h *Handler) Close() { h.watches.close() }

// LimitConnections limits and counts the open connections of the handler's server. A user may have three quarters of
// what the others have left, and gets status 429 above that. It also limits the headers that they are sending, and
// the time for a request to arrive. It changes the server, and returns the listener that the server must serve. l must
// not offer HTTP/2.
func (h *Handler) LimitConnections(server *http.Server, l net.Listener, limit int) net.Listener {
	return httpgate.LimitConnections(server, l, limit, h.users, h.metrics.Connections)
}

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
	var err error
	if r.user, r.query, err = httpgate.Admit(h.users, w, req, requestToken); errors.Is(err, httpgate.ErrUnknownSecret) {
		err = errorf(http.StatusForbidden, "ACL not found") // some clients match Consul's texts
	}
	if err == nil {
		r.memory = h.memoryPool.NewReservation(r.user.Name)
		defer r.memory.Set(0)
		r.body, err = httpgate.ReadBody(w, req, r.query, r.memory, valueBytesMax, bufferCopies)
		err = cmp.Or(err, r.checkScope(req.Header))
	}
	hasConflictingTokens := hasDifferentValues(req.Header.Values("X-Consul-Token")) ||
		hasDifferentValues(req.Header.Values("Authorization"))
	if err == nil && hasConflictingTokens {
		err = errorf(http.StatusBadRequest, "Conflicting tokens: send the header only once")
	}
	if err == nil {
		err = r.route(req.Method, req.URL.Path)
	}
	if err != nil {
		e := statusOf(err)
		if r.ctx.Err() == nil { // it is normal that a program abandons a blocking query
			h.metrics.Errors.WithLabelValues(strconv.Itoa(e.Status)).Inc()
		}
		httpgate.Send(w, e.Status, "text/plain; charset=utf-8", []byte(httpgate.ShortenErrorText(e.Text)))
	}
}

// requestToken returns the token of a request. Consul also ignores tokens unless it has ACLs.
func requestToken(req *http.Request, query url.Values) string {
	return cmp.Or(query.Get("token"), req.Header.Get("X-Consul-Token"), httpgate.BearerToken(req, query))
}

// reserveMemory reserves memory until the end of the request. Its error tells the program that nothing was written.
func (r *request) reserveMemory(bytes int) error {
	if !r.memory.TryGrow(bytes) {
		return errOutOfMemory
	}
	return nil
}

var errOutOfMemory = httpgate.ErrOutOfMemory

// routes lists the endpoints. If a path ends with a slash, the rest of the URL's path is passed to serve.
var routes = []struct {
	method, path string
	params       string // the names of its query parameters, besides commonParams
	serve        func(r *request, rest string) error
}{
	{http.MethodGet, "/v1/kv/", kvGetParams, (*request).getKV},
	{http.MethodPut, "/v1/kv/", "cas acquire release flags", (*request).putKV},
	{http.MethodDelete, "/v1/kv/", "cas recurse", (*request).deleteKV},
	{http.MethodPut, "/v1/txn", "", (*request).serveTxn},
	{http.MethodPut, "/v1/session/create", "", withPriorityClient((*request).createSession)},
	{http.MethodPut, "/v1/session/renew/", "", withPriorityClient((*request).renewSession)},
	{http.MethodPut, "/v1/session/destroy/", "", withPriorityClient((*request).destroySession)},
	{http.MethodGet, "/v1/session/info/", "index", (*request).sessionInfo},
	{http.MethodGet, "/v1/session/list", "index", (*request).listSessions},
	{http.MethodGet, "/v1/session/node/", "index", (*request).listNodeSessions},
	{http.MethodGet, "/v1/agent/self", "", (*request).agentSelf},
	{http.MethodGet, "/v1/status/leader", "", (*request).statusLeader},
}

func (r *request) route(method, path string) error {
	var allowed []string
	for _, route := range routes {
		rest, found := strings.CutPrefix(path, route.path)
		if !found || rest != "" && !strings.HasSuffix(route.path, "/") {
			continue
		}
		if route.method != method {
			allowed = append(allowed, route.method)
			continue
		}
		if err := r.checkParams(route.params); err != nil {
			return err
		}
		return route.serve(r, rest)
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
		r.memory.Set(r.memory.Bytes()/bufferCopies + len(body)) // JSON may be larger than we have estimated
		httpgate.Send(r.w, code, "application/json", body)
	}
	return err
}

var errorf = httpgate.Errorf

func statusOf(err error) httpgate.Error {
	if e, ok := errors.AsType[*httpgate.Error](err); ok {
		return *e
	}
	switch {
	case errors.Is(err, clients.ErrOutcomeUnknown):
		return httpgate.Error{Status: http.StatusInternalServerError, Text: "The write may or may not take effect. " +
			"Read the key, or pass the request ID to \"epaxos session settle\": " + err.Error()}
	case errors.Is(err, clients.ErrForbidden):
		return httpgate.Error{Status: http.StatusForbidden, Text: "Permission denied: " + err.Error()}
	case errors.Is(err, clients.ErrQuota):
		return httpgate.Error{Status: http.StatusInsufficientStorage, Text: err.Error()}
	case errors.Is(err, clients.ErrOverloaded):
		return httpgate.Error{Status: http.StatusTooManyRequests, Text: err.Error()}
	case errors.Is(err, clients.ErrInvalid):
		return httpgate.Error{Status: http.StatusBadRequest, Text: err.Error()}
	default: // Consul also uses this status when it has no quorum, and clients retry it
		return httpgate.Error{Status: http.StatusInternalServerError, Text: err.Error()}
	}
}
