package process

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks make a replica propose commands by itself: deferred attempts (rule X12), and reads (rule Q2).

func init() {
	attacks = append(attacks,
		attack{"read-commands", nil, []flood{hotAdds, invalidatedReads}},
		attack{"triple-deferrals", putLargeValue, []flood{tripleDeferrals}},
		attack{"deferral-bursts", putLargeValue, []flood{{conns: 1, run: (*attacker).burstDeferrals}}},
		attack{
			"reproposed-shares", putLargeValueAndPin, append([]flood{tripleDeferrals, hotAdds, invalidatedReads}, allShares...),
		},
	)
}

var (
	hotAdds = commands(16, func(*rawConn) wire.Op { return wire.Op{Kind: wire.OpAdd, Key: []byte("a/n"), Delta: 1} })
	// Together with hotAdds, invalidatedReads become commands after three attempts.
	invalidatedReads = flood{conns: 2, depth: 256, request: always(read(wire.Linearizable, wire.Op{
		Kind: wire.OpTxn, Compares: []wire.Compare{{
			Target: wire.CompareValue, Relation: wire.Equal, Key: []byte("a/n"), Value: make([]byte, 8100),
		}},
	}))}
	unusedValue = make([]byte, 230<<10)
	// tripleDeferrals read so much that they need three attempts, each of which replicates unusedValue.
	tripleDeferrals = commands(8, func(*rawConn) wire.Op {
		op := txn(1, func(int) wire.Op { return put(randomKey(16), 1) })
		differs := wire.Compare{Target: wire.CompareValue, Relation: wire.NotEqual, Key: []byte("a/large")}
		op.Compares = slices.Repeat([]wire.Compare{differs}, 5)
		op.Else = []wire.Op{{Kind: wire.OpPut, Key: op.Then[0].Key, Value: unusedValue}}
		return op
	})
)

// burstDeferrals takes the whole share of recent commands at all leaders at once, and rests in between.
func (a *attacker) burstDeferrals(addr string) {
	const period = 2 * time.Second
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	for {
		var batch []wire.ClientRequest
		for range 60 {
			batch = append(batch, tripleDeferrals.request(c))
		}
		time.Sleep(time.Until(time.Now().Add(period).Truncate(period)))
		a.exchange(c, batch)
	}
}
