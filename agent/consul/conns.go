package consul

import (
	"context"
	"net"
	"net/http"

	"github.com/epaxos/epaxos/agent/internal/conns"
)

// assignUserKey is the key of a function in the context of a request, which counts its connection for a user.
type assignUserKey struct{}

// LimitConnections limits and counts the open connections of the handler's server. A user may have three quarters of
// what the others have left, and gets status 429 above that. It sets ConnContext and ConnState, and must be called
// before the server starts.
func (h *Handler) LimitConnections(server *http.Server, limit int) {
	pool := conns.NewPool(limit)
	server.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		h.metrics.Connections.Inc()
		if h.users.RequiresSecret() {
			pool.LimitStrangers()
		}
		if !pool.Add(c) {
			_ = c.Close() // the server notices this when it reads
		}
		return context.WithValue(ctx, assignUserKey{}, func(user string) bool { return pool.Assign(c, user) })
	}
	server.ConnState = func(c net.Conn, state http.ConnState) {
		if state == http.StateClosed || state == http.StateHijacked {
			pool.Remove(c)
			h.metrics.Connections.Dec()
		}
	}
}

// countConnection assigns the connection to the share of the request's user, see LimitConnections. It returns status
// 429 if the user has too many connections.
func (r *request) countConnection() error {
	if assign, limited := r.ctx.Value(assignUserKey{}).(func(string) bool); !limited || assign(r.user.Name) {
		return nil
	}
	r.w.Header().Set("Connection", "close")
	return errorf(http.StatusTooManyRequests, "This user has too many connections, so nothing was written: close some")
}
