// Package admin serves the metrics and the health of a replica over HTTP. `epaxos serve` uses it. If your program
// embeds a replica, you can add the handler to your own server:
//
//	http.Handle("/epaxos/", http.StripPrefix("/epaxos", admin.Handler(replica, admin.Options{})))
//
// There is no authentication, so by default the handler shows no keys, users or addresses. See Options.Details.
package admin

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/pprof"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/epaxos/epaxos/internal/httpguard"
	"github.com/epaxos/epaxos/server"
)

// An orchestrator asks two different questions. /livez only fails if a restart could help. /readyz also fails while the
// replica should get no clients, for example without a quorum. Both only read the last published status, so they answer
// even if the event loop hangs.

// Options configures a handler.
type Options struct {
	// Details adds the paths that show names of keys, users and addresses. Only set it if the server listens on loopback
	// or authenticates its clients. The handler then refuses requests whose Host is not localhost or an IP address.
	Details bool
	PProf   bool // serve /debug/pprof/, which can slow the replica down
}

// Handler returns a handler for these paths:
//
//	/metrics      metrics for Prometheus, see docs/metrics.md
//	/livez        200 while the replica works; otherwise it should be restarted
//	/readyz       200 if the replica can serve requests; with ?verbose also the reasons
//	/version      the version of the program
//	/debug/pprof/ profiles, with Options.PProf
//
// Options.Details adds these:
//
//	/             a page that shows the replica in a browser
//	/status       the status as JSON, like "epaxos status -o json"
//	/slow         the slowest writes as JSON, like "epaxos slow -o json"
//	/explain?key= the commands in flight on a key as JSON, like "epaxos explain"
//	/keys         the keys that are written most often, as JSON
//
// Metrics and details are each computed for one request at a time. The caller must limit the connections.
func Handler(s *server.Server, o Options) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.Collector(), collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	metrics := promhttp.HandlerFor(registry, promhttp.HandlerOpts{DisableCompression: true}) // gzip needs 1 MB per client
	mux.Handle("GET /metrics", httpguard.Throttle(metrics))
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, r *http.Request) { respondHealth(w, r, livenessChecks(s)) })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) { respondHealth(w, r, readinessChecks(s)) })
	mux.HandleFunc("GET /version", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, s.Status().Version) })
	if o.PProf {
		mux.HandleFunc("GET /debug/pprof/", pprof.Index)
		mux.HandleFunc("GET /debug/pprof/cmdline", pprof.Cmdline)
		mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	}
	if !o.Details {
		mux.HandleFunc("GET /", func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "this address serves /metrics, /livez, /readyz and /version; for details, use \"epaxos status\", "+
				"\"epaxos slow\" and \"epaxos explain\"", http.StatusNotFound)
		})
		return mux
	}
	details := detailsHandler(s)
	mux.Handle("GET /", httpguard.Throttle(details))
	// The page and /status must not queue behind a request that waits for a replica that hangs.
	mux.Handle("GET /{$}", Page("./"))
	mux.Handle("GET /status", httpguard.Throttle(details))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if httpguard.HasForeignHost(r) {
			http.Error(w, "this Host is not allowed: use localhost or an IP address", http.StatusForbidden)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// detailsHandler returns a handler for the paths of Options.Details that respond with JSON.
func detailsHandler(s *server.Server) http.Handler {
	mux := http.NewServeMux()
	serve := func(path string, value func(*http.Request) any) {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) { respondJSON(w, r, s, value) })
	}
	serve("/status", func(*http.Request) any { return s.Status() })
	serve("/slow", func(*http.Request) any { return s.SlowWrites() })
	serve("/keys", func(*http.Request) any { return s.BusyKeys() })
	serve("/explain", func(r *http.Request) any { return s.InFlight(r.URL.Query().Get("key")) })
	return mux
}

// respondJSON sends a value as JSON, unless the replica has stopped.
func respondJSON(w http.ResponseWriter, r *http.Request, s *server.Server, value func(*http.Request) any) {
	select {
	case <-s.Done():
		http.Error(w, "the replica has stopped", http.StatusServiceUnavailable)
		return
	default:
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(value(r)) //nolint:errcheck // the client has left
}

// healthCheck is one condition of a health check.
type healthCheck struct {
	name    string
	problem string // empty if the condition holds
}

// stallTimeout is how long the replica can hang before a restart may help. A long save that makes progress does not
// count, because a restart would begin it again.
const stallTimeout = time.Minute

func livenessChecks(s *server.Server) []healthCheck {
	running := healthCheck{name: "running"}
	if s.Err() != nil { // the error may name a key
		running.problem = "the replica has stopped; see its log"
	}
	loop := healthCheck{name: "event loop"}
	if age := time.Duration(s.Status().HangsMS) * time.Millisecond; age > stallTimeout {
		loop.problem = fmt.Sprintf("no progress for %v", age.Round(time.Second))
	}
	return []healthCheck{running, loop}
}

func readinessChecks(s *server.Server) []healthCheck {
	status := s.Status()
	serving := healthCheck{name: "serving", problem: status.NotReady()}
	draining := healthCheck{name: "not shutting down"}
	if s.Draining() {
		draining.problem = "the replica is shutting down"
	}
	return append(livenessChecks(s), serving, draining)
}

// respondHealth responds in the same way as the health checks of Kubernetes and etcd.
func respondHealth(w http.ResponseWriter, r *http.Request, checks []healthCheck) {
	failed := false
	text := ""
	for _, c := range checks {
		if c.problem == "" {
			text += fmt.Sprintf("[+]%s ok\n", c.name)
			continue
		}
		failed = true
		text += fmt.Sprintf("[-]%s failed: %s\n", c.name, c.problem)
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	if failed {
		w.WriteHeader(http.StatusServiceUnavailable)
	} else if !r.URL.Query().Has("verbose") {
		text = "ok\n"
	}
	fmt.Fprint(w, text)
}
