package process

import (
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks leave many gaps in the executed instances (rule X13).

// gapsBehindLarge alternates keep-alives that wait for a large command and those that wait for nothing. It needs
// -nice=0.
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
	deleteRuns(c, 4)
	third := dialAll(c)[2]
	for i := range 3 {
		from, end := fmt.Appendf(nil, "a/e/%04d", i*100), fmt.Appendf(nil, "a/e/%04d", i*100+100)
		mustDo(third, read(wire.Stale, wire.Op{Kind: wire.OpRange, Key: from, End: end, Options: wire.RangeCount}))
	}
	mustDo(c, countEverywhere("a/d0/c", "a/d0/y"), countEverywhere("a/d1/c", "a/d1/y"))
}

// These floods follow fillCacheOfOneVoter. They need -nice=0.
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

// slowScans keeps scans of a snapshot running while Badger flushes its memory tables, and fills many shares. It needs
// -nice=0.
var slowScans = []flood{
	{conns: 1, depth: 7, firstOnly: true, request: func(*rawConn) wire.ClientRequest {
		from := fmt.Appendf(nil, "a/d/%08d", rand.IntN(300_000))
		r := read(wire.SnapshotConsistency, wire.Op{Kind: wire.OpRange, Key: from, End: []byte("a0"), Options: wire.RangeCount})
		r.Token = snapshotID
		return r
	}},
	rewrites, longTTLs, mediumValues, unread.atFirst(), futureReads.atFirst(), stalledChains,
	{conns: 80, firstOnly: true, run: (*attacker).pingBytewise},
}

// prepareSlowScans adds many keys and sessions after a snapshot.
func prepareSlowScans(c *rawConn) {
	putLargeValue(c)
	putSmallValues(c)
	snapshotID = orExit(c.call(snapshotRequest(time.Hour)))
	for n := range 600 {
		mustDo(c, command(txn(1000, func(i int) wire.Op { return put(fmt.Sprintf("a/d/%08d", n*1000+i), 0) })))
	}
	for _, kind := range slices.Repeat([]wire.SessionOpKind{wire.SessionOpen, wire.SessionGrantLease}, 14) {
		var checkpoints []wire.ClientRequest
		for _, id := range openSessions(c, kind, 800, time.Hour) {
			checkpoints = append(checkpoints, sessionOp(id, wire.SessionCheckpoint, 0))
		}
		_ = c.send(checkpoints...) // receive fails too
		for range checkpoints {
			orExit(c.receive())
		}
	}
}
