package process

import (
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks search a large conflict index with ranges that overlap.

func init() {
	attacks = append(attacks,
		attack{oneDown + withPlainVictim + "overlaps", fillIndex(225), []flood{
			{conns: 1, run: sendTogether(1, overlappingRead())},
		}},
		attack{oneDown + withPlainVictim + "disjoint", fillIndex(225), []flood{{conns: 1, run: sendTogether(16, disjointRead())}}},
		// Peers charge no user for these queries, and they never become commands.
		attack{oneDown + withPlainVictim + "queries", fillIndex(225), []flood{
			flood{conns: 2, depth: 16, request: always(disjointRead())}.atFirst(),
		}},
		attack{"wide-queries", nil, []flood{
			{conns: 1, depth: 64, request: always(disjointRead())},
			{conns: 1, depth: 32, request: always(read(wire.Linearizable, txn(1000, func(i int) wire.Op { return get(indexedKey(i)) })))},
		}},
		attack{oneDown + "written-overlaps", fillIndex(215), []flood{{conns: 1, run: (*attacker).writeFourRanges}}},
	)
}

const keysPerGet = 4000

func indexedKey(i int) string {
	return string([]byte{'a', '/', 'k', byte(i >> 16), byte(i >> 8), byte(i)})
}

// fillIndex adds ascending keys to the conflict index, with commands that only read.
func fillIndex(commands int) func(*rawConn) {
	return func(c *rawConn) {
		for n := range commands {
			mustDo(c, command(txn(keysPerGet, func(i int) wire.Op { return get(indexedKey(n*keysPerGet + i)) })))
		}
	}
}

// writeFourRanges grows its window with cheap commands, and then sends commands with four ranges that it does not
// execute. Finding their dependencies counts for no user.
func (a *attacker) writeFourRanges(addr string) {
	const period = 4 * time.Second
	c, err := dialRaw(&a.profile, addr, attackerIP)
	if err != nil { // the replica is down
		return
	}
	defer c.close()
	var burst []wire.ClientRequest
	for n := range 256 {
		op := txn(4, func(i int) wire.Op {
			kind := []wire.OpKind{wire.OpDeleteRange, wire.OpRange}[n%2]
			return wire.Op{Kind: kind, Key: fmt.Appendf(nil, "a/%03d%d", n, i), End: []byte("a0")}
		})
		burst = append(burst, command(wire.Op{Kind: wire.OpTxn, Else: op.Then}))
	}
	for c.quic.Context().Err() == nil {
		for range 6 {
			var cheap []wire.ClientRequest
			for range 32 {
				key := randomKey(16)
				cheap = append(cheap, command(txn(128, func(int) wire.Op { return deleteOf(key) })))
			}
			a.exchange(c, cheap)
		}
		time.Sleep(time.Until(time.Now().Add(period).Truncate(period)))
		a.exchange(c, burst)
	}
}

// rangesRead returns a linearizable read with ranges in all three lists. It executes none of them but the first.
func rangesRead(bounds func(i int) (from, end string)) wire.ClientRequest {
	op := wire.Op{Kind: wire.OpTxn}
	for i := range 3 * wire.RangesMax {
		from, end := bounds(i)
		switch r := (wire.Op{Kind: wire.OpRange, Key: []byte(from), End: []byte(end), Limit: 1}); i % 3 {
		case 0:
			op.Compares = append(op.Compares, wire.Compare{Target: wire.CompareCount, Relation: wire.Less, Key: r.Key, End: r.End})
		case 1:
			op.Then = append(op.Then, r)
		default:
			op.Else = append(op.Else, r)
		}
	}
	return read(wire.Linearizable, op)
}

func overlappingRead() wire.ClientRequest {
	return rangesRead(func(i int) (string, string) { return fmt.Sprintf("a/%03d", i), "a0" })
}

func disjointRead() wire.ClientRequest {
	return rangesRead(func(i int) (string, string) { return indexedKey(i * 2400), indexedKey(i*2400 + 2400) })
}

// sendTogether sends copies of a request to all replicas at the same moments.
func sendTogether(copies int, request wire.ClientRequest) func(*attacker, string) {
	const period = 2 * time.Second
	return func(a *attacker, addr string) {
		c, err := dialRaw(&a.profile, addr, attackerIP)
		if err != nil { // the replica is down
			return
		}
		defer c.close()
		a.connects.Add(1)
		requests := slices.Repeat([]wire.ClientRequest{request}, copies)
		for c.quic.Context().Err() == nil {
			time.Sleep(time.Until(time.Now().Add(period).Truncate(period)))
			a.exchange(c, requests)
		}
	}
}
