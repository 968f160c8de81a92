package process

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

func init() {
	attacks = append(attacks,
		attack{"large-tables", buildLargeTables, []flood{spanLargeTables(), unread.atFirst(), futureReads.atFirst()}})
}

// buildLargeTables gives each of several keys as many versions as a snapshot may keep. Badger cannot split their tables.
func buildLargeTables(c *rawConn) {
	const keyCount, versionCount = 22, 1500
	putLargeValue(c)
	holdSessionsAndTimers(c)
	var conns []*rawConn
	for _, addr := range c.profile.Endpoints {
		conns = append(conns, orExit(dialRaw(c.profile, addr, attackerIP)))
	}
	key := func(i int) string { return fmt.Sprintf("a/h%02d", i) }
	mustDo(c, command(txn(keyCount, func(i int) wire.Op { return put(key(i), 2036) })))
	mustDo(c, snapshotRequest(time.Hour))
	rewrite := command(txn(keyCount, func(i int) wire.Op { return wire.Op{Kind: wire.OpAppend, Key: []byte(key(i))} }))
	for i := range versionCount {
		mustDo(conns[i%len(conns)], rewrite)
		mustDo(conns[i%len(conns)], snapshotRequest(time.Millisecond)) // it causes a save
	}
}

// spanLargeTables writes outwards on both sides of these tables, so that the oldest table above them spans them all.
func spanLargeTables() flood {
	var count atomic.Int64
	return commands(4, func(*rawConn) wire.Op {
		return txn(48, func(int) wire.Op {
			n := count.Add(1)
			i := n/12_000*2000 + n%2000
			op := put(fmt.Sprintf("a/z%010d", i), 2000)
			if i%2 == 0 {
				op = put(fmt.Sprintf("a/a%010d", 5_000_000_000-i), 2000)
			}
			if n%12_000 >= 2000 { // a further version costs nothing in the log, which counts for the snapshot
				op.Kind, op.Value = wire.OpAppend, nil
			}
			return op
		})
	})
}

// holdSessionsAndTimers fills two shares that stay full without further requests.
func holdSessionsAndTimers(c *rawConn) {
	a := attacker{profile: *c.profile}
	for range 30 {
		a.holdSessions(c.addr)
	}
	for range 180 {
		c.send(longTTLs.request(c))
		c.receive()
	}
}
