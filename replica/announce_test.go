package replica_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Rule X15: a command that is still under way only delays those on its keys.
func TestCommandUnderWayOnlyDelaysItsKeys(t *testing.T) {
	c := newTestCluster(t, 3)
	var late epaxos.PreAccept
	c.drop = func(e epaxos.Envelope) bool {
		m, ok := e.Message.(epaxos.PreAccept)
		if ok = ok && e.To == 3 && m.ID.Replica == 1 && m.ID.Slot == 1; ok {
			late = m
		}
		return ok
	}
	deliver := func(m epaxos.Message) {
		c.nodes[2].Deliver(c.now, 1, wire.FrameHeader(c.nodes[0].LogPosition()), []epaxos.Message{m})
		c.runFor(0)
	}
	c.put(0, "large", "1")
	c.runFor(0)
	c.put(0, "small", "1")
	c.runFor(0)
	otherKey := c.readAndRun(2, "small", wire.Linearizable, wire.ReadToken{})
	sameKey := c.readAndRun(2, "large", wire.Linearizable, wire.ReadToken{})
	write := c.put(2, "small", "1")
	c.runFor(0)
	require.NotContains(t, c.answers, otherKey)
	require.NotContains(t, c.answers, write)

	announcement, ok := c.nodes[0].Announcement(late)
	require.True(t, ok)
	deliver(announcement)
	c.mustAnswer(write)
	require.Equal(t, "1", c.resultValue(otherKey))
	require.NotContains(t, c.answers, sameKey)

	deliver(late)
	require.Equal(t, "1", c.resultValue(sameKey))
}

func TestAnnouncementsAreShort(t *testing.T) {
	c := newTestCluster(t, 1)
	c.setUser(wire.User{Name: "app", Read: []string{""}, Write: []string{"a/", "m/", "z/"}})
	session := epaxos.Access{Mode: epaxos.Read, Space: epaxos.SpaceSession, Key: sessionOf(1).Key()}
	footprint := epaxos.Footprint{session}
	for i := range 100 {
		key := fmt.Sprint([]string{"a/", "z/"}[i%2], i, strings.Repeat("x", 1000))
		footprint = append(footprint, epaxos.Access{Mode: epaxos.Write, Key: key})
	}
	announce := func(r epaxos.Request) (epaxos.Announcement, bool) {
		return c.nodes[0].Announcement(epaxos.PreAccept{Command: &epaxos.Command{Requests: []epaxos.Request{r}, Footprint: footprint}})
	}
	for _, r := range []epaxos.Request{{User: "app"}, {OnBehalfOf: "app"}} {
		a, ok := announce(r)
		require.True(t, ok)
		require.Equal(t, epaxos.Footprint{
			session, {Mode: epaxos.Write, Range: true, Key: "a/", End: "a0"}, {Mode: epaxos.Write, Range: true, Key: "z/", End: "z0"},
		}, a.Footprint)
	}
	_, ok := announce(epaxos.Request{User: wire.FirstUser})
	require.False(t, ok)

	footprint = slices.DeleteFunc(footprint, func(a epaxos.Access) bool { return strings.HasPrefix(a.Key, "z/") })
	a, ok := announce(epaxos.Request{OnBehalfOf: "removed"})
	require.True(t, ok, "violation of progress: the end of a revoked lease is not announced")
	require.Equal(t, epaxos.Footprint{session, {Mode: epaxos.Write, Range: true, Key: "a/", End: "a0"}}, a.Footprint)

	footprint = footprint[1:2]
	for _, length := range []int{1000, 150} {
		footprint[0].Key = footprint[0].Key[:length]
		c.setUser(wire.User{Name: "long", Write: []string{footprint[0].Key}})
		a, _ = announce(epaxos.Request{User: "long"})
		require.Equal(t, min(length, 256), a.Footprint.Size(), "violation of boundedness: with a prefix of %d bytes", length)
	}

	prefix := strings.Repeat("x", 128)
	c.setUser(wire.User{Name: "mixed", Write: []string{prefix, "a"}})
	footprint = epaxos.Footprint{{Mode: epaxos.Write, Key: prefix}, {Mode: epaxos.Write, Key: "a1"}, {Mode: epaxos.Write, Key: "a2"}}
	a, _ = announce(epaxos.Request{User: "mixed"})
	require.Len(t, a.Footprint, 2, "violation of boundedness: a long prefix keeps short keys in the announcement")
}

