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
	"net"
	"net/http"
	"net/url"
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
	// Timeout limits the start of a watch, a lock or campaign that does not wait, and the read of a leader. Other
	// requests have the timeout of the user's client. The default is 10 s.
	Timeout time.Duration
}

// Handler is an http.Handler for the API. It is safe for concurrent use.
type Handler struct {
	users            *agent.Users
	options          Options
	operations       operations
	crossOriginGuard http.CrossOriginProtection
	memory           *memory.Pool
	metrics          *metrics.ProtocolCollector
	waitingClients   *waiters.Pool
	userStates       map[*agent.User]userState

	ctx           context.Context // ends with Close
	stop          context.CancelFunc
	lockWaitersMu sync.RWMutex // each request that waits for a lock holds it for reading
}

// userState is what the requests of one user share.
type userState struct {
	values                *sharedValues
	unreservedResultSlots chan struct{} // a semaphore, see respond
}

// NewHandler returns a handler for the given users. A bearer token selects a user, see agent.Users.Login.
func NewHandler(users *agent.Users, options Options) *Handler {
	options.Timeout = cmp.Or(options.Timeout, 10*time.Second)
	h := &Handler{users: users, options: options, memory: memory.NewPool(), waitingClients: waiters.NewPool()}
	h.ctx, h.stop = context.WithCancel(context.Background())
	h.metrics, h.operations = metrics.NewProtocolCollector("http", h.memory), newOperations(&options)
	h.userStates = map[*agent.User]userState{}
	for _, user := range users.All() {
		h.userStates[user] = userState{
			values:                newSharedValues(h.memory.NewReservation(user.Name)),
			unreservedResultSlots: make(chan struct{}, unreservedResultsMax),
		}
	}
	return h
}

// Close ends all watches, and the requests that wait for a lock. Other requests are not affected.
func (h *Handler) Close() {
	h.stop()
	h.lockWaitersMu.Lock() // those that have waited for a lock need their client to leave its queue
	defer h.lockWaitersMu.Unlock()
	h.waitingClients.Close()
}

// Collector returns the metrics of the handler, see docs/metrics.md.
func (h *Handler) Collector() prometheus.Collector { return h.metrics }

// LimitConnections is like that of consul.Handler. If both handlers share a server, call it for one of them.
func (h *Handler) LimitConnections(server *http.Server, l net.Listener, limit int) net.Listener {
	return httpgate.LimitConnections(server, l, limit, h.users, h.metrics.Connections)
}

// request is one HTTP request.
type request struct {
	*Handler
	w           http.ResponseWriter
	user        *agent.User
	reservation *memory.Reservation
	parameters  url.Values
	body        []byte

	mayWrite    bool // whether it may change the state of the cluster
	hasStreamed bool // whether the response has gone to w already
}

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	h.metrics.Requests.Inc()
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	r := &request{Handler: h, w: w}
	err := r.authenticate(req)
	if err == nil {
		r.reservation = h.memory.NewReservation(r.user.Name)
		defer r.reservation.Set(0)
		err = r.serve(req)
	}
	if err != nil {
		f := r.failureOf(err)
		if req.Context().Err() == nil {
			h.metrics.Errors.WithLabelValues(strconv.Itoa(f.status)).Inc()
		}
		httpgate.Send(w, f.status, "application/json", appendJSON(nil, f))
	}
}

// authenticate finds the user.
func (r *request) authenticate(req *http.Request) (err error) {
	r.user, r.parameters, err = httpgate.Admit(r.users, r.w, req, httpgate.BearerToken)
	secrets := len(req.Header.Values("Authorization")) + len(req.Header.Values("X-Consul-Token"))
	switch {
	case err != nil:
		return err
	case r.crossOriginGuard.Check(req) != nil: // a web page can send a POST to loopback
		return httpgate.Errorf(http.StatusForbidden, "Permission denied: the request comes from a page of another origin")
	case r.users.HasSecrets() && (secrets > 1 || secrets == 1 && httpgate.BearerToken(req, nil) == ""):
		// If we ignored one of its secrets, the request could run as another user than the program has meant.
		return httpgate.Errorf(http.StatusForbidden, `Permission denied: send one secret, as "Authorization: Bearer SECRET"`)
	}
	return nil
}

// serve executes an admitted request, and sends the response unless it returns an error.
func (r *request) serve(req *http.Request) error {
	body, err := httpgate.ReadBody(r.w, req, r.parameters, r.reservation, bodyBytesMax, bodyCopies)
	if err != nil {
		return err
	}
	// We accept JSON under any content type, such as the default of curl, and after a byte order mark.
	r.body = bytes.TrimPrefix(body, []byte("\uFEFF"))
	result, err := r.route(req)
	if err != nil || r.hasStreamed {
		return err
	}
	return r.respond(req.Context(), result)
}

// clientForWaiting returns a client for a request that waits, and a context that ends with the handler. The client has
// seen all that the user's main client has. The caller must call release unless there is an error.
func (r *request) clientForWaiting(
	ctx context.Context,
) (_ context.Context, _ *clients.Client, release func(), err error) {
	place, ok := r.waitingClients.ReserveWatch(r.user)
	if !ok {
		return nil, nil, nil, httpgate.Errorf(http.StatusTooManyRequests,
			"This user has %d watches and waiting requests: watch a common prefix instead", waiters.WatchesPerUserMax)
	}
	client, err := place.Client()
	if err != nil {
		place.ReleaseWatch()
		return nil, nil, nil, httpgate.Errorf(http.StatusServiceUnavailable, "%v", err)
	}
	client.AdvanceReadToken(r.user.Client.ReadToken())
	ctx, cancel := context.WithCancelCause(ctx)
	detach := context.AfterFunc(r.ctx, func() { cancel(errClosed) })
	return ctx, client, func() {
		detach()
		cancel(nil)
		place.ReleaseWatch()
	}, nil
}

var errClosed = errors.New("the agent is shutting down")
