package httpapi

import "github.com/epaxos/epaxos/agent/internal/memory"

func (h *Handler) MemoryPool() *memory.Pool { return h.memory }
