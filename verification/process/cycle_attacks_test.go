package process

import (
	"fmt"
	"io"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// These floods keep one dependency cycle growing without filling the window of a key.
var (
	// Each empty transaction overtakes a keep-alive and leaves a gap, which the token of a new watch must contain.
	sessionCycle = steadily(2*time.Millisecond, func(time.Time) []wire.ClientRequest {
		return []wire.ClientRequest{sessionOp(epaxos.SessionID{1}, wire.SessionKeepAlive, 0), command(txn(0, nil))}
	})
	// These puts join sessionCycle, and slow down its commits with -mbits=20.
	valuesInCycle = commands(16, func(*rawConn) wire.Op {
		op := put(randomKey(16), 30<<10)
		op.Lease = epaxos.SessionID{1}
		return op
	})
	// Each transaction shares a key with its neighbours in time.
	keyCycle = steadily(20*time.Millisecond, func(now time.Time) []wire.ClientRequest {
		first := int(now.UnixMilli() / 100)
		return []wire.ClientRequest{command(txn(2, func(i int) wire.Op { return deleteOf(fmt.Sprint("a/", first+i)) }))}
	})
)

// steadily sends requests to each replica at a fixed rate, and ignores the responses.
func steadily(interval time.Duration, requests func(now time.Time) []wire.ClientRequest) flood {
	return flood{conns: 1, run: func(a *attacker, addr string) {
		c := orExit(dialRaw(&a.profile, addr, attackerIP))
		defer c.close()
		go func() { _, _ = io.Copy(io.Discard, c.stream) }() // send fails too
		for now := range time.Tick(interval) {
			if c.send(requests(now)...) != nil {
				return
			}
		}
	}}
}
