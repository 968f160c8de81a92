package gateway

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/internal/framemeter"
)

const (
	// oldFrameBytes is what a frame counts in Defragment. Each of its objects can keep a page, and not only its data.
	oldFrameBytes = 32 << 10
	// connMemoryMin is the lowest limit of LimitConnMemory that takes effect.
	connMemoryMin = 16 * ConnBytes
)

// Defragment closes connections whose QUIC frames have outlasted the previous call (rule U23). Each restricted user
// keeps those with the fewest, within Config.QUICFrameBytesMax.
func (g *Gateway) Defragment() {
	measured := g.measureConns(func(c *conn) int { return framemeter.Of(c.quic).AgeFrames() * oldFrameBytes })
	f, kept := &g.frameUsage, map[*user]int{}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range slices.DeleteFunc(measured, measuredConn.isEvicted) {
		if kept[c.user] += c.bytes; kept[c.user] > g.config.QUICFrameBytesMax {
			f.evict(c.conn, "the replica needs the memory of packets that have long been unread or unacknowledged: "+
				"connect again")
		}
	}
}

// LimitConnMemory sets how many bytes of the heap the connections of each restricted user may keep (rule U24). The
// gateway refuses connections that would exceed this even if all were idle. For users who exceed it by more than
// largestRequestBytes, it now begins to close the largest connections. LimitConnMemory does not block.
func (g *Gateway) LimitConnMemory(bytes int) {
	g.connMemoryMax.Store(int64(max(bytes, connMemoryMin)))
	select {
	case g.evictionWake <- struct{}{}:
	default:
	}
}

// evictionLoop applies the limits of LimitConnMemory. It skips those that are replaced while it visits the connections.
func (g *Gateway) evictionLoop() {
	for {
		select {
		case <-g.stop:
			return
		case <-g.evictionWake:
			g.evictLargestConns()
		}
	}
}

func (g *Gateway) evictLargestConns() {
	heldBytes := map[*conn]int{}
	measured := g.measureConns(func(c *conn) int {
		heldBytes[c] = framemeter.Of(c.quic).HeldBytesMax()
		return c.weight*ConnBytes + heldBytes[c] + int(c.incompleteBytes.Load()+c.unsentBytes.Load())
	})
	f, limit, kept := &g.frameUsage, int(g.connMemoryMax.Load()), map[*user]int{}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range measured {
		if c.evicted {
			c.setEvictedHeapBytes(heldBytes[c.conn])
		}
	}
	for _, c := range slices.DeleteFunc(measured, measuredConn.isEvicted) {
		if kept[c.user] += c.bytes; kept[c.user] > max(limit-c.user.evictedHeapBytes, connMemoryMin)+largestRequestBytes {
			f.evict(c.conn, "the replica is short of memory: use fewer connections, send less at a time, or use another replica")
			c.setEvictedHeapBytes(heldBytes[c.conn]) // the later ones of this user are evicted anyway
		}
	}
}

// setEvictedHeapBytes sets what the frames and datagrams of an evicted connection count until it has ended. Its
// ConnBytes only count for admission, or each eviction would cause the next one. frameUsage.mu must be held.
func (c *conn) setEvictedHeapBytes(bytes int) {
	if !c.released { // it can end after it was measured
		c.user.evictedHeapBytes += bytes - c.evictedHeapBytes
		c.evictedHeapBytes = bytes
	}
}

// exceedsConnMemory reports whether this many bytes are more than LimitConnMemory allows for a user.
func (g *Gateway) exceedsConnMemory(u *user, bytes int) bool {
	limit := int(g.connMemoryMax.Load())
	return limit > 0 && bytes > limit && !g.config.IsAdmin(u.name)
}

var errNoMemoryForConn = fmt.Errorf("%w, because the replica is short of memory: use fewer connections, or another "+
	"replica", ErrShareExhausted)

// checkConnMemory returns an error if LimitConnMemory leaves a user no room for a connection of this weight.
func (g *Gateway) checkConnMemory(u *user, weight int) error {
	g.frameUsage.mu.Lock()
	bytes := u.evictedHeapBytes
	g.frameUsage.mu.Unlock()
	if g.exceedsConnMemory(u, bytes+(g.shares.held(u.name, connections)+weight)*ConnBytes) {
		return errNoMemoryForConn
	}
	return nil
}

// measuredConn is a connection with its size at some time.
type measuredConn struct {
	*conn

	bytes int
}

// isEvicted needs frameUsage.mu.
func (c measuredConn) isEvicted() bool { return c.evicted }

// measureConns returns the connections of restricted users that have a positive size, smallest first. frameUsage.mu
// must not be held, because a meter takes it while it holds its own lock.
func (g *Gateway) measureConns(size func(*conn) int) []measuredConn {
	g.mu.Lock()
	conns := g.connList()
	g.mu.Unlock()
	measured := make([]measuredConn, 0, len(conns))
	for _, c := range conns {
		if bytes := size(c); bytes > 0 && !g.config.IsAdmin(c.user.name) {
			measured = append(measured, measuredConn{c, bytes})
		}
	}
	slices.SortFunc(measured, func(a, b measuredConn) int { return cmp.Compare(a.bytes, b.bytes) })
	return measured
}
