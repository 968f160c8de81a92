package process

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// These attacks make the conflict index expensive to sweep.

func init() {
	attacks = append(attacks,
		attack{withOutage + "sweep", nil, []flood{rangesDuringOutage(1400), keysAfterOutage}},
		attack{withCrashes + "ranges", nil, []flood{unusedRanges(24)}},
	)
}

var neverHolds = wire.Compare{Target: wire.CompareVersion, Relation: wire.Equal, Version: 9, Key: []byte("a/none")}

// unusedRanges adds disjoint ranges with a common prefix to the conflict index, and executes none of them.
func unusedRanges(boundBytes int) flood {
	prefix := "a/" + strings.Repeat("p", boundBytes-16)
	return commands(4, func(*rawConn) wire.Op {
		op := txn(wire.RangesMax-1, func(int) wire.Op {
			key := fmt.Sprintf("%s%012x", prefix, rand.Uint64()>>16)
			return wire.Op{Kind: wire.OpDeleteRange, Key: []byte(key), End: []byte(key + "0")}
		})
		op.Compares = []wire.Compare{neverHolds}
		for range wire.RangesMax - 16 {
			key := fmt.Sprintf("%s%012x", prefix, rand.Uint64()>>16)
			op.Compares = append(op.Compares,
				wire.Compare{Target: wire.CompareCount, Relation: wire.Less, Key: []byte(key), End: []byte(key + "0")})
		}
		return op
	})
}

// withOutage begins the names of attacks during which the third replica is down once, as in a reboot.
const (
	withOutage   = "outage-"
	outageLength = 12 * time.Second
)

func restartAfterOutage(t *testing.T, r *cluster.Replica, after time.Duration) {
	require.NoError(t, r.Kill())
	time.Sleep(outageLength)
	require.NoError(t, r.Start(t.Context()))
	time.Sleep(after)
}

// rangesDuringOutage leaves ranges in the conflict index, which must be too few for a renewal.
func rangesDuringOutage(commandsMax int64) flood {
	var count atomic.Int64
	began, ranges := time.Now(), unusedRanges(17)
	return flood{conns: 2, run: func(a *attacker, addr string) {
		if addr != a.profile.Endpoints[2] {
			c := orExit(dialRaw(&a.profile, addr, attackerIP))
			for time.Since(began) < outageLength && count.Add(1) <= commandsMax {
				a.exchange(c, []wire.ClientRequest{ranges.request(c)})
			}
		}
		select {}
	}}
}

// keysAfterOutage adds many cheap entries to the conflict index in the same tick. Each pays for
// sweeping old ones.
var keysAfterOutage = func() flood {
	const period = 500 * time.Millisecond
	began := time.Now()
	return flood{conns: 1, run: func(a *attacker, addr string) {
		if addr == a.profile.Endpoints[2] {
			select {}
		}
		c := orExit(dialRaw(&a.profile, addr, attackerIP))
		for time.Sleep(time.Until(began.Add(outageLength))); ; {
			requests := requestsOf(5, func(i int) wire.ClientRequest {
				count, op := 1000, deleteOf // not large (rule X13)
				if i == 0 {
					count, op = 3999, get
				}
				unused := txn(count, func(int) wire.Op { return op(randomKey(16)) })
				unused.Compares = []wire.Compare{neverHolds}
				if i == 0 {
					return read(wire.Linearizable, unused)
				}
				return command(unused)
			})
			time.Sleep(time.Until(time.Now().Add(period).Truncate(period)))
			a.exchange(c, requests)
		}
	}}
}()
