package ttl

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

const (
	noon      = 1e9 * time.Second // what right clocks show at the start of a test
	roundTrip = 100 * time.Millisecond
)

var voters = []epaxos.ReplicaID{1, 2, 3}

// newTestClock returns the clock of the first voter, and its first query. The wall clock is wrong by *offset.
func newTestClock(offset *time.Duration) (*AgreedClock, epaxos.ClockQuery) {
	c := NewAgreedClock(func(now time.Duration) time.Duration { return noon + now + *offset })
	query, _ := c.Tick(0, voters)
	return c, query
}

// With one wrong clock, the bounds must contain the right time, wherever in the round trip the peers have answered.
func TestBoundsContainTheRightTime(t *testing.T) {
	for wrong := range voters {
		for _, by := range []time.Duration{time.Millisecond, -time.Second, time.Second, time.Hour, -noon} {
			for _, answeredAt := range []time.Duration{0, roundTrip} {
				var offsets [3]time.Duration
				offsets[wrong] = by
				c, query := newTestClock(&offsets[0])
				for i := 1; i < len(voters); i++ {
					c.NoteReply(roundTrip, voters[i], epaxos.ClockReply{Query: query, Time: noon + answeredAt + offsets[i]}, voters)
					earliest, latest, ok := c.Bounds(time.Second)
					require.True(t, ok || i == 1, "two right clocks do not agree")
					require.True(t, !ok || earliest <= noon+time.Second && noon+time.Second <= latest)
				}
			}
		}
	}
}

func TestReadingsThatDoNotCount(t *testing.T) {
	var offset time.Duration
	c, query := newTestClock(&offset)
	reply := epaxos.ClockReply{Query: query, Time: noon}
	c.NoteReply(roundTrip, 2, epaxos.ClockReply{Query: epaxos.ClockQuery{Process: query.Process + 2}, Time: noon}, voters)
	require.False(t, c.IsFresh(roundTrip), "a reply to an earlier process")
	c.NoteReply(roundTrip, 4, reply, voters)
	require.False(t, c.IsFresh(roundTrip), "a reply of a replica that does not vote")
	c.NoteReply(roundTrip, 2, reply, voters)
	c.NoteReply(roundTrip, 3, reply, voters)
	require.True(t, c.IsFresh(time.Second))
	require.False(t, c.IsFresh(readingLifetime), "old replies")
	offset = time.Hour
	require.False(t, c.IsFresh(time.Second), "replies from before the machine was suspended")
}
