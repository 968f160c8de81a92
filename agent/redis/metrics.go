package redis

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// Collector returns the metrics of the server, see docs/metrics.md.
func (s *Server) Collector() prometheus.Collector { return s.metrics }

// countError counts an error reply. A script can invent codes, so most of them count as ERR.
func (s *Server) countError(e respError) {
	code, _, _ := strings.Cut(string(e), " ")
	switch code {
	case "NOTAPPLIED", "UNKNOWN", "NOPERM", "OOM", "NOAUTH", "WRONGPASS", "NOSCRIPT":
		code = strings.Clone(code) // the label must not keep the whole reply in memory
	default:
		code = "ERR"
	}
	s.metrics.Errors.WithLabelValues(code).Inc()
}
