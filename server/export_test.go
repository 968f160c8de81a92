package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
)

// InjectDataLoss stops the replica as if a peer had seen data that is missing on its disk.
func (s *Server) InjectDataLoss() { s.inbox.runOnLoop(func() { s.backgroundErr = ErrDataLost }) }

func (s *Server) Proposer() gateway.Proposer { return proposer{s} }

// LoadOf returns how much of the largest window a request without a footprint takes, and how much of the smallest.
func (s *Server) LoadOf(request epaxos.Request) (ofLargest, ofSmallest int) {
	s.inbox.runOnLoop(func() {
		ofLargest = s.callCost(&call{request: request, window: &window{size: windowMax}}).load()
		ofSmallest = s.callCost(&call{request: request, window: &window{size: windowMin}}).load()
	})
	return ofLargest, ofSmallest
}

// ThrottleCount returns the value of epaxos_user_throttles_total.
func (s *Server) ThrottleCount() float64 {
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.instruments.throttles)
	families, _ := registry.Gather()
	return families[0].GetMetric()[0].GetCounter().GetValue()
}

// LongReadsMax returns how many long reads a restricted user may run.
func (s *Server) LongReadsMax() int {
	s.queries.mu.Lock()
	defer s.queries.mu.Unlock()
	return s.queries.running.Room("user", false)
}

func (s *Server) AnySaturated() (saturated bool) {
	s.inbox.runOnLoop(func() { saturated = s.node.AnySaturated() })
	return saturated
}

// SavedBytesOfLongReads returns the counter with which long reads notice that they pin too much.
func (s *Server) SavedBytesOfLongReads() uint64 { return s.queries.savedBytes.Load() }

// HeaviestUsers returns the users whom the throttle slows down by rule U19.
func (s *Server) HeaviestUsers() (users []string) {
	s.inbox.runOnLoop(func() { users = s.scheduler.throttle.heaviestUsers })
	return users
}

// DelayedUsers returns the users for whom the throttle pauses others (rule U22).
func (s *Server) DelayedUsers() (users []string) {
	s.inbox.runOnLoop(func() { users = s.scheduler.throttle.delayPause.delayedUsers })
	return users
}

// HasChargedCommands reports whether any call of a user has ever counted as a recent command (rule U7).
func (s *Server) HasChargedCommands(user string) (charged bool) {
	s.inbox.runOnLoop(func() { charged = s.scheduler.recent.usageOf(user).bucketFullAt > 0 })
	return charged
}
