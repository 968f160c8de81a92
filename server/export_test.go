package server

import "github.com/epaxos/epaxos/internal/gateway"

// InjectDataLoss stops the replica as if a peer had seen data that is missing on its disk.
func (s *Server) InjectDataLoss() { s.inbox.runOnLoop(func() { s.backgroundErr = ErrDataLost }) }

func (s *Server) Proposer() gateway.Proposer { return proposer{s} }
