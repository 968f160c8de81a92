package gateway

import (
	"cmp"
	"slices"

	"github.com/epaxos/epaxos/internal/framemeter"
)

// oldFrameBytes is what a frame counts in Defragment. Each of its objects can keep a page.
const oldFrameBytes = 32 << 10

// Defragment closes connections whose QUIC frames have outlasted the previous call (rule U23). Each restricted user
// keeps those with the fewest, within Config.QUICFrameBytesMax.
func (g *Gateway) Defragment() {
	g.evictLargest(
		func(c *conn) int { return framemeter.Of(c.quic).AgeFrames() * oldFrameBytes },
		func(int) int { return g.config.QUICFrameBytesMax },
		"the replica needs the memory of packets that have long been unread or unacknowledged: connect again")
}

// LimitConnMemory begins to close the largest connections of each restricted user whose connections may keep more than
// this many bytes of the heap (rule U24). Until the next call, it also refuses connections that would exceed it while
// they are idle. A user may always keep enough for the largest request. It does not block.
func (g *Gateway) LimitConnMemory(bytes int) {
	g.shares.connBytesMax.Store(int64(max(bytes, largestRequestBytes)))
	go g.evictLargest((*conn).heldBytesMax,
		func(evictedBytes int) int { return max(bytes-evictedBytes, largestRequestBytes) },
		"the replica is short of memory: use fewer connections, send less at a time, or use another replica")
}

// heldBytesMax estimates how much of the heap the end of the connection can release.
func (c *conn) heldBytesMax() int {
	return c.weight*ConnBytes + int(c.incompleteBytes.Load()+c.unsentBytes.Load()) + framemeter.Of(c.quic).HeldBytesMax()
}

// evictLargest measures each connection. A restricted user keeps its smallest ones, within the result of keptBytes for
// the size of those that it has already lost, but that have not ended.
func (g *Gateway) evictLargest(measure func(*conn) int, keptBytes func(evictedBytes int) int, reason string) {
	type measuredConn struct {
		*conn

		bytes int
	}
	g.mu.Lock()
	conns := g.connList()
	g.mu.Unlock()
	measured := make([]measuredConn, 0, len(conns))
	for _, c := range conns { // before the lock, which a meter takes while it holds its own
		if bytes := measure(c); bytes > 0 && !g.config.IsAdmin(c.user.name) {
			measured = append(measured, measuredConn{c, bytes})
		}
	}
	slices.SortFunc(measured, func(a, b measuredConn) int { return cmp.Compare(a.bytes, b.bytes) })
	f, evicted, kept := &g.frameUsage, map[*user]int{}, map[*user]int{}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range measured {
		if c.evicted {
			evicted[c.user] += c.bytes
		}
	}
	for _, c := range measured {
		if c.evicted {
			continue
		}
		if kept[c.user] += c.bytes; kept[c.user] > keptBytes(evicted[c.user]) {
			f.evict(c.conn, reason)
		}
	}
}
