package server

import (
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// A replica has two kinds of time. Timeouts use the monotonic time since its start, which never jumps. Where the date
// matters, as for the revocation of a certificate, it uses the time on which a majority of the voters agrees. The node
// computes that, and this file makes it available to other goroutines.

// errNoAgreedTime refuses what must not rest on the clock of one machine.
var errNoAgreedTime = wire.RefuseForNow(wire.CodeUnavailable,
	"the clocks of a majority of the voters do not agree, or were not compared yet: "+
		"correct them, see \"epaxos check\"")

// clock is the time for the node: monotonic, since the start of the replica.
type clock struct{ startedAt time.Time }

func (c *clock) now() time.Duration { return time.Since(c.startedAt) }

// wallClock implements ttl.WallClock.
func (c *clock) wallClock(at time.Duration) time.Duration {
	now := time.Now()
	return time.Duration(now.UnixNano()) + at - now.Sub(c.startedAt)
}

// publishAgreedTime updates the result of agreedTime.
func (l *loop) publishAgreedTime(now time.Duration) {
	offset := time.Duration(0)
	if t, ok := l.node.AgreedTime(now); ok {
		offset = t - now
	}
	l.published.agreedTimeOffset.Store(int64(offset))
}

// agreedTime returns the time of day by the clocks of a majority of the voters (rule E6). Any goroutine may call it.
func (s *Server) agreedTime() (t time.Time, ok bool) {
	offset := s.published.agreedTimeOffset.Load()
	if offset == 0 {
		return time.Time{}, false
	}
	return time.Unix(0, offset+int64(s.now())), true
}
