package transport

import (
	"maps"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

func TestOnlyComparableLinksHoldBackUsers(t *testing.T) {
	// usersAt returns the result after a second in which two links have sent these KiB in each interval.
	usersAt := func(fast, slow int) (users []string) {
		synctest.Test(t, func(*testing.T) {
			queues := []*queue{newConnectedQueue(8 << 20), newConnectedQueue(8 << 20)}
			for range 4 {
				for _, q := range queues {
					q.push(Flow{Large, "heavy"}, make([]byte, 1<<20))
				}
				time.Sleep(controlInterval)
				for i, kib := range []int{fast, slow} {
					for range kib / 16 {
						queues[i].take(nil, 0, 16<<10)
					}
					queues[i].takeBusyTime()
				}
			}
			queues[1].push(Flow{Small, "light"}, make([]byte, 1000))
			queues[1].push(Flow{Class: Large}, make([]byte, 5<<20)) // for a peer that catches up
			// A hold leaves the fast link idle.
			for range 100 {
				queues[0].takeBusyTime()
			}
			users = backloggedUsers(queues, 1, func(user string) bool { return user != "" })
		})
		return users
	}
	require.Empty(t, usersAt(1024, 1024), "no backlog")
	require.Equal(t, []string{"heavy"}, usersAt(1024, 512))
	require.Empty(t, usersAt(1024, 256), "a poor link must not slow down a quorum")
	require.Empty(t, usersAt(1024, 0), "nor must a peer that hangs")
}

// The windows of a user do not limit its forwarded requests, even on a link that every quorum needs.
func TestTheOnlyLinkHoldsBackUsers(t *testing.T) {
	q := newConnectedQueue(8 << 20)
	q.push(Flow{Small, "heavy"}, make([]byte, 3<<20))
	q.take(nil, 0, 16<<10)
	q.takeBusyTime()
	require.Equal(t, []string{"heavy"}, backloggedUsers([]*queue{q}, 1, func(string) bool { return true }))
}

// Rule U17: the announcements of these commands would fill the memory of the peer long before they fill the queue.
func TestManyShortCommandsAreABacklog(t *testing.T) {
	q := newConnectedQueue(8 << 20)
	for range 1100 {
		q.push(Flow{Small, "heavy"}, make([]byte, 50))
	}
	usersAfterSending := func(bytes int) []string {
		q.take(nil, 0, bytes)
		q.takeBusyTime()
		return backloggedUsers([]*queue{q}, 1, func(string) bool { return true })
	}
	require.Equal(t, []string{"heavy"}, usersAfterSending(1<<10), "violation of boundedness: announcements pile up")
	require.Empty(t, usersAfterSending(16<<10))
}

// twoLinkConn sends to replica 3 over a link of its own.
type twoLinkConn struct {
	*fakeConn
	third *fakeConn
}

func (c twoLinkConn) WriteTo(p []byte, to net.Addr) (int, error) {
	if to.(*net.UDPAddr).Port == 40003 {
		return c.third.WriteTo(p, to)
	}
	return c.fakeConn.WriteTo(p, to)
}

// sendOverTwoLinks lets a user send to two peers for ten seconds unless it is held back. Speeds are bytes per second.
// If crashAt is not 0, the slow peer is unreachable from then on.
func sendOverTwoLinks(
	t *testing.T, fast, slow, bodyBytes int, every, crashAt time.Duration,
) (held time.Duration, queued int64) {
	synctest.Test(t, func(t *testing.T) {
		c, network := newFakeCluster(t, 3)
		network.latency = 10 * time.Millisecond
		discard := func(c *Config) { c.Receive = func(epaxos.ReplicaID, []byte) {} }
		c.startFake(network, 2, discard)
		c.startFake(network, 3, discard)
		slowNetwork := newFakeNet(network.latency)
		slowNetwork.conns = maps.Clone(network.conns)
		one := c.startFake(network, 1, func(c *Config) {
			conn := c.Conn.(*fakeConn)
			c.Conn = twoLinkConn{conn, &fakeConn{net: slowNetwork, addr: conn.addr}}
		})
		<-one.peerUps
		<-one.peerUps
		network.setLink(fakeLink{0, fast, 100 * time.Millisecond})
		slowNetwork.setLink(fakeLink{0, slow, 100 * time.Millisecond})
		const tick = 10 * time.Millisecond
		voters := []wire.Member{{Replica: 1}, {Replica: 2}, {Replica: 3}}
		for now, next := tick, tick; now < 10*time.Second; now += tick {
			if now == crashAt {
				network.setDown("127.0.0.1:40003", true)
				slowNetwork.setDown("127.0.0.1:40003", true)
			}
			if len(one.BackloggedUsers(voters, func(string) bool { return true })) > 0 {
				held += tick
			} else if now >= next {
				one.Send(2, Flow{Large, "user"}, make([]byte, bodyBytes))
				one.Send(3, Flow{Large, "user"}, make([]byte, bodyBytes))
				next = now + every
			}
			time.Sleep(tick)
		}
		queued = one.status(t, 3).QueueBytes
	})
	return held, queued
}

func TestLinkOfHalfTheSpeedKeepsUp(t *testing.T) {
	_, queued := sendOverTwoLinks(t, 2500e3, 1250e3, 20e3, 10*time.Millisecond, 0)
	require.Less(t, queued, int64(DefaultQueueBytes/2))
}

func TestPoorLinkHoldsNobodyForLong(t *testing.T) {
	held, _ := sendOverTwoLinks(t, 12e6, 300e3, 4<<20, 8*time.Second, 0)
	require.Less(t, held, time.Second)
}

// The queue to a crashed voter fills up while its link still seems fast.
func TestCrashedVoterHoldsNobodyForLong(t *testing.T) {
	if testing.Short() {
		t.Skip("sends 120 MB, which is slow with the race detector")
	}
	held, _ := sendOverTwoLinks(t, 50e6, 50e6, 100e3, 10*time.Millisecond, 2*time.Second)
	require.Less(t, held, 200*time.Millisecond, "violation of progress: a crash stops the users of other replicas")
}
