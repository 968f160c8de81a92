package consul

import "github.com/epaxos/epaxos/agent/internal/memory"

func (h *Handler) Pool() *memory.Pool { return h.pool }
