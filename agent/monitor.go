package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/certwatch"
	"github.com/epaxos/epaxos/internal/httpguard"
)

// Monitor is an http.Handler for the metrics and the health of an agent, see docs/metrics.md:
//
//	/metrics  metrics for Prometheus
//	/livez    200 while the process responds
//	/readyz   200 if the agent reaches a replica with a quorum, otherwise 503 and the reason
//
// Its requests need no secret. Only the gauges of NewJobCollector cause requests to the cluster. It is safe for
// concurrent use.
type Monitor struct {
	http.Handler
	registry *prometheus.Registry
	latency  *prometheus.HistogramVec
	failures *prometheus.CounterVec
	users    atomic.Pointer[Users]
}

// NewMonitor returns a monitor that is not ready until SetUsers is called.
func NewMonitor() *Monitor {
	m := &Monitor{
		registry: prometheus.NewRegistry(),
		latency: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "epaxos_agent_cluster_request_duration_seconds",
			Help:    "Time of the agent's requests to the cluster, with all retries, by kind. Watches are not included.",
			Buckets: prometheus.ExponentialBuckets(0.0005, 2, 16),
		}, []string{"kind"}),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "epaxos_agent_cluster_request_failures_total",
			Help: "Those of these requests that returned an error, by code.",
		}, []string{"code"}),
	}
	ready := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "epaxos_agent_ready", Help: "Whether the agent serves programs and reaches a quorum. /readyz says why not.",
	}, func() float64 {
		if m.notReadyReason() == "" {
			return 1
		}
		return 0
	})
	m.registry.MustRegister(ready, m.latency, m.failures,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics",
		httpguard.Throttle(promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{DisableCompression: true})))
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", m.serveReadiness)
	m.Handler = mux
	return m
}

// Register adds the metrics of a protocol, or of job queues. It panics if they are already registered.
func (m *Monitor) Register(metrics prometheus.Collector) { m.registry.MustRegister(metrics) }

// WatchCertificates logs warnings about the certificates of the users and of the further checks, now and until ctx
// ends, and adds a metric for their expiry. Each check is like profile.Profile.CheckCertificate. It panics if it is
// called twice.
func (m *Monitor) WatchCertificates(
	ctx context.Context, users *Users, log *slog.Logger, further ...func() (time.Time, []string),
) {
	var checks []certwatch.Check
	for _, u := range users.all {
		checks = append(checks, u.initialProfile.CheckCertificate)
	}
	for _, check := range further {
		checks = append(checks, check)
	}
	all := certwatch.Combine(checks...)
	m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "epaxos_agent_certificate_expiry_timestamp_seconds",
		Help: "When the first of the agent's certificates or of their authorities expires.",
	}, func() float64 {
		expiry, _ := all()
		return float64(expiry.Unix())
	}))
	_, warnings := all()
	for _, warning := range warnings {
		log.Warn(warning)
	}
	go certwatch.WarnUntilDone(ctx.Done(), all, warnings, func(warning string) { log.Warn(warning) })
}

// Observe measures a request to the cluster. Pass it to Connect, with clients.WithObserver.
func (m *Monitor) Observe(_ context.Context, kind clients.Kind) func(clients.Report) {
	if kind == clients.KindWatch {
		return nil
	}
	return m.record
}

// record adds a finished request to the metrics for latency and failures.
func (m *Monitor) record(r clients.Report) {
	m.latency.WithLabelValues(r.Kind.String()).Observe(r.Took.Seconds())
	if e, ok := errors.AsType[*clients.Error](r.Err); ok {
		m.failures.WithLabelValues(e.Code.String()).Inc()
	}
}

// SetUsers tells the monitor that the agent serves these users. nil means that it has stopped accepting programs.
func (m *Monitor) SetUsers(users *Users) { m.users.Store(users) }

// notReadyReason returns why the agent is not ready, or "". Anybody can read this, so it names no users or addresses.
func (m *Monitor) notReadyReason() string {
	switch users := m.users.Load(); {
	case users == nil:
		return "the agent is starting or shutting down"
	case !users.Default().Client.HasQuorum():
		return "the agent reaches no replica with a quorum"
	}
	return ""
}

func (m *Monitor) serveReadiness(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	if reason := m.notReadyReason(); reason != "" {
		http.Error(w, reason, http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}
