package process

import (
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks prolong the quiescence before the regular comparison (rule L17), with two commands on a narrow link.
// The queries of longKeyGets take half of this link.
func init() {
	beforeComparisons := func(longKeyCount int) flood {
		return flood{conns: 1, firstOnly: true, run: func(a *attacker, addr string) {
			probe := orExit(dialRaw(&a.profile, addr, attackerIP))
			second := orExit(dialRaw(&a.profile, a.profile.Endpoints[1], attackerIP))
			for ; ; time.Sleep(1500 * time.Millisecond) {
				requests := mostBytesInFlight(longKeyCount)
				time.Sleep(time.Until(nextComparison(probe).Add(-400 * time.Millisecond)))
				a.exchange(second, requests)
			}
		}}
	}
	attacks = append(attacks,
		attack{withComparisons + "link-windows", nil, []flood{beforeComparisons(0), longKeyGets.atSecond()}},
		attack{withComparisons + "link-deadline", nil, []flood{beforeComparisons(125), longKeyGets.atSecond()}},
	)
}

// mostBytesInFlight returns two requests of 6 MiB that write nothing. The first is a read that becomes a command, so
// they have different windows. Keys cross a link twice.
func mostBytesInFlight(longKeyCount int) []wire.ClientRequest {
	large := wire.Compare{Target: wire.CompareValue, Relation: wire.Equal, Key: []byte("a/"), Value: randomValue()[:960<<10]}
	gets := txn(5, func(int) wire.Op { return get(randomKey(4000)) })
	gets.Compares = []wire.Compare{large, large}
	values := txn(4, func(int) wire.Op { return put(randomKey(16), (1020-longKeyCount)<<10) })
	keys := txn(longKeyCount, func(int) wire.Op { return put(randomLongKey(), 0) })
	puts := wire.Op{Kind: wire.OpTxn, Else: append(values.Then, keys.Then...)}
	return []wire.ClientRequest{read(wire.Linearizable, gets), command(puts)}
}
