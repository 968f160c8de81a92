package process

import (
	"fmt"
	"strings"

	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks send long reads whose ranges all cover the same unsaved writes. Finding these writes comes before the
// first access to the store, so it does not yield.

func init() {
	attacks = append(attacks,
		attack{"overlapping-reads", nil, overlappingReads(0, 200)},
		attack{"long-overlapping-reads", nil, overlappingReads(120, 80)},
	)
}

// overlappingRanges has as many different ranges as possible. Each contains all keys that begin with prefix and "5".
func overlappingRanges(prefix string) wire.Op {
	ranges := txn(3*wire.RangesMax, func(i int) wire.Op {
		return wire.Op{Kind: wire.OpRange, Key: fmt.Appendf(nil, "%s0%03d", prefix, i), End: []byte(prefix + "9"), Limit: 1}
	}).Then
	op := wire.Op{Kind: wire.OpTxn, Then: ranges[:wire.RangesMax], Else: ranges[wire.RangesMax : 2*wire.RangesMax]}
	for _, r := range ranges[2*wire.RangesMax:] {
		op.Compares = append(op.Compares, wire.Compare{Target: wire.CompareCount, Relation: wire.Less, Key: r.Key, End: r.End})
	}
	return op
}

func overlappingReads(prefixBytes, depth int) []flood {
	const keysPerTxn, txns = 250, 15 // too few for an early save
	prefix := "a/" + strings.Repeat("p", prefixBytes)
	op := overlappingRanges(prefix)
	var requests []wire.ClientRequest
	for n := range txns {
		requests = append(requests, command(txn(keysPerTxn, func(i int) wire.Op {
			return put(fmt.Sprintf("%s5%04d", prefix, n*keysPerTxn+i), 0)
		})))
	}
	return []flood{
		{conns: 1, depth: depth, request: always(read(wire.Stale, op))},
		{conns: 1, firstOnly: true, run: func(a *attacker, addr string) {
			for c := orExit(dialRaw(&a.profile, addr, attackerIP)); ; {
				a.exchange(c, requests)
			}
		}},
	}
}
