package server

import "github.com/epaxos/epaxos/internal/gateway"

// Fault stops the replica as if a peer had seen data that is missing on its disk.
func (s *Server) Fault() { s.inbox.do(func() { s.backgroundErr = ErrDataLost }) }

var WithoutLaggard = membersWithout

var LimitLog = limitLog

func (s *Server) Proposer() gateway.Proposer { return proposer{s} }
