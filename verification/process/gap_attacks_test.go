package process

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks leave many gaps in the executed instances (rule X13).

// gapsBehindLarge alternates keep-alives that wait for a large command and those that wait for nothing. It needs
// -rtt=70ms, -mbits=20 and -nice=0.
var gapsBehindLarge = flood{conns: 1, run: func(a *attacker, addr string) {
	const pairs, interval = 900, 5 * time.Second
	c, side := orExit(dialRaw(&a.profile, addr, attackerIP)), orExit(dialRaw(&a.profile, addr, attackerIP))
	go io.Copy(io.Discard, c.stream)
	go io.Copy(io.Discard, side.stream)
	key, replica := "a/"+addr, byte(slices.Index(a.profile.Endpoints, addr))
	var puts []wire.Op
	var settles, keepAlives []wire.ClientRequest
	for i := range pairs {
		waiting, free := epaxos.SessionID{1, replica, byte(i >> 8), byte(i)}, epaxos.SessionID{2, replica, byte(i >> 8), byte(i)}
		puts = append(puts, wire.Op{Kind: wire.OpPut, Key: []byte(key), Lease: waiting})
		settles = append(settles, sessionOp(free, wire.SessionSettle, 0)) // so that its keep-alive is not packed
		keepAlives = append(keepAlives, sessionOp(waiting, wire.SessionKeepAlive, 0), sessionOp(free, wire.SessionKeepAlive, 0))
	}
	puts = append(puts, slices.Repeat([]wire.Op{put(key, 1000<<10)}, 4)...)
	for {
		time.Sleep(time.Until(time.Now().Add(interval).Truncate(interval)))
		c.send(command(wire.Op{Kind: wire.OpTxn, Then: puts[:pairs/2], Else: puts[pairs/2:]}))
		time.Sleep(150 * time.Millisecond)
		side.send(settles...)
		time.Sleep(120 * time.Millisecond)
		side.send(keepAlives...)
	}
}}

// fillCacheOfOneVoter makes the third replica remember so many runs of deleted keys that it forgets further ones.
func fillCacheOfOneVoter(c *rawConn) {
	deleteRuns(c)
	third := dialAll(c)[2]
	for i := range 3 {
		from, end := fmt.Appendf(nil, "a/e/%04d", i*100), fmt.Appendf(nil, "a/e/%04d", i*100+100)
		mustDo(third, read(wire.Stale, wire.Op{Kind: wire.OpRange, Key: from, End: end, Options: wire.RangeCount}))
	}
	mustDo(c, countEverywhere("a/d0/c", "a/d0/y"), countEverywhere("a/d1/c", "a/d1/y"))
}

// These floods follow fillCacheOfOneVoter. They need -victim-rate=200 and -nice=0.
var (
	scansAtOneVoter = flood{conns: 1, firstOnly: true, run: func(a *attacker, addr string) {
		c := orExit(dialRaw(&a.profile, addr, attackerIP))
		for n := range 120 {
			mustDo(c, scanAndSplitRuns(n, 20)...)
		}
		select {}
	}}
	steadyPuts = steadily(2*time.Millisecond, func(time.Time) []wire.ClientRequest {
		return []wire.ClientRequest{command(put(randomKey(16), 0))}
	})
)
