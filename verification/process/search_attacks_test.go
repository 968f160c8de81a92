package process

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// A search of the graph compares each command that has a range with all other pending ones, access by access.

func init() {
	attacks = append(attacks,
		attack{"wide-searches", nil, []flood{
			commands(8, func(*rawConn) wire.Op { return wideInCycle(true) }),
			{conns: 1, depth: 16, request: func(*rawConn) wire.ClientRequest { return read(wire.Linearizable, wideInCycle(false)) }},
			commands(128, func(*rawConn) wire.Op { return narrowInCycle() }),
		}},
		attack{"wide-search-bursts", nil, []flood{{conns: 1, run: (*attacker).sendWideBursts}}},
	)
}

func similarKey() string { return fmt.Sprintf("a/%s%08x", strings.Repeat("p", 22), rand.Uint32()) }

// narrowInCycle has 16 accesses, of which only the last one interferes with others. It writes nothing.
func narrowInCycle() wire.Op {
	ops := txn(15, func(int) wire.Op { return put(similarKey(), 0) }).Then
	ops[0].Lease = epaxos.SessionID{1}
	return wire.Op{Kind: wire.OpTxn, Else: ops}
}

func wideInCycle(writes bool) wire.Op {
	op := narrowInCycle()
	op.Else[1] = wire.Op{Kind: wire.OpDeleteRange, Key: []byte("a/z"), End: []byte("a/z0")}
	if !writes {
		op.Else = txn(16, func(int) wire.Op { return get(similarKey()) }).Then
		op.Else[1] = wire.Op{Kind: wire.OpRange, Key: []byte("a/z"), End: []byte("a/z0")}
	}
	return op
}

// sendWideBursts lets its window grow, and then gives all leaders their parts of a cycle at the same moment.
func (a *attacker) sendWideBursts(addr string) {
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	for {
		var warmUp, burst []wire.ClientRequest
		for range 400 {
			warmUp = append(warmUp, command(txn(32, func(int) wire.Op { return get("a/" + addr) })))
		}
		mustDo(c, warmUp...)
		for range 200 {
			burst = append(burst, command(narrowInCycle()))
		}
		for range 16 {
			burst = append(burst, command(wideInCycle(true)), read(wire.Linearizable, wideInCycle(false)))
		}
		for range 500 {
			burst = append(burst, command(narrowInCycle()))
		}
		time.Sleep(time.Until(time.Now().Add(4 * time.Second).Truncate(3 * time.Second)))
		mustDo(c, burst...)
		a.applied.Add(int64(len(burst)))
	}
}
