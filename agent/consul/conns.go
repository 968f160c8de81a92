package consul

import (
	"cmp"
	"context"
	"log"
	"net"
	"net/http"

	"github.com/epaxos/epaxos/agent/internal/conns"
)

// assignUserKey is the key of a function in the context of a request, which counts its connection for a user.
type assignUserKey struct{}

// LimitConnections limits and counts the open connections of the handler's server. A user may have three quarters of
// what the others have left, and gets status 429 above that. It also limits the headers that they are sending.
// It sets ConnContext and ConnState, and returns the listener that the server must serve. If l is a TLS listener, it
// must not offer HTTP/2.
func (h *Handler) LimitConnections(server *http.Server, l net.Listener, limit int) net.Listener {
	pool := conns.NewPool(limit)
	server.ConnContext = func(ctx context.Context, limited net.Conn) context.Context {
		c := limited.(*headerLimitedConn).Conn
		h.metrics.Connections.Inc()
		if h.users.RequiresSecret() {
			pool.LimitStrangers(c)
		}
		if !pool.Add(c) {
			_ = c.Close() // the server notices this when it reads
		}
		return context.WithValue(ctx, assignUserKey{}, func(user string) bool { return pool.Assign(c, user) })
	}
	server.ConnState = func(c net.Conn, state http.ConnState) {
		limited := c.(*headerLimitedConn)
		if limited.setState(state); state == http.StateClosed || state == http.StateHijacked {
			pool.Remove(limited.Conn)
			h.metrics.Connections.Dec()
		}
	}
	return &headerLimitedListener{l, conns.NewPool(longHeadersMax), cmp.Or(server.ErrorLog, log.Default())}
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
