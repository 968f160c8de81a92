package process

import (
	"fmt"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// leaveLongGaps deletes every other one of some long keys. Reading them displaces the gaps that the store remembers.
func leaveLongGaps(c *rawConn) {
	mustDo(c, snapshotRequest(time.Hour))
	key := func(i int) string { return fmt.Sprintf("a/e/%04d%s", i, randomValue()[:wire.KeyMax-8]) }
	for first := 0; first < 800; first += 40 {
		mustDo(c, command(txn(40, func(i int) wire.Op { return put(key(first+i), 1) })))
		mustDo(c, command(txn(20, func(i int) wire.Op { return wire.Op{Kind: wire.OpDelete, Key: []byte(key(first + 2*i))} })))
	}
}

// inspectLongHistory keeps adding deleted entries to the list of one lease. At times, it makes the store forget where
// they are before the next inspection.
func (a *attacker) inspectLongHistory(addr string) {
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	c.openLease()
	attach := func(prefix string, count int) {
		c.do(command(txn(count, func(i int) wire.Op {
			op := put(fmt.Sprintf("%s%03d", prefix, i), 0)
			op.Lease = c.lease
			return op
		})))
	}
	attach("a/z", 1)
	for round := 1; ; round++ {
		// The lease gets full, so no key is written. Keys at the front of a gap lower its rank.
		if round%200 != 0 {
			attach(fmt.Sprintf("a/m%06d", round), wire.LeaseKeysMax)
		} else {
			attach(fmt.Sprintf("a/b%06d", round), wire.LeaseKeysMax)
			displaceGaps(c)
		}
		mustDo(c, sessionOp(c.lease, wire.SessionInspect, 0))
		a.applied.Add(1)
	}
}

// displaceGaps reads the keys of leaveLongGaps between two saves.
func displaceGaps(c *rawConn) {
	time.Sleep(3 * probeInterval)
	for part := range 8 {
		from, end := fmt.Appendf(nil, "a/e/%02d", part), fmt.Appendf(nil, "a/e/%02d", part+1)
		mustDo(c, read(wire.Stale, wire.Op{Kind: wire.OpRange, Key: from, End: end, Options: wire.RangeCount}))
	}
	time.Sleep(3 * probeInterval)
}
