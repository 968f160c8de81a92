package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

// The metrics that are updated when something happens, such as the durations of requests. Those that can be computed
// from the status are in metrics.go.

// instruments holds the counters, gauges and histograms that the replica updates as it works. It is safe for concurrent
// use.
type instruments struct {
	latency         latencyHistograms
	phases          phaseHistograms
	failures        *prometheus.CounterVec
	users           userCounters
	callDurations   *prometheus.HistogramVec
	throttleCount   prometheus.Counter
	allowance       prometheus.Gauge
	pressureGauges  *prometheus.GaugeVec // for each cause, such as a full disk: 1 if it slows users down
	pressureByCause []prometheus.Gauge   // those of pressureGauges, for all causes but admission.NoPressure
}

func newInstruments() instruments {
	i := instruments{
		latency: newLatencyHistograms(),
		phases:  newPhaseHistograms(),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "epaxos_request_failures_total",
			Help: "Requests of clients that returned an error, by code.",
		}, []string{"code"}),
		users: newUserCounters(),
		callDurations: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "epaxos_call_duration_seconds",
			Help:    "Time from the arrival of a call of an application's command until its response.",
			Buckets: prometheus.ExponentialBuckets(0.001, 4, 8),
		}, []string{"command"}),
		throttleCount: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "epaxos_user_throttles_total",
			Help: "Grows by one for each user and minute in which the user was slowed down. The log names the user.",
		}),
		allowance: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "epaxos_allowance_units_per_second",
			Help: "Rate limit of each restricted user. A unit is 10 µs of work, about one small write. " +
				"200,000 means no limit.",
		}),
		pressureGauges: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "epaxos_pressure",
			Help: "Whether users are slowed down because of this cause at any voter.",
		}, []string{"cause"}),
	}
	for cause := admission.NoPressure + 1; cause < admission.CauseCount; cause++ {
		i.pressureByCause = append(i.pressureByCause, i.pressureGauges.WithLabelValues(cause.String()))
	}
	return i
}

func (i *instruments) all() []prometheus.Collector {
	return []prometheus.Collector{
		i.latency.vec, i.phases.vec, i.failures, i.throttleCount, i.allowance, i.pressureGauges, i.callDurations,
		i.users.requests, i.users.errors, i.users.conflicts,
	}
}

func (s *Server) countFailedRequest(code wire.Code) {
	s.instruments.failures.WithLabelValues(clientproto.CodeText(code)).Inc()
}

// userCounters show who causes the load.
type userCounters struct{ requests, errors, conflicts *prometheus.CounterVec }

func newUserCounters() userCounters {
	counter := func(name, help string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: "epaxos_user_" + name, Help: help}, []string{"user"})
	}
	return userCounters{
		requests: counter("requests_total", "Requests of a user that this replica has accepted and answered."),
		errors:   counter("errors_total", "Requests of a user that this replica has accepted, and answered with an error."),
		conflicts: counter("conflicts_total",
			"Writes of a user that have met a write of another replica, and were forwarded or needed a second round trip."),
	}
}

// latencyHistograms measures how long requests take, from their arrival until the response has been created.
type latencyHistograms struct {
	vec    *prometheus.HistogramVec
	write  prometheus.Observer
	reads  [wire.SnapshotConsistency + 1]prometheus.Observer // one histogram for each consistency level
	others prometheus.Observer
}

func newLatencyHistograms() latencyHistograms {
	l := latencyHistograms{vec: prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "epaxos_request_duration_seconds",
		Help: "Time from the arrival of a client's request until its response, by kind. Watches are not included.",
		// The buckets range from a read of the local state to a write across the world that needs a recovery.
		Buckets: prometheus.ExponentialBuckets(0.000_1, 2, 17),
	}, []string{"request"})}
	l.write, l.others = l.vec.WithLabelValues("write"), l.vec.WithLabelValues("other")
	for consistency, name := range map[wire.Consistency]string{
		wire.Linearizable: "linearizable_read", wire.SessionConsistency: "session_read",
		wire.Stale: "stale_read", wire.SnapshotConsistency: "snapshot_read",
	} {
		l.reads[consistency] = l.vec.WithLabelValues(name)
	}
	return l
}

// histogramFor returns the histogram for a request, or nil if its duration is not measured.
func (l *latencyHistograms) histogramFor(r *gateway.Request) prometheus.Observer {
	switch {
	case r.Kind == wire.RequestWatch:
		return nil
	case r.Kind == wire.RequestCommand:
		return l.write
	case r.Kind == wire.RequestRead && int(r.Consistency) < len(l.reads) && l.reads[r.Consistency] != nil:
		return l.reads[r.Consistency]
	default:
		return l.others
	}
}

// phaseHistograms measures how long writes spend in each phase.
type phaseHistograms struct {
	vec       *prometheus.HistogramVec
	observers [len(api.Phases)]prometheus.Observer
}

func newPhaseHistograms() phaseHistograms {
	p := phaseHistograms{vec: prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "epaxos_write_phase_duration_seconds",
		Help: "Time that writes spend in each phase: queue (until proposed), sync (until saved here), votes (until a " +
			"quorum has voted), execution (until the commit is saved and all dependencies are executed) and reply.",
		Buckets: prometheus.ExponentialBuckets(0.000_1, 2, 17),
	}, []string{"phase"})}
	for i, name := range api.Phases {
		p.observers[i] = p.vec.WithLabelValues(string(name))
	}
	return p
}
