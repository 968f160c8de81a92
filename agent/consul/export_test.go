package consul

import "github.com/epaxos/epaxos/agent/internal/memory"

func (h *Handler) MemoryPool() *memory.Pool { return h.memoryPool }

// WaitingQueries returns the number of blocking queries whose watch has begun and knows the current index.
func (h *Handler) WaitingQueries() (n int) {
	h.watches.mu.Lock()
	defer h.watches.mu.Unlock()
	for _, watch := range h.watches.byQuery {
		if state := watch.state.Load(); state.client != nil && state.index.Load() != 0 {
			n += watch.requestCount
		}
	}
	return n
}
