package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/framemeter"
	"github.com/epaxos/epaxos/internal/share"
)

// writePartBytes is the most that a connection writes without checking what its user has in flight.
const writePartBytes = 32 << 10

// evictionsMax limits the connections that one change closes. The choice of each visits all connections while writers
// wait, and a shortage of memory can put thousands above the limit.
const evictionsMax = 16

// frameUsage limits the memory for the QUIC frames of all connections, see package framemeter. Writers wait to stay
// far below the limit. We cannot prevent the other frames, so at the limit we close a connection: the largest one
// of the user who has the most. A client can delay the end of this connection. Meanwhile, it counts for a separate
// limit of its user, so that nobody else is closed for it.
type frameUsage struct {
	mu         sync.Mutex
	byConn     map[*conn]int // without those that hold nothing or are evicted
	byUser     map[*user]int // without those that hold nothing
	totalBytes int
}

// limitFrames implements framemeter.Limit.
func (c *conn) limitFrames(bytes int) bool {
	f := &c.gateway.frameUsage
	f.mu.Lock()
	defer f.mu.Unlock()
	if c.evicted {
		return false
	}
	if bytes == framemeter.Abusive {
		f.evict(c, "too many QUIC frames or changes of address, or an acknowledgement is far too late")
		return false
	}
	limit := c.gateway.config.QUICFrameBytesMax
	if c.gateway.shares.shortOfMemory.Load() {
		limit /= share.ScarceDivisor
	}
	u := c.user
	if bytes > f.byConn[c] && (u.evictedFrameBytes > limit || c.gateway.exceedsConnMemory(u, u.evictedHeapBytes)) {
		f.evict(c, fmt.Sprintf("the connections of user %q that are being closed still take %d bytes: send less",
			u.name, max(u.evictedFrameBytes, u.evictedHeapBytes)))
		return false
	}
	f.set(c, bytes)
	for i := 0; i < evictionsMax && f.totalBytes > limit; i++ {
		worst := slices.MaxFunc(slices.Collect(maps.Keys(f.byConn)), func(a, b *conn) int {
			return cmp.Or(cmp.Compare(f.byUser[a.user], f.byUser[b.user]), cmp.Compare(f.byConn[a], f.byConn[b]))
		})
		f.evict(worst, fmt.Sprintf("small unread packets and unacknowledged responses of user %q take %d bytes, "+
			"more than those of any other user: send less", worst.user.name, f.byUser[worst.user]))
	}
	return !c.evicted
}

// releaseFrames stops counting a connection that has ended.
func (c *conn) releaseFrames() {
	f := &c.gateway.frameUsage
	f.mu.Lock()
	defer f.mu.Unlock()
	c.user.evictedFrameBytes -= c.evictedFrameBytes
	c.setEvictedHeapBytes(0)
	c.released = true
	f.set(c, 0)
}

// awaitClosingSlot blocks until no other evicted connection of the user is handling its last packets. quic-go handles
// up to 32 before it notices a close, and a client can make each take milliseconds. Go divides the processors between
// goroutines, so hundreds of such connections at once would leave little for others.
func (c *conn) awaitClosingSlot() {
	select {
	case c.user.closingSlot <- struct{}{}:
		context.AfterFunc(c.quic.Context(), func() { <-c.user.closingSlot })
	case <-c.gateway.stop:
	}
}

// write writes to the stream. It waits for acknowledgements while the user exceeds its share of the frames, because
// quic-go only limits them for each connection.
func (c *conn) write(ctx context.Context, data []byte) error {
	for len(data) > 0 {
		if c.exceedsFrameShare() && framemeter.Of(c.quic).AwaitAck(ctx.Done()) {
			continue
		}
		n, err := c.stream.Write(data[:min(len(data), writePartBytes)])
		if err != nil {
			return err
		}
		if data = data[n:]; len(data) > 0 {
			c.mu.Lock()
			c.writeStartedAt = time.Now() // the client is reading, even if its share makes it slow
			c.mu.Unlock()
		}
	}
	return nil
}

// exceedsFrameShare reports whether the user holds more than an equal part of an eighth of the limit. Thus, the
// responses in flight still fit when a shortage of memory begins.
func (c *conn) exceedsFrameShare() bool {
	f := &c.gateway.frameUsage
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.byUser[c.user] > c.gateway.config.QUICFrameBytesMax/(2*share.ScarceDivisor)/max(len(f.byUser), 1)
}

// evict begins to close a connection. mu must be held.
func (f *frameUsage) evict(c *conn, reason string) {
	go c.close(closeError{clientproto.CloseTooManyConns, errors.New(reason)})
	c.evicted, c.evictedFrameBytes = true, f.byConn[c]
	c.user.evictedFrameBytes += c.evictedFrameBytes
	f.set(c, 0)
}

// set replaces what a connection holds. mu must be held.
func (f *frameUsage) set(c *conn, bytes int) {
	growth := bytes - f.byConn[c]
	f.totalBytes, f.byUser[c.user], f.byConn[c] = f.totalBytes+growth, f.byUser[c.user]+growth, bytes
	if bytes == 0 {
		delete(f.byConn, c)
	}
	if f.byUser[c.user] == 0 {
		delete(f.byUser, c.user)
	}
}
