package gateway

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/share"
)

// shortFrameUsage limits the memory for unread short frames of all connections, see package framemeter. Flow control
// has already allowed these frames, so we can only close a connection: the largest one of the user who has the most.
type shortFrameUsage struct {
	mu         sync.Mutex
	byConn     map[*conn]int // without those that hold nothing or are being closed
	byUser     map[*user]int
	totalBytes int
}

// limitShortFrames implements framemeter.Limit.
func (c *conn) limitShortFrames(bytes int) bool {
	f := &c.gateway.shortFrameUsage
	f.mu.Lock()
	defer f.mu.Unlock()
	if c.evicted {
		return false
	}
	limit := c.gateway.config.ShortFrameBytesMax
	if c.gateway.shares.shortOfMemory.Load() {
		limit /= share.ScarceDivisor
	}
	for f.set(c, bytes); f.totalBytes > limit; {
		worst := slices.MaxFunc(slices.Collect(maps.Keys(f.byConn)), func(a, b *conn) int {
			return cmp.Or(cmp.Compare(f.byUser[a.user], f.byUser[b.user]), cmp.Compare(f.byConn[a], f.byConn[b]))
		})
		go clientproto.Close(worst.quic, clientproto.CloseTooManyConns, fmt.Sprintf("small unread packets of user %q take "+
			"%d bytes, more than those of any other user: send less", worst.user.name, f.byUser[worst.user]))
		worst.evicted = true
		f.set(worst, 0)
	}
	return !c.evicted
}

// set replaces what a connection holds. mu must be held.
func (f *shortFrameUsage) set(c *conn, bytes int) {
	growth := bytes - f.byConn[c]
	f.totalBytes, f.byUser[c.user], f.byConn[c] = f.totalBytes+growth, f.byUser[c.user]+growth, bytes
	if bytes == 0 {
		delete(f.byConn, c)
	}
}
