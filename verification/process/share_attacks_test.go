package process

import (
	"context"
	"flag"
	"io"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

var (
	victimSteadyFlag = flag.String("victim-steady", "", "the victim of TestIsolation also keeps sending this kind of -victim-bursts")
	steadyRateFlag   = flag.Int("steady-rate", 50, "the requests of -victim-steady per second, at the first replica")
)

// These attacks take from a busy victim, and need almost no processor time.
func init() {
	// With an M of 256 MiB, this takes most of the recent commands.
	large := txn(120, func(int) wire.Op { return get(randomKey(4000)) })
	large.Compares = []wire.Compare{{Target: wire.CompareValue, Relation: wire.Equal, Key: []byte("a/"), Value: make([]byte, 700<<10)}}
	// Each of these counts as more than a whole share, although its puts never run.
	costly := commands(4, func(*rawConn) wire.Op {
		return wire.Op{Kind: wire.OpTxn, Else: txn(40, func(int) wire.Op {
			op := put(randomKey(1000), 32<<10)
			op.Lease = epaxos.SessionID([]byte(randomKey(16)))
			return op
		}).Then}
	})
	attacks = append(attacks,
		attack{"costly-commands", nil, []flood{costly.atFirst()}},
		attack{"recent-reads", nil, []flood{{conns: 1, depth: 4, firstOnly: true, request: always(read(wire.Linearizable, large))}}},
		attack{"pretended-delay", nil, []flood{{conns: 1, depth: 1, firstOnly: true, request: futureReads.request}}},
	)
}

// sendSteadily sends the requests of -victim-steady, like writeSteadily.
func sendSteadily(ctx context.Context, c *rawConn) {
	go func() { _, _ = io.Copy(io.Discard, c.stream) }() // send fails too
	for n, began := 0, time.Now(); ctx.Err() == nil; n++ {
		time.Sleep(time.Until(began.Add(time.Duration(n) * time.Second / time.Duration(*steadyRateFlag))))
		if c.send(burstRequests[*victimSteadyFlag](1000+n%1000, epaxos.SessionID{})) != nil {
			return
		}
	}
}
