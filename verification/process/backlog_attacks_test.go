package process

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// These attacks give a voter a backlog that is expensive to order.

// withBacklog begins the names of attacks whose preparation runs while the third replica is down.
const withBacklog = "backlog-"

func init() {
	attacks = append(attacks,
		attack{withBacklog + "search", searchBacklog{count: 3000, waits: true}.prepare, nil},
		attack{withBacklog + "search-control", searchBacklog{count: 3000}.prepare, nil},
		attack{"one-voter-searches", fillCacheOfOneVoter, []flood{
			scansAtOneVoter, {conns: 1, firstOnly: true, run: (*attacker).sendOvertakingExpiries},
		}},
	)
}

// searchBacklog gives the first leader count narrow commands, then count wide ones, and then one that depends on all
// wide ones. They wait for the end of the longer column of the second leader, and wake in the opposite order. A single
// search then compares each wide command with each narrow one.
type searchBacklog struct {
	count int
	waits bool // without it, the same commands do not depend on the second leader
}

func (s searchBacklog) prepare(first *rawConn) {
	second := orExit(dialRaw(first.profile, first.profile.Endpoints[1], attackerIP))
	sendAll := func(c *rawConn, count int, op func(n int) wire.Op) {
		for part := range slices.Chunk(requestsOf(count, func(n int) wire.ClientRequest { return command(op(n)) }), 200) {
			mustDo(c, part...)
		}
	}
	sendAll(second, 3*s.count, func(n int) wire.Op { return get(fmt.Sprint("a/f", n)) }) // each is an instance
	for _, marker := range []string{"a/m1", "a/m2", "a/m3"} {
		if !s.waits {
			marker += "-"
		}
		mustDo(second, command(put(marker, 0)))
	}
	unused := func(marker string, n, keyCount int, more ...wire.Op) wire.Op {
		op := txn(keyCount, func(i int) wire.Op { return deleteOf(fmt.Sprintf("a/%06d%02d", n, i)) })
		op.Then, op.Compares = append(op.Then, more...), []wire.Compare{neverHolds}
		op.Compares[0].Key = []byte(marker)
		return op
	}
	shared := wire.Op{Kind: wire.OpDeleteRange, Key: []byte("a/x"), End: []byte("a/y")}
	sendAll(first, s.count, func(n int) wire.Op { return unused("a/m3", n, 15) })
	sendAll(first, s.count, func(n int) wire.Op { return unused("a/m2", s.count+n, 14, shared) })
	mustDo(first, command(unused("a/m1", 0, 0, shared)))
}

// restartAndTime starts a replica, and measures how long it takes to serve the victim, and to answer at all.
func restartAndTime(t *testing.T, r *cluster.Replica, victim *profile.Profile, outage time.Duration) {
	const patience, documented = 2 * time.Minute, 15 * time.Second // rule L18
	require.NoError(t, r.Start(t.Context()))
	began, silence, served := time.Now(), time.Duration(0), 0
	var servedAfter time.Duration
	for answeredAt := began; served < 10 && time.Since(began) < patience; time.Sleep(probeInterval) {
		conn, err := dialRaw(victim, r.Addr, victimIP)
		if err != nil {
			continue
		}
		_ = conn.send(command(put("v/back", 8))) // receive fails too
		response, err := conn.receive()
		if conn.close(); err != nil {
			continue
		}
		silence, answeredAt = max(silence, time.Since(answeredAt)), time.Now()
		if served++; response.Code != wire.CodeOK {
			served = 0
		} else if served == 1 {
			servedAfter = time.Since(began)
		}
	}
	t.Logf("after an outage of %.1f s, replica %d serves after %.1f s; its longest time without any answer was %.1f s",
		outage.Seconds(), r.ID, servedAfter.Seconds(), silence.Seconds())
	assert.Equal(t, 10, served)
	assert.Less(t, servedAfter, documented+victimDelayMax)
	assert.Less(t, silence, 5*victimDelayMax)
}

// sendOvertakingExpiries sends rounds of narrow commands, wide commands, and a key with a TTL in their range. It needs no
// outage. An expiry has its own turns (rule X13), so at a voter that is a little behind, its search overtakes the narrow
// commands, and compares each of them with each wide one.
func (a *attacker) sendOvertakingExpiries(addr string) {
	const narrowCount, wideCount = 1000, 1000
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	unused := func(kind wire.OpKind, n, keyCount int, more ...wire.Op) wire.ClientRequest {
		op := txn(keyCount, func(i int) wire.Op { return wire.Op{Kind: kind, Key: fmt.Appendf(nil, "a/k%035d%02d", n, i)} })
		op.Then, op.Compares = append(op.Then, more...), []wire.Compare{neverHolds}
		return command(op)
	}
	for round := 0; ; round++ {
		first, key := round*(narrowCount+wideCount), fmt.Sprintf("a/x%06d", round)
		a.exchange(c, requestsOf(narrowCount, func(n int) wire.ClientRequest { return unused(wire.OpDelete, first+n, 15) }))
		a.exchange(c, []wire.ClientRequest{command(put(key, 0))}) // so that the dependencies of the wide ones reach here

		// Rule X16 does not hold back commands that only read. More than 16 at a time would be combined.
		shared := wire.Op{Kind: wire.OpRange, Key: []byte(key), End: []byte(key + "0")}
		wide := requestsOf(wideCount, func(n int) wire.ClientRequest { return unused(wire.OpGet, first+narrowCount+n, 14, shared) })
		for part := range slices.Chunk(wide, 16) {
			a.exchange(c, part)
		}
		last := put(key, 0)
		last.Expiry.TTLMillis = 1
		a.exchange(c, []wire.ClientRequest{command(last)})
	}
}
