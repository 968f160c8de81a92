package process

import (
	"fmt"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Each attempt at an interrupted command repeats its other work (rule X14). These attacks try to avoid the pauses
// between the attempts.

func init() {
	attacks = append(attacks,
		attack{"repeated-work", prepareRepeats, []flood{commands(1, func(*rawConn) wire.Op { return shortRepeatedTxn(3500) })}},
		attack{"repeats-before-expiries", prepareRepeats, []flood{{conns: 1, run: (*attacker).repeatBeforeExpiries}}},
		attack{"repeats-before-commands", prepareRepeats, []flood{{conns: 1, run: (*attacker).repeatBeforeCommands}}},
	)
}

// comparedValues is a number of values in the value log that just exceeds the cache.
const comparedValues = 1000

func tinyKey(group byte, i int) string { return string([]byte{'a', '/', group + byte(i>>8), byte(i)}) }

// prepareRepeats writes the compared values, and leaves deleted keys in runs that are too short for the cache of gaps.
func prepareRepeats(c *rawConn) {
	mustDo(c, snapshotRequest(time.Hour))
	for first := 0; first < comparedValues; first += 100 {
		mustDo(c, command(txn(100, func(i int) wire.Op { return put(tinyKey(0, first+i), 2041) })))
	}
	deleteKeys(120_000, 30)(c)
	time.Sleep(2 * time.Second)
}

// shortRepeatedTxn has fewer than 1,024 accesses and less than 128 KiB. It reads 7 MiB, and ends with a long scan.
func shortRepeatedTxn(adds int) wire.Op {
	op := txn(adds, func(i int) wire.Op {
		return wire.Op{Kind: wire.OpAdd, Key: []byte(tinyKey(8, i%16)), Delta: 1, Expiry: wire.Expiry{TTLMillis: uint64(100_000 + i)}}
	})
	for i := range 3800 {
		op.Compares = append(op.Compares, wire.Compare{
			Target: wire.CompareValue, Relation: wire.NotEqual, Key: []byte(tinyKey(0, i%comparedValues)),
		})
	}
	op.Then = append(op.Then, wire.Op{Kind: wire.OpRange, Key: []byte("a/d/"), End: []byte("a/d0"), Options: wire.RangeCount})
	return op
}

// largeRepeatedTxn is expensive in each attempt, and interferes with the keys in a/t/.
func largeRepeatedTxn() wire.ClientRequest {
	op, short := expensiveTxn(2950, 0, 100, 0), shortRepeatedTxn(0)
	op.Compares, op.Then = short.Compares[:3450], append(op.Then, short.Then...)
	op.Else = []wire.Op{{Kind: wire.OpRange, Key: []byte("a/t/"), End: []byte("a/t0")}}
	return command(op)
}

const repeatInterval = 5 * time.Second

// repeatBeforeExpiries gives all leaders a large transaction at once, and lets keys expire that must wait for it.
func (a *attacker) repeatBeforeExpiries(addr string) {
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	for {
		request, next := largeRepeatedTxn(), time.Now().Add(repeatInterval).Truncate(repeatInterval)
		time.Sleep(time.Until(next))
		if addr == a.profile.Endpoints[0] {
			a.exchange(c, []wire.ClientRequest{command(txn(100, func(i int) wire.Op {
				expiring := put(fmt.Sprint("a/t/", i), 0)
				expiring.Expiry.TTLMillis = uint64(550 + 20*i)
				return expiring
			}))})
		}
		time.Sleep(time.Until(next.Add(500 * time.Millisecond)))
		a.exchange(c, []wire.ClientRequest{request})
	}
}

// repeatBeforeCommands gives two leaders a large transaction at once. The first leader adds enough short commands
// behind them to fill their sequence.
func (a *attacker) repeatBeforeCommands(addr string) {
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	for {
		request, next := largeRepeatedTxn(), time.Now().Add(repeatInterval).Truncate(repeatInterval)
		time.Sleep(time.Until(next))
		if addr != a.profile.Endpoints[0] {
			a.exchange(c, []wire.ClientRequest{request})
			continue
		}
		const commandCount = 200
		time.Sleep(30 * time.Millisecond)
		for i := range commandCount { // single puts would be packed if they arrived together
			c.send(command(put(fmt.Sprint("a/t/", i), 0)))
			time.Sleep(time.Millisecond)
		}
		for range commandCount {
			orExit(c.receive())
		}
	}
}
