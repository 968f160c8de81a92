// Package metrics defines the metrics that each protocol of the agent has. docs/metrics.md lists them.
package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/epaxos/epaxos/agent/internal/memory"
)

// ProtocolCollector is a prometheus.Collector for the server of one protocol. It is safe for concurrent use.
type ProtocolCollector struct {
	Connections prometheus.Gauge
	Requests    prometheus.Counter
	Errors      *prometheus.CounterVec // by code; clients must not be able to invent codes

	collectors []prometheus.Collector
}

// NewProtocolCollector returns the metrics of a server with this name and memory.
func NewProtocolCollector(name string, pool *memory.Pool) *ProtocolCollector {
	opts := func(metric, help string) prometheus.Opts {
		return prometheus.Opts{Name: "epaxos_agent_" + metric, Help: help, ConstLabels: prometheus.Labels{"protocol": name}}
	}
	p := &ProtocolCollector{
		Connections: prometheus.NewGauge(prometheus.GaugeOpts(opts("connections", "Open connections of programs."))),
		Requests: prometheus.NewCounter(prometheus.CounterOpts(
			opts("requests_total", "HTTP requests and Redis commands of programs."))),
		Errors: prometheus.NewCounterVec(prometheus.CounterOpts(
			opts("errors_total", "Errors that programs have received, by HTTP status or Redis error code.")), []string{"code"}),
	}
	reserved := prometheus.NewGaugeFunc(prometheus.GaugeOpts(
		opts("memory_bytes", "Memory that the requests of programs have reserved, out of 256 MiB.")),
		func() float64 { return float64(pool.Total()) })
	p.collectors = []prometheus.Collector{p.Connections, p.Requests, p.Errors, reserved}
	return p
}

// Describe implements prometheus.Collector.
func (p *ProtocolCollector) Describe(to chan<- *prometheus.Desc) {
	for _, c := range p.collectors {
		c.Describe(to)
	}
}

// Collect implements prometheus.Collector.
func (p *ProtocolCollector) Collect(to chan<- prometheus.Metric) {
	for _, c := range p.collectors {
		c.Collect(to)
	}
}
