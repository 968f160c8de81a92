package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/osuser"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/httpguard"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/admin"
)

const (
	startingReason = "the replica reads its directory"
)

// adminServer serves the health checks of a replica from the start of the process, and its metrics once it is open.
type adminServer struct {
	http    *http.Server
	options admin.Options
	osUsers osuser.Set // who may see the details
	handler atomic.Pointer[http.Handler]
}

// newAdminHTTPServer returns a server for metrics and health checks, with limits for clients that we do not know.
func newAdminHTTPServer(handler http.Handler) *http.Server {
	return &http.Server{
		Handler:           handler,
		ConnState:         httpguard.LimitConns(adminConnectionsMax),
		ReadHeaderTimeout: 5 * time.Second, IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10,
	}
}

// startAdmin listens at the address of admin.listen. If that is off, or is auto and in use, the result serves nothing.
func startAdmin(settings config.Config, log *slog.Logger) (*adminServer, error) {
	osUsers, err := osuser.NewSet(settings.Admin.OSUsers)
	if err != nil {
		return nil, fmt.Errorf("admin.os_users: %w", err)
	}
	a := &adminServer{osUsers: osUsers}
	a.setNotReady(startingReason)
	a.http = newAdminHTTPServer(a)
	a.http.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		return context.WithValue(ctx, connKey{}, c)
	}
	address := settings.AdminAddress()
	if address == "" {
		return a, nil
	}
	listener, err := net.Listen("tcp", address)
	switch {
	case err == nil:
		a.options = admin.Options{Details: listener.Addr().(*net.TCPAddr).IP.IsLoopback(), PProf: settings.Admin.PProf}
		go a.http.Serve(listener) //nolint:errcheck // it always returns an error, after close
	case settings.Admin.Listen == config.AdminAuto:
		log.Warn("no metrics and health checks: set admin.listen to a free address", "error", err)
	default:
		return nil, fmt.Errorf("serve metrics: %w", err)
	}
	return a, nil
}

func (a *adminServer) setNotReady(reason string) { a.handler.Store(new(admin.WaitingHandler(reason))) }

func (a *adminServer) setReplica(s *server.Server) { a.handler.Store(new(admin.Handler(s, a.options))) }

func (a *adminServer) close() { a.http.Close() } // an error does not affect the replica

func (a *adminServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if a.options.Details && !isPublicPath(r.URL.Path) {
		c, _ := r.Context().Value(connKey{}).(net.Conn)
		if err := a.osUsers.CheckPeer(c); err != nil {
			http.Error(w, err.Error()+"; set admin.os_users, or use \"epaxos status\"", http.StatusForbidden)
			return
		}
	}
	(*a.handler.Load()).ServeHTTP(w, r)
}

// connKey is the key of the net.Conn in the context of a request.
type connKey struct{}

// isPublicPath reports whether a path shows no keys, users or addresses.
func isPublicPath(path string) bool {
	return slices.Contains([]string{"/metrics", "/livez", "/readyz", "/version"}, path) ||
		strings.HasPrefix(path, "/debug/pprof/")
}
