package httpgate

import (
	"cmp"
	"context"
	"log"
	"net"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/conns"
)

// connKey is the key of the *headerLimitedConn in the context of a request.
type connKey struct{}

// LimitConnections implements the method of that name of the handlers. open counts the connections.
func LimitConnections(
	server *http.Server, l net.Listener, limit int, users *agent.Users, open prometheus.Gauge,
) net.Listener {
	pool := conns.NewPool(limit)
	// net/http clears the deadline at the end of a request's body, so it does not end a blocking query.
	server.ReadTimeout = TransferTimeout
	server.DisableGeneralOptionsHandler = true // its requests would count for no user
	server.ConnContext = func(ctx context.Context, accepted net.Conn) context.Context {
		limited := accepted.(*headerLimitedConn)
		c := limited.Conn
		open.Inc()
		limited.anonymousAccessErr = users.CheckAnonymous(c)
		if users.RequiresSecret() {
			pool.AwaitAnonymousRoom(c)
		}
		if !pool.Add(c) {
			_ = c.Close() // the server notices this when it reads
		}
		return context.WithValue(ctx, connKey{}, limited)
	}
	server.ConnState = func(c net.Conn, state http.ConnState) {
		limited := c.(*headerLimitedConn)
		limited.setState(state)
		if state == http.StateClosed || state == http.StateHijacked {
			pool.Remove(limited.Conn)
			open.Dec()
		}
	}
	return &headerLimitedListener{
		Listener: l, openConns: pool, longHeaderConns: conns.NewPool(longHeaderConnsMax),
		errorLog: cmp.Or(server.ErrorLog, log.Default()),
	}
}
