package process

import (
	"math/rand/v2"
	"strings"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

func init() {
	attacks = append(attacks, attack{"costly-attempts", func(c *rawConn) { openManyLeases(c); prepareRepeats(c) }, []flood{
		{conns: 1, run: (*attacker).sendCostlyBursts},
		{conns: 1, depth: 16, request: always(read(wire.Stale, txn(8, func(int) wire.Op { return countAmongDeleted(0) })))},
	}})
}

func countAmongDeleted(limit uint64) wire.Op {
	return wire.Op{Kind: wire.OpRange, Key: []byte("a/d/"), End: []byte("a/d0"), Limit: limit, Options: wire.RangeCount}
}

// sendCostlyBursts sends two costlyTxns to each replica at the same moments.
func (a *attacker) sendCostlyBursts(addr string) {
	const period = 3 * time.Second
	for c := orExit(dialRaw(&a.profile, addr, attackerIP)); ; {
		requests := []wire.ClientRequest{command(costlyTxn()), command(costlyTxn())}
		time.Sleep(time.Until(time.Now().Add(period).Truncate(period)))
		a.exchange(c, requests)
	}
}

// costlyTxn mixes comparisons of large values, puts with leases and short scans. It ends with a long scan, each
// interruption of which repeats all of this.
func costlyTxn() wire.Op {
	op := txn(4000, func(int) wire.Op { return put("a/"+strings.Repeat("q", 108)+randomKey(16), 0) })
	for i := range op.Then {
		p := &op.Then[i]
		switch p.Expiry.TTLMillis = 1500; {
		case i%32 == 31:
			*p = countAmongDeleted(1)
		case i < 512:
			p.Lease = manyLeases[rand.IntN(len(manyLeases))]
		case i >= 2560:
			p.Key = op.Then[i-2048].Key
		}
	}
	repeated := shortRepeatedTxn(0)
	op.Compares, op.Then = repeated.Compares[:3200], append(op.Then, repeated.Then...)
	return op
}
