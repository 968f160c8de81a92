package process

import (
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// openSilentSessions opens all sessions and leases that the user may have. They all end at the same moment.
func openSilentSessions(c *rawConn) {
	end := time.Now().Add(8 * time.Second)
	var opening sync.WaitGroup
	for _, kind := range []wire.SessionOpKind{wire.SessionOpen, wire.SessionGrantLease} {
		conn := orExit(dialRaw(c.profile, c.addr, attackerIP))
		opening.Go(func() {
			var a attacker
			for a.failed.Load() == 0 && time.Until(end) > time.Second {
				a.exchange(conn, slices.Repeat([]wire.ClientRequest{sessionOp(epaxos.SessionID{}, kind, time.Until(end))}, 1000))
			}
		})
	}
	opening.Wait()
	time.Sleep(time.Until(end))
}

// sessionBacklog opens sessions and leases that end at once, faster than the service ends them.
var sessionBacklog = []flood{openSteadily(wire.SessionOpen), openSteadily(wire.SessionGrantLease)}

var largestWithoutLeases = commands(1, func(*rawConn) wire.Op { return expensiveTxn(3400, 0, 120, 500) })

func openSteadily(kind wire.SessionOpKind) flood {
	return flood{conns: 1, run: func(a *attacker, addr string) {
		c := orExit(dialRaw(&a.profile, addr, attackerIP))
		for requests := slices.Repeat([]wire.ClientRequest{sessionOp(epaxos.SessionID{}, kind, time.Millisecond)}, 2000); ; {
			failed := a.failed.Load()
			if a.exchange(c, requests); a.failed.Load() > failed {
				time.Sleep(time.Second)
			}
		}
	}}
}
