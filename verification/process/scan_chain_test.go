package process

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks send about 20 seconds of scans at once, and then try to make others wait for them (rule X16).

func longestKey(prefix string) string { return prefix + strings.Repeat("x", wire.KeyMax-len(prefix)) }
func deleteOf(key string) wire.Op     { return wire.Op{Kind: wire.OpDelete, Key: []byte(key)} }

// countEverywhere returns a count that also writes, so that all replicas execute it.
func countEverywhere(from, end string) wire.ClientRequest {
	count := wire.Op{Kind: wire.OpRange, Key: []byte(from), End: []byte(end), Options: wire.RangeCount}
	return command(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{count, put("a/a", 0)}})
}

// prepareChain leaves two runs of deleted keys that end at a long key, and fills the cache of gaps with other runs.
// addExpiries must call growWindows.
func prepareChain(deletedKeys int, addExpiries func(*rawConn)) func(*rawConn) {
	return func(c *rawConn) {
		mustDo(c, snapshotRequest(time.Hour))
		writeInParallel(c, 30, func(n int) wire.Op {
			return txn(30, func(i int) wire.Op {
				key := longestKey(fmt.Sprintf("a/b/%04d%d", n*10+i/3, min(i%3, 1)))
				return []wire.Op{put(key, 0), put(key, 0), deleteOf(key)}[i%3]
			})
		})
		writeInParallel(c, deletedKeys/250, func(n int) wire.Op {
			return txn(500, func(i int) wire.Op {
				key := fmt.Sprintf("a/d%d/k%07d", n%2, n*250+i/2)
				return []wire.Op{put(key, 0), deleteOf(key)}[i%2]
			})
		})
		mustDo(c, command(put(longestKey("a/d0/z"), 0)), command(put(longestKey("a/d1/z"), 0)))
		addExpiries(c)
		for i := range 3 {
			mustDo(c, countEverywhere(fmt.Sprintf("a/b/%04d", i*100), fmt.Sprintf("a/b/%04d", i*100+100)))
		}
		time.Sleep(time.Second)
	}
}

// growWindows sends cheap commands until the replicas admit a whole chain at once (rule U8).
func growWindows(c *rawConn) {
	time.Sleep(3 * time.Second)
	writeInParallel(c, 4000, func(int) wire.Op { return deleteOf("a/none") })
	for _, conn := range dialAll(c) {
		for range 12 {
			var batch []wire.ClientRequest
			for range 32 {
				key := randomKey(16)
				batch = append(batch, command(txn(128, func(int) wire.Op { return deleteOf(key) })))
			}
			mustDo(conn, batch...)
		}
	}
}

// expireLongKeys lets so much expire during the chain that the commands for it would cause a renewal (rule M16).
func expireLongKeys(c *rawConn) {
	at := time.Now().Add(46 * time.Second)
	leases := openSessions(c, wire.SessionGrantLease, 570, time.Until(at))
	writeInParallel(c, len(leases)+160, func(n int) wire.Op {
		return txn(16, func(int) wire.Op {
			op := put(randomKey(wire.KeyMax), 0)
			if n < len(leases) {
				op.Lease = leases[n]
			} else {
				op.Expiry.TTLMillis = uint64(max(1, time.Until(at).Milliseconds()))
			}
			return op
		})
	})
	growWindows(c)
	time.Sleep(time.Until(at) - 2200*time.Millisecond)
}

// expireSteadily lets a key expire every 10 ms. Each delete that overtakes the chain takes a gap (rule X13).
func expireSteadily(c *rawConn) {
	growWindows(c)
	for n := range 20 {
		mustDo(c, command(txn(100, func(i int) wire.Op {
			op := put(randomKey(16), 0)
			op.Expiry.TTLMillis = uint64(1500 + (n*100+i)*10)
			return op
		})))
	}
}

// scanAndEvict scans a run, and then splits its gap until the cache drops it.
func scanAndEvict(n int) []wire.ClientRequest {
	from := fmt.Sprintf("a/d%d/c%06d", n%2, n)
	requests := []wire.ClientRequest{countEverywhere(from, fmt.Sprintf("a/d%d/y", n%2))}
	for part := range 2 {
		requests = append(requests, command(txn(70, func(i int) wire.Op {
			return put(longestKey(fmt.Sprintf("%s/%d%02d", from, part, i)), 0)
		})))
	}
	return requests
}

// coldChain sends one burst of 16 scans to each replica.
var coldChain = flood{conns: 1, firstOnly: true, run: func(a *attacker, _ string) {
	var conns []*rawConn
	for _, addr := range a.profile.Endpoints {
		conns = append(conns, orExit(dialRaw(&a.profile, addr, attackerIP)))
	}
	for r, c := range conns {
		var batch []wire.ClientRequest
		for i := range 16 {
			batch = append(batch, scanAndEvict(r*16+i)...)
		}
		time.Sleep(80 * time.Millisecond)
		go func() {
			began := time.Now()
			mustDo(c, batch...)
			fmt.Fprintln(os.Stderr, "a chain of scans took", time.Since(began).Round(time.Millisecond))
			a.applied.Add(int64(len(batch)))
		}()
	}
	time.Sleep(time.Hour)
}}

