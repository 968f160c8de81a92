package server

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/epaxos/epaxos/internal/gateway"
)

// InjectDataLoss stops the replica as if a peer had seen data that is missing on its disk.
func (s *Server) InjectDataLoss() { s.inbox.runOnLoop(func(l *loop) { l.backgroundErr = ErrDataLost }) }

func (s *Server) Proposer() gateway.Proposer { return proposer{s} }

// ThrottleCount returns the value of epaxos_user_throttles_total.
func (s *Server) ThrottleCount() float64 {
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.instruments.throttleCount)
	families, _ := registry.Gather()
	return families[0].GetMetric()[0].GetCounter().GetValue()
}

// SavedBytesOfLongReads returns the counter with which long reads notice that they pin too much.
func (s *Server) SavedBytesOfLongReads() uint64 { return s.longReads.nodeSavedBytes.Load() }

// ReportWrongCopy has the effect of a peer's report that this replica has sent it a wrong copy.
func (s *Server) ReportWrongCopy() { s.nodeConfig(s.store).Transfer.OnWrongCopy(2) }

// WhileLoopIsHeld calls f on the event loop, whose last status and progress then seem to be an hour old. write lets the
// store finish a step, and returns its error.
func (s *Server) WhileLoopIsHeld(f func(write func() error)) {
	s.inbox.runOnLoop(func(l *loop) {
		status := *l.published.status.Load()
		status.UptimeMS -= time.Hour.Milliseconds()
		l.published.status.Store(&status)
		l.published.lastStoreProgress.Add(int64(-time.Hour))
		f(func() error { return errors.Join(l.store.Stage(nil, []byte("note")), l.store.DropStaged()) })
	})
}
