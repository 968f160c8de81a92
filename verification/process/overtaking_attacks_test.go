package process

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks let many cheap commands wait behind a slow one. Those of another user must overtake all of them.
func init() {
	attacks = append(attacks,
		attack{"waiting-instances", nil, []flood{keepAlivesBehindLarge}},
		attack{"waiting-instances-and-gets", nil, []flood{keepAlivesBehindLarge, longKeyGets.atFirst()}},
		attack{"long-component", func(c *rawConn) { deleteRunsAndFillCache(c, 6) }, []flood{putsInAComponentOfScans}},
	)
}

// keepAlivesBehindLarge takes one instance for each of 990 keep-alives (rule L5). They wait for a transaction that names
// their leases, and needs seconds on a narrow link.
var keepAlivesBehindLarge = flood{conns: 1, firstOnly: true, run: func(a *attacker, addr string) {
	c, side := orExit(dialRaw(&a.profile, addr, attackerIP)), orExit(dialRaw(&a.profile, addr, attackerIP))
	large := wire.Op{Kind: wire.OpTxn}
	var keepAlives []wire.ClientRequest
	for i := range 990 {
		lease := epaxos.SessionID{1, 0, byte(i >> 8), byte(i)}
		large.Else = append(large.Else, putWithLease("a/a", lease))
		keepAlives = append(keepAlives, sessionOp(lease, wire.SessionKeepAlive, 0))
	}
	large.Then, large.Else = large.Else[:495], large.Else[495:]
	for range 4 {
		large.Else = append(large.Else, put("a/a", 1000<<10))
	}
	for request := command(large); ; {
		var done atomic.Bool
		go func() { a.exchange(c, []wire.ClientRequest{request}); done.Store(true) }()
		for time.Sleep(200 * time.Millisecond); !done.Load(); time.Sleep(200 * time.Millisecond) {
			a.exchange(side, keepAlives)
		}
	}
}}

func putWithLease(key string, lease epaxos.SessionID) wire.Op {
	return wire.Op{Kind: wire.OpPut, Key: []byte(key), Lease: lease}
}

// putsInAComponentOfScans makes one component of a chain of scans and 800 short commands of each leader (rule X13).
var putsInAComponentOfScans = flood{conns: 1, firstOnly: true, run: func(a *attacker, addr string) {
	began, common := time.Now(), epaxos.SessionID{2}
	conns := dialAll(orExit(dialRaw(&a.profile, addr, attackerIP)))
	putConns, cycleConns := dialAll(conns[0]), dialAll(conns[0])
	overPuts := command(wire.Op{Kind: wire.OpTxn, Else: []wire.Op{
		{Kind: wire.OpDeleteRange, Key: []byte("a/p/"), End: []byte("a/p0")}, putWithLease("a/a", common),
	}})
	for round := 0; ; round++ {
		growWindowsWithoutWrites(conns)
		time.Sleep(time.Until(began.Add(6 * time.Second))) // the victim starts late
		alignSlots(conns)
		var running sync.WaitGroup
		for r := range conns {
			scans := []wire.ClientRequest{overPuts}
			for n := range 6 {
				scans = append(scans, scanAndSplitRuns(round*18+n*3+r, 50)...)
			}
			var puts []wire.ClientRequest
			for i := range 800 {
				p := command(putWithLease(fmt.Sprint("a/p/", r, "/", i), epaxos.SessionID{1, byte(r), byte(i >> 8), byte(i)}))
				p.Session, p.Number = common, uint64(1+r*1000+i)
				puts = append(puts, p)
			}
			running.Go(func() { a.exchange(conns[r], scans) })
			running.Go(func() { // these depend on each other, and so close the cycle
				for n := range 12 {
					_ = cycleConns[r].send(command(putWithLease(fmt.Sprint("a/link/", r, "/", n), common))) // receive fails too
					time.Sleep(15 * time.Millisecond)
				}
				for range 12 {
					orExit(cycleConns[r].receive())
				}
			})
			running.Go(func() {
				time.Sleep(25 * time.Millisecond) // once the range is proposed, each put gets an instance of its own
				a.exchange(putConns[r], append(puts, overPuts))
			})
		}
		running.Wait()
		time.Sleep(3 * time.Second)
	}
}}

// growWindowsWithoutWrites is like growWindows, but faster between regions.
func growWindowsWithoutWrites(conns []*rawConn) {
	for range 12 {
		time.Sleep(100 * time.Millisecond)
		var running sync.WaitGroup
		for r, c := range conns {
			unused := txn(2100, func(int) wire.Op { return deleteOf(fmt.Sprint("a/", r)) })
			running.Go(func() { mustDo(c, command(wire.Op{Kind: wire.OpTxn, Else: unused.Then})) })
		}
		running.Wait()
	}
}

// alignSlots gives all leaders about the same next slot, because a component is executed in the order of its slots.
func alignSlots(conns []*rawConn) {
	empty := command(txn(0, nil))
	_ = conns[0].send(empty) // receive fails too
	slots := orExit(wire.DecodeReadToken(orExit(conns[0].receive()).Token)).Deps
	var running sync.WaitGroup
	for r, c := range conns {
		running.Go(func() {
			for left := int(slices.Max(slots) - slots[r]); left > 0; left -= 500 {
				mustDo(c, slices.Repeat([]wire.ClientRequest{empty}, min(left, 500))...)
			}
		})
	}
	running.Wait()
	time.Sleep(300 * time.Millisecond)
}
