package consul

import (
	"cmp"
	"context"
	"log"
	"net"
	"net/http"

	"github.com/epaxos/epaxos/agent/internal/conns"
)

// connKey is the key of the *headerLimitedConn in the context of a request.
type connKey struct{}

// LimitConnections limits and counts the open connections of the handler's server. A user may have three quarters of
// what the others have left, and gets status 429 above that. It also limits the headers that they are sending, and
// the time for a request to arrive. It changes the server, and returns the listener that the server must serve. l must
// not offer HTTP/2.
func (h *Handler) LimitConnections(server *http.Server, l net.Listener, limit int) net.Listener {
	pool := conns.NewPool(limit)
	// net/http clears the deadline at the end of a request's body, so it does not end a blocking query.
	server.ReadTimeout = transferTimeout
	server.DisableGeneralOptionsHandler = true // its requests would count for no user
	server.ConnContext = func(ctx context.Context, accepted net.Conn) context.Context {
		limited := accepted.(*headerLimitedConn)
		c := limited.Conn
		h.metrics.Connections.Inc()
		limited.anonymousErr = h.users.CheckAnonymous(c)
		if h.users.RequiresSecret() {
			pool.LimitStrangers(c)
		}
		if !pool.Add(c) {
			_ = c.Close() // the server notices this when it reads
		}
		return context.WithValue(ctx, connKey{}, limited)
	}
	server.ConnState = func(c net.Conn, state http.ConnState) {
		limited := c.(*headerLimitedConn)
		if limited.setState(state); state == http.StateClosed || state == http.StateHijacked {
			pool.Remove(limited.Conn)
			h.metrics.Connections.Dec()
		}
	}
	return &headerLimitedListener{
		Listener: l, openConns: pool, longHeaders: conns.NewPool(longHeadersMax),
		errorLog: cmp.Or(server.ErrorLog, log.Default()),
	}
}

// checkAnonymous returns an error if the request needs a token.
func (r *request) checkAnonymous() error {
	if c, limited := r.ctx.Value(connKey{}).(*headerLimitedConn); limited {
		return c.anonymousErr
	}
	return r.users.CheckAnonymous(nil)
}

// countConnection assigns the connection to the share of the request's user, see LimitConnections. It returns status
// 429 if the user has too many connections.
func (r *request) countConnection() error {
	c, limited := r.ctx.Value(connKey{}).(*headerLimitedConn)
	if !limited || c.listener.openConns.Assign(c.Conn, r.user.Name) {
		return nil
	}
	r.w.Header().Set("Connection", "close")
	return errorf(http.StatusTooManyRequests, "This user has too many connections, so nothing was written: close some")
}

// releaseHeaders must be called once the user's memory counts the headers.
func (r *request) releaseHeaders() {
	if c, limited := r.ctx.Value(connKey{}).(*headerLimitedConn); limited {
		c.releaseHeaders()
	}
}
