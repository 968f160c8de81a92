// Package httpapi serves the operations of package clients over HTTP, with the JSON of the command line. Its OpenAPI
// document is at /epaxos/v1/openapi.json, and docs/http.md is the guide.
//
// It keeps no state, so a program can continue at any other agent, with its watches, leases, locks and sessions.
package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/httpgate"
	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/agent/internal/metrics"
	"github.com/epaxos/epaxos/agent/internal/waiters"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
)

// Prefix begins all paths of the API. No path of Consul's API has it, so both can share an address.
const Prefix = "/epaxos/"

// Options configures a handler. All fields are optional.
type Options struct {
	Commands []commands.Command // the application's commands that programs can call
	// Timeout limits the start of a watch, and a lock that does not wait. Other requests have the timeout of the user's
	// client. The default is 10 s.
	Timeout time.Duration
}

// Handler is an http.Handler for the API. It is safe for concurrent use.
type Handler struct {
	users   *agent.Users
	options Options
	routes  *http.ServeMux
	origins http.CrossOriginProtection
	memory  *memory.Pool
	metrics *metrics.Protocol
	waiters *waiters.Pool

	ctx     context.Context // ends with Close
	stop    context.CancelFunc
	locking sync.RWMutex // each request that waits for a lock holds it for reading
}

// NewHandler returns a handler for the given users. A bearer token selects a user, see agent.Users.Login.
func NewHandler(users *agent.Users, options Options) *Handler {
	options.Timeout = cmp.Or(options.Timeout, 10*time.Second)
	h := &Handler{users: users, options: options, memory: memory.NewPool(), waiters: waiters.NewPool()}
	h.ctx, h.stop = context.WithCancel(context.Background())
	h.metrics, h.routes = metrics.NewProtocol("http", h.memory), h.newRoutes()
	return h
}

// Close ends all watches, and the requests that wait for a lock. Other requests are not affected.
func (h *Handler) Close() {
	h.stop()
	h.locking.Lock() // those that have waited for a lock need their client to leave its queue
	defer h.locking.Unlock()
	h.waiters.Close()
}

// Collector returns the metrics of the handler, see docs/metrics.md.
func (h *Handler) Collector() prometheus.Collector { return h.metrics }

// LimitConnections is like that of consul.Handler. If both handlers share a server, call it for one of them.
func (h *Handler) LimitConnections(server *http.Server, l net.Listener, limit int) net.Listener {
	return httpgate.LimitConnections(server, l, limit, h.users, h.metrics.Connections)
}

// request is one HTTP request of a known user. It collects the response, whose memory is reserved before it is sent.
type request struct {
	*Handler
	user     *agent.User
	reserved *memory.Reservation
	w        http.ResponseWriter

	mayWrite bool // whether it may change the state of the cluster
	streamed bool // whether the response has gone to w already
	status   int
	response bytes.Buffer
}

type requestKey struct{}

func (r *request) Header() http.Header         { return r.w.Header() }
func (r *request) WriteHeader(status int)      { r.status = status }
func (r *request) Write(p []byte) (int, error) { return r.response.Write(p) }

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	h.metrics.Requests.Inc()
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	r := &request{Handler: h, w: w, status: http.StatusOK}
	user, query, err := httpgate.Admit(h.users, w, req, httpgate.Bearer)
	if err == nil && h.origins.Check(req) != nil { // a web page can send a POST to loopback
		err = httpgate.Errorf(http.StatusForbidden, "Permission denied: the request comes from a page of another origin")
	}
	if err == nil {
		r.user, r.reserved = user, h.memory.Reserve(user.Name)
		defer r.reserved.Set(0)
		var body []byte
		if body, err = httpgate.ReadBody(w, req, query, r.reserved, bodyBytesMax, bodyCopies); err == nil {
			err = r.route(req, body)
		}
	}
	if err != nil {
		r.fail(err)
	}
	if r.status >= http.StatusBadRequest && req.Context().Err() == nil {
		h.metrics.Errors.WithLabelValues(strconv.Itoa(r.status)).Inc()
	}
	if !r.streamed {
		httpgate.Send(w, r.status, "application/json", r.response.Bytes())
	}
}

// route passes an admitted request to its operation, and reserves the memory for the response.
func (r *request) route(req *http.Request, body []byte) error {
	req = req.WithContext(context.WithValue(req.Context(), requestKey{}, r))
	// We accept JSON under any content type, such as the default of curl, and after a byte order mark.
	req.Header.Del("Content-Type")
	req.Body = io.NopCloser(bytes.NewReader(bytes.TrimPrefix(body, []byte("\uFEFF"))))
	r.routes.ServeHTTP(r, req)
	switch {
	case r.status != http.StatusOK || r.reserved.Take(responseCopies*r.response.Len()):
		return nil
	case r.mayWrite:
		return errResultDropped
	default:
		return httpgate.ErrOutOfMemory
	}
}

// fail replaces the response with an error.
func (r *request) fail(err error) {
	e := r.newError(err)
	r.status, r.response = e.status, bytes.Buffer{}
	_ = encode(&r.response, e) // it only has strings
}

// wait returns a client for a request that waits, and a context that ends with the handler. The client has seen all
// that the user's main client has. The caller must call release unless there is an error.
func (r *request) wait(ctx context.Context) (_ context.Context, _ *clients.Client, release func(), err error) {
	place, ok := r.waiters.Reserve(r.user)
	if !ok {
		return nil, nil, nil, httpgate.Errorf(http.StatusTooManyRequests,
			"This user has %d watches and waiting locks: watch a common prefix instead", waiters.PerUserMax)
	}
	client, err := place.Client()
	if err != nil {
		place.Release()
		return nil, nil, nil, httpgate.Errorf(http.StatusServiceUnavailable, "%v", err)
	}
	client.AdvanceReadToken(r.user.Client.ReadToken())
	ctx, cancel := context.WithCancelCause(ctx)
	detach := context.AfterFunc(r.ctx, func() { cancel(errClosed) })
	return ctx, client, func() {
		detach()
		cancel(nil)
		place.Release()
	}, nil
}

var errClosed = errors.New("the agent is shutting down")