// An empty transaction has a slot, too, and can wait behind the backlog of its user.
func TestCommandWithoutKeysIsAnnounced(t *testing.T) {
	c := newTestCluster(t, 3)
	c.drop = func(e epaxos.Envelope) bool {
		m, ok := e.Message.(epaxos.PreAccept)
		if !ok || len(m.Command.Footprint) > 0 {
			return false
		}
		e.Message, ok = c.nodes[0].Announcement(m)
		require.True(t, ok)
		c.send(0, []epaxos.Envelope{e})
		return true
	}
	c.propose(0, epaxos.Request{Payload: wire.AppendOp(nil, &wire.Op{Kind: wire.OpTxn})}, nil)
	c.put(0, "k", "1")
	c.runFor(0)
	require.Equal(t, "1", c.resultValue(c.readAndRun(2, "k", wire.Linearizable, wire.ReadToken{})))
}

func TestCommandWithAllPrefixesAndLeasesIsAnnounced(t *testing.T) {
	var prefixes []string
	var footprint epaxos.Footprint
	for i := range 2 * wire.PrefixesMax {
		prefixes = append(prefixes, fmt.Sprint(i, "/", strings.Repeat("x", 500)))
		for _, mode := range []epaxos.Mode{epaxos.Read, epaxos.Add, epaxos.Write} {
			footprint = append(footprint, epaxos.Access{Mode: mode, Key: prefixes[i]})
		}
	}
	for i := range 2 * wire.TxnLeaseOpsMax {
		lease := epaxos.SessionID{byte(i), byte(i >> 8)}
		footprint = append(footprint, epaxos.Access{Mode: epaxos.Read, Space: epaxos.SpaceSession, Key: lease.Key()})
	}
	c := newTestCluster(t, 1)
	c.setUser(wire.User{Name: "app", Write: prefixes[:wire.PrefixesMax], Read: prefixes[wire.PrefixesMax:]})
	command := &epaxos.Command{Requests: []epaxos.Request{{User: "app"}}, Footprint: footprint}
	a, ok := c.nodes[0].Announcement(epaxos.PreAccept{Command: command})
	require.True(t, ok, "violation of progress: other users wait for an unknown slot")
	require.False(t, a.Footprint.Interferes(epaxos.Footprint{{Mode: epaxos.Write, Key: "1/other"}}))
	require.True(t, a.Footprint.Interferes(footprint[:1]), "violation of linearizability: a read may pass the command")
}

func TestPrefixesDoNotMakeAnAnnouncementTooLong(t *testing.T) {
	const announcementBytesMax = 49 << 10
	prefix := strings.Repeat("a", 127)
	var footprint epaxos.Footprint
	for _, key := range []string{prefix + "a1", prefix + "a2", prefix + "b"} {
		footprint = append(footprint, epaxos.Access{Mode: epaxos.Write, Key: key})
	}
	revoked := strings.Repeat("z", announcementBytesMax-footprint.Size())
	footprint = append(footprint, epaxos.Access{Mode: epaxos.Write, Key: revoked})
	c := newTestCluster(t, 1)
	c.setUser(wire.User{Name: "app", Write: []string{prefix + "a", prefix + "b"}})
	command := &epaxos.Command{Requests: []epaxos.Request{{User: "app"}}, Footprint: footprint}
	a, ok := c.nodes[0].Announcement(epaxos.PreAccept{Command: command})
	require.True(t, ok)
	require.False(t, a.Footprint.Interferes(epaxos.Footprint{{Mode: epaxos.Write, Key: "other"}}),
		"violation of progress: all users wait for the command")
}
