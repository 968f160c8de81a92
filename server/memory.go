package server

import (
	"cmp"
	"math"

	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/replica/ttl"
	"github.com/epaxos/epaxos/transport"
)

// memoryLimits contains the limits of caches and buffers, in bytes. One user can fill about two thirds of
// Config.MemoryBytes with them. The rest is for Badger, sessions and garbage (docs/performance.md).
type memoryLimits struct {
	cache, journal, timers int
	clients                int // once each for open requests, unread responses and the states of long reads
	commands               int // see retention
	connections, windows   int // of clients
}

const clientBytesMax = 128 << 20

func (c *Config) memoryLimits() memoryLimits {
	share := func(wanted int, parts int64) int {
		if c.MemoryBytes <= 0 {
			return wanted
		}
		return int(min(int64(wanted), c.MemoryBytes/parts))
	}
	return memoryLimits{
		cache:   share(state.CacheBytesDefault, 16),
		journal: share(cmp.Or(c.JournalBytes, replica.JournalBytes), 16),
		timers:  share(cmp.Or(c.ExpiryBytes, ttl.DefaultBytes), 8),
		clients: max(share(clientBytesMax, 8), 2*PayloadBytesMax),

		connections: share(transport.DefaultClientsMax*gateway.ConnBytes, 8),
		commands:    share(math.MaxInt32, 8),
		windows:     share(2*clientBytesMax, 32),
	}
}