// unknownKeepAlives puts commands that wait behind the chain between those of the victim.
var unknownKeepAlives = flood{conns: 1, run: func(a *attacker, addr string) {
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	go io.Copy(io.Discard, c.stream)
	for range time.Tick(20 * time.Millisecond) {
		c.send(sessionOp(epaxos.SessionID([]byte(randomKey(16))), wire.SessionKeepAlive, 0))
	}
}}

// raiseBehindChain causes a raise of the floor, and lets it follow a chain of scans. It stays below every threshold of
// heavy load except that for deletes (rule L17). It needs -rtt=70ms and -nice=0.
func raiseBehindChain(c *rawConn) {
	deleteRunsAndFillCache(c, 4)
	var chain []wire.ClientRequest
	for n := range 24 {
		chain = append(chain, scanAndSplitRuns(n, 50)...)
	}
	conns := dialAll(c)
	postponeRaise(c)
	var sending sync.WaitGroup
	for r, conn := range conns {
		sending.Go(func() {
			time.Sleep(time.Duration(min(r, 1)) * 35 * time.Millisecond) // the announcements must arrive after the raise
			mustDo(conn, chain[16*r:16*r+16]...)
		})
	}
	sending.Wait()
}

// cachedGaps is a number of runs between the longest keys that fills the cache of deleted keys.
const cachedGaps = 260

// deleteRunsAndFillCache is deleteRuns, after which all replicas remember the short runs.
func deleteRunsAndFillCache(c *rawConn, versionCount int) {
	deleteRuns(c, versionCount)
	for i := range 3 {
		mustDo(c, countEverywhere(fmt.Sprintf("a/e/%04d", i*100), fmt.Sprintf("a/e/%04d", i*100+100)))
	}
}

// deleteRuns leaves two long runs of deleted keys with versionCount versions each, and cachedGaps short ones.
func deleteRuns(c *rawConn, versionCount int) {
	mustDo(c, snapshotRequest(time.Hour))
	writeInParallel(c, cachedGaps/10, func(n int) wire.Op {
		return txn(30, func(i int) wire.Op {
			key := longestKey(fmt.Sprintf("a/e/%04d%d", n*10+i/3, min(i%3, 1)))
			return []wire.Op{put(key, 0), put(key, 0), deleteOf(key)}[i%3]
		})
	})
	for version := range versionCount {
		writeInParallel(c, 380, func(n int) wire.Op {
			return txn(500, func(i int) wire.Op {
				key := fmt.Sprintf("a/d%d/k%06d", n%2, n*500+i)
				return []wire.Op{put(key, 0), deleteOf(key)}[version/(versionCount-1)]
			})
		})
	}
	mustDo(c, command(put(longestKey("a/d0/z"), 0)), command(put(longestKey("a/d1/z"), 0)))
	time.Sleep(16 * time.Second) // until the tombstones are collected
}

// scanAndSplitRuns returns a scan of a long run, and a transaction that splits runs until a full cache drops this one.
func scanAndSplitRuns(n, splits int) []wire.ClientRequest {
	from := fmt.Sprintf("a/d%d/c%06d", n%2, n)
	evict := txn(splits, func(i int) wire.Op { return put(fmt.Sprintf("%s/%02d", from, i), 0) })
	for i := range 210 {
		gap := fmt.Sprintf("a/e/%04d2", (n*210+i)%cachedGaps)
		evict.Then = append(evict.Then, put(fmt.Sprint(gap, 499-n), 0), put(fmt.Sprint(gap, 500+n), 0))
	}
	evict.Then = append(evict.Then, put("a/a", 0))
	return []wire.ClientRequest{countEverywhere(from, fmt.Sprintf("a/d%d/y", n%2)), command(evict)}
}

// postponeRaise makes a raise of the floor due, and returns just before it is proposed.
func postponeRaise(c *rawConn) {
	writeInParallel(c, 264, func(n int) wire.Op {
		return txn(500, func(i int) wire.Op {
			key := fmt.Sprintf("a/d/x%06d", n*250+i/2)
			return []wire.Op{put(key, 0), deleteOf(key)}[i%2]
		})
	})
	withoutEffect := func(keys int, key func(int) string) wire.ClientRequest {
		return command(wire.Op{Kind: wire.OpTxn, Else: txn(keys, func(i int) wire.Op { return deleteOf(key(i)) }).Then})
	}
	conns := dialAll(c)
	for _, conn := range conns {
		go io.Copy(io.Discard, conn.stream)
	}
	for range 20 { // until the windows have grown
		time.Sleep(200 * time.Millisecond)
		for r, conn := range conns {
			conn.send(withoutEffect(2100, func(int) string { return fmt.Sprint("a/", r) }))
		}
	}
	for n := range 181 { // they count as large, but are too short to be announced
		time.Sleep(28 * time.Millisecond)
		conns[n%3].send(withoutEffect(1024, func(i int) string {
			return string([]byte{'a', '/', byte(128 + n%9*4 + i>>8), byte(i)})
		}))
	}
	time.Sleep(45 * time.Millisecond)
}

func dialAll(c *rawConn) (conns []*rawConn) {
	for _, addr := range c.profile.Endpoints {
		conns = append(conns, orExit(dialRaw(c.profile, addr, attackerIP)))
	}
	return conns
}
