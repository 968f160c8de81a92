package process

import (
	"fmt"
	"log"
	"strings"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks make the search for tombstones slow. It runs in the ticks of the first voter, and counts for no user.

func init() {
	floods := []flood{
		fakeDeletes.atSecond(),
		idleReads.inPhase(1), // they only enlarge the heap, which makes the garbage of the scans expensive
		flood{conns: 1, run: (*attacker).sendBursts}.inPhase(2),
	}
	attacks = append(attacks, // with -isolation=36s
		attack{"tombstone-gaps", leaveTombstones(true), floods},
		attack{"tombstone-gaps-control", leaveTombstones(false), floods},
	)
}

var floodsBegan = sync.OnceValue(func() time.Time { log.Print("the floods begin"); return time.Now() })

// inPhase returns a flood that starts n times 12 s after the first one.
func (f flood) inPhase(n time.Duration) flood {
	late := f
	late.run = func(a *attacker, addr string) {
		if time.Sleep(time.Until(floodsBegan().Add(n * 12 * time.Second))); f.run != nil {
			f.run(a, addr)
		} else {
			a.runOnce(f, addr)
		}
	}
	return late
}

// leaveTombstones leaves too few tombstones for a raise of the floor. With gaps, the store has deleted ones between them.
// Each run is just long enough for the cache of gaps, which cannot hold them all.
func leaveTombstones(withGaps bool) func(*rawConn) {
	const tombstones, run, perTxn = 40_000, 17, 8
	prefix := "a/" + strings.Repeat("k", 119)
	return func(c *rawConn) {
		openManyLeases(c)
		mustDo(c, snapshotRequest(time.Hour))
		var writers sync.WaitGroup
		for half := range 2 {
			writers.Go(func() {
				writeInParallel(c, tombstones/perTxn/2, func(n int) wire.Op {
					op := wire.Op{Kind: wire.OpTxn}
					for i := range perTxn * run {
						key := fmt.Sprintf("%s%07d", prefix, (2*n+half)*perTxn*run+i)
						switch {
						case i%run == 0:
							op.Then = append(op.Then, put(key, 0), deleteOf(key))
						case withGaps:
							op.Then = append(op.Then, put(key, 0), deleteOf(key), put(key, 0))
						}
					}
					return op
				})
			})
		}
		writers.Wait()
		holdSessionsAndTimers(c)
	}
}

// fakeDeletes leaves a single tombstone, but begins rounds and pays for their early steps.
var fakeDeletes = flood{conns: 1, depth: 8, request: always(command(txn(250, func(i int) wire.Op {
	if i%2 == 0 {
		return put("a/z", 0)
	}
	return deleteOf("a/z")
})))}

// idleReads wait for a token that is never reached.
var idleReads = flood{conns: 1, depth: 4000, firstOnly: true, request: futureReads.request}
