package process

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quic-go/quic-go/quicvarint"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks make the first replica keep one key in each page of its heap, and then add a load that needs the memory
// (rule U23).
func init() {
	load := []flood{
		allShares[1].atOthers(), largeTxns.atOthers(),
		commands(64, func(*rawConn) wire.Op { return put(randomLongKey(), 1900) }).atOthers(), unread.atFirst(),
		flood{conns: 80, run: (*attacker).pingBytewise}.atFirst().during(22*time.Second, time.Hour),
	}
	puts := func(_ *rawConn, a, b string) wire.ClientRequest {
		return command(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{put(a, 0), put(b, 0)}})
	}
	waits := func(c *rawConn, a, b string) wire.ClientRequest {
		r := read(wire.SessionConsistency, wire.Op{Kind: wire.OpRange, Key: []byte(a), End: []byte(b)})
		r.Token = futureReads.request(c).Token
		return r
	}
	spread := func(request keyHolder) func(*rawConn) {
		return func(c *rawConn) { putLargeValue(c); spreadKeys(c, request) }
	}
	moreLoad := append(load[:3:3],
		flood{conns: 1, run: (*attacker).holdSessions}.atSecond().during(0, 22*time.Second), allShares[4],
		longKeepAlives.atOthers().during(24*time.Second, time.Hour), unread.atFirst().during(26*time.Second, time.Hour),
		flood{conns: 80, run: (*attacker).pingBytewise}.atFirst().during(26*time.Second, time.Hour),
		stalledChains.atFirst().during(32*time.Second, time.Hour),
	)
	lateLoad := append(load[:3:3],
		flood{conns: 1, depth: 64, request: longKeyReads.request}.atFirst().after(3*time.Second),
		longKeepAlives.atOthers().after(2*time.Second), unread.atFirst().after(6*time.Second),
		flood{conns: 80, run: (*attacker).pingBytewise}.atFirst().after(6*time.Second),
		stalledChains.atFirst().after(10*time.Second), flood{conns: 2, run: (*attacker).holdSessions}.atSecond(),
		flood{conns: 1, depth: 1000, request: largeTokens.request}.atFirst(),
	)
	attacks = append(attacks,
		attack{"sparse-frames", spreadFrames, lateLoad},
		attack{"sparse-gaps", spreadGaps, lateLoad},
		attack{"sparse-results", spreadResults, lateLoad},
		attack{"sparse-unsaved", spreadUnsavedKeys, lateLoad},
		attack{"sparse-payloads", spreadPayloads, moreLoad}, // it takes the most memory with -alone
		attack{"sparse-reads", spread(waits), load},
		attack{oneDown + "sparse-puts", spread(puts), load},
	)
}

// sparseSizes are pairs of size classes of Go's heap.
var sparseSizes = [][2]int{
	{64, 80}, {96, 112}, {128, 160}, {176, 192}, {208, 240}, {256, 288}, {352, 384}, {448, 512}, {640, 704}, {896, 1024},
}

// atOthers returns a flood that spares the first replica.
func (f flood) atOthers() flood {
	return flood{conns: f.conns, run: func(a *attacker, addr string) {
		if addr == a.profile.Endpoints[0] {
			time.Sleep(time.Hour)
		}
		a.runOnce(f, addr)
	}}
}

// after returns a flood that begins this long after the preparation has ended.
func (f flood) after(delay time.Duration) flood {
	wait := sync.OnceFunc(func() { time.Sleep(delay) })
	delayed := f.during(0, time.Hour)
	run := delayed.run
	delayed.run = func(a *attacker, addr string) { wait(); run(a, addr) }
	return delayed
}

// keyHolder returns a request that makes a replica keep two keys, of which a is the lower one.
type keyHolder func(c *rawConn, a, b string) wire.ClientRequest

// spreadKeys sends requests with keys of growing sizes. Pings fill the rest of their pages with garbage.
func spreadKeys(first *rawConn, request keyHolder) {
	const pageBytes, rounds = 8192, 850
	for range 5 { // a larger heap lets the collector allow more garbage
		mustDo(first, largeTxns.request(first))
	}
	for _, sizes := range sparseSizes {
		c := orExit(dialRaw(first.profile, first.addr, attackerIP))
		for n := range rounds {
			key := func(i int) string { return fmt.Sprintf("a/%04d%d", n, i) + strings.Repeat("x", sizes[i]-14) }
			round := []wire.ClientRequest{request(c, key(0), key(1))}
			for _, size := range []int{sizes[0], sizes[1], len(round[0].Payload)} {
				ping := wire.ClientRequest{Kind: wire.RequestPing, Payload: make([]byte, size), Token: make([]byte, min(size, 1024))}
				for range pageBytes/size/2 + 1 {
					round = append(round, ping)
				}
			}
			orExit(0, c.send(round...))
			for orExit(c.receive()).ID != c.lastID {
			}
		}
	}
}

// spreadPayloads leaves only 1,200 requests waiting, but in size classes whose objects share up to ten pages.
func spreadPayloads(c *rawConn) {
	putLargeValueAndPin(c)
	for range 160 {
		mustDo(c, allShares[1].request(c))
	}
	for range 5 {
		mustDo(c, largeTxns.request(c))
	}
	pings := func(size, count int) []wire.ClientRequest {
		return slices.Repeat([]wire.ClientRequest{{Kind: wire.RequestPing, Payload: make([]byte, size)}}, count)
	}
	reads := slices.Repeat([]wire.ClientRequest{read(wire.Stale, get("a/x"))}, 40) // garbage for the structs of a call
	leave := func(waiting wire.ClientRequest, garbage ...[]wire.ClientRequest) {
		round, id := slices.Concat([]wire.ClientRequest{waiting}, slices.Concat(garbage...), reads), c.lastID+1
		orExit(0, c.send(round...))
		for left := len(round) - 1; left > 0; {
			if orExit(c.receive()).ID > id {
				left--
			}
		}
	}
	fullWindow := read(wire.SessionConsistency, txn(4096, func(int) wire.Op { return get("a/x") }))
	fullWindow.Token = futureReads.request(c).Token
	leave(fullWindow)
	snapshot := wire.AppendSnapshotID(nil, wire.SnapshotID{
		HistoryID: c.hello.HistoryID, Instance: epaxos.InstanceID{Epoch: c.hello.Epoch, Replica: 1, Slot: 1 << 30},
	})
	for _, class := range []struct{ size, perSpan int }{{6912, 7}, {9472, 6}, {9728, 5}, {14336, 4}, {18432, 4}, {27264, 3}} {
		for range 170 {
			leave(wire.ClientRequest{Kind: wire.RequestSnapshotPart, Token: snapshot, Payload: make([]byte, class.size)},
				pings(class.size, class.perSpan-1))
		}
	}
	for n := range 204 {
		from := fmt.Sprintf("a/p%04d", n) + strings.Repeat("x", 1400)
		poll := wire.WatchRequest{From: []byte(from), End: []byte(from + strings.Repeat("x", 380)), WaitMillis: 30_000}
		leave(wire.ClientRequest{Kind: wire.RequestWatch, Token: fullWindow.Token, Payload: wire.AppendWatchRequest(nil, &poll)},
			pings(1408, 20), pings(1792, 16), pings(3456, 6))
	}
}

// spreadUnsavedKeys queues 16 long reads, each of which keeps 1,500 unsaved keys that are alone in their pages.
func spreadUnsavedKeys(c *rawConn) {
	const pageBytes, keysPerRead = 8192, 30
	putLargeValue(c)
	reader := blockLongReads(c)
	for n, size := range []int{112, 128, 144, 160, 176, 192, 208, 224, 240, 256, 288, 320, 352, 384, 416, 448} {
		prefix, count := fmt.Sprintf("a/u%02d", n), min(1560, 500_000/size/60*60)
		key := func(i int) string { return fmt.Sprintf("%s%04d", prefix, i) + strings.Repeat("x", size-11) }
		compare := func(i int) []wire.Compare {
			return []wire.Compare{{Target: wire.CompareVersion, Relation: wire.Equal, Key: []byte(key(i))}}
		}
		garbage := slices.Repeat(compare(9999), pageBytes/size-3)
		for first := 0; first < count; first += keysPerRead { // the puts reuse the keys that these reads have cached
			op := wire.Op{Kind: wire.OpTxn}
			for i := range keysPerRead {
				op.Compares = slices.Concat(op.Compares, compare(first+i), garbage)
			}
			mustDo(c, read(wire.Stale, op))
		}
		mustDo(c, command(txn(count, func(i int) wire.Op { return put(key(i), 0) })))
		list := wire.Op{Kind: wire.OpRange, Key: []byte(prefix), End: []byte(prefix + "~"), Limit: 1}
		orExit(0, reader.send(read(wire.Stale, list)))
		time.Sleep(10 * time.Millisecond)
	}
}

// blockLongReads fills the user's share of running long reads, and returns their connection.
func blockLongReads(c *rawConn) *rawConn {
	scans := wire.Op{Kind: wire.OpTxn, Then: slowSnapshotScans}
	scans.Compares = slices.Repeat(countAndPut("", 0).Compares[:1], wire.RangesMax)
	slow := read(wire.SnapshotConsistency, scans)
	slow.Token = takeSlowSnapshot(c)
	reader := orExit(dialRaw(c.profile, c.addr, attackerIP))
	orExit(0, reader.send(slices.Repeat([]wire.ClientRequest{slow}, 6)...))
	return reader
}

// spreadResults starts six reads that get one key thousands of times, and then scan slowly. Each get has its own copy
// of the value, between garbage copies of the key, which has the same size class.
func spreadResults(c *rawConn) {
	putLargeValue(c)
	var gets [][]wire.Op
	for _, size := range []int{288, 320, 352, 384, 416, 448} {
		key, valueBytes := "a/r"+strings.Repeat("x", size-33), size-28
		mustDo(c, command(put(key, valueBytes)))
		gets = append(gets, slices.Repeat([]wire.Op{get(key)}, min(wire.OpsMax-wire.RangesMax, wire.ReadResultMax/valueBytes)))
	}
	token := takeSlowSnapshot(c)
	for _, ops := range gets {
		slow := read(wire.SnapshotConsistency, wire.Op{Kind: wire.OpTxn, Then: slices.Concat(ops, slowSnapshotScans)})
		slow.Token = token
		orExit(0, orExit(dialRaw(c.profile, c.addr, attackerIP)).send(slow))
		time.Sleep(400 * time.Millisecond)
	}
}

// spreadGaps starts six reads that find thousands of runs of newer keys, and then scan slowly. The store remembers each
// run in a tree, whose updates leave garbage between its nodes.
func spreadGaps(c *rawConn) {
	const batches, keysPerBatch = 80, 100
	putKeys := func(suffix string) {
		for n := range batches {
			mustDo(c, command(txn(keysPerBatch, func(i int) wire.Op {
				return put(fmt.Sprintf("a/g/%0180d%s", n*keysPerBatch+i, suffix), 0)
			})))
		}
	}
	putLargeValue(c)
	putKeys("")
	count := wire.Op{Kind: wire.OpRange, Key: []byte("a/g/"), End: []byte("a/g0"), Options: wire.RangeCount}
	slow := read(wire.SnapshotConsistency, wire.Op{Kind: wire.OpTxn, Then: append([]wire.Op{count}, slowSnapshotScans[1:]...)})
	slow.Token = takeSlowSnapshot(c)
	putKeys(strings.Repeat("x", 3850))
	time.Sleep(time.Second) // until the keys are saved
	for range 6 {
		orExit(0, orExit(dialRaw(c.profile, c.addr, attackerIP)).send(slow))
		time.Sleep(400 * time.Millisecond)
	}
}

var slowSnapshotScans = slices.Repeat([]wire.Op{
	{Kind: wire.OpRange, Key: []byte("a/d/"), End: []byte("a/d0"), Options: wire.RangeCount},
}, wire.RangesMax)

// takeSlowSnapshot returns the token of a snapshot in which slowSnapshotScans must skip many newer versions.
func takeSlowSnapshot(c *rawConn) []byte {
	overwrite := command(txn(64, func(i int) wire.Op {
		return put(fmt.Sprintf("a/d/%02d%s", i, randomValue()[i:][:1000]), 1900)
	}))
	mustDo(c, overwrite)
	token := orExit(c.call(snapshotRequest(time.Hour)))
	var running sync.WaitGroup
	for _, addr := range c.profile.Endpoints[:3] {
		running.Go(func() {
			writer := orExit(dialRaw(c.profile, addr, attackerIP))
			defer writer.close()
			for range 260 { // many more versions would end the snapshot
				mustDo(writer, overwrite)
				_ = writer.do(snapshotRequest(time.Millisecond)) // it causes a save, unless the user has too many
			}
		})
	}
	running.Wait()
	return token
}

// spreadFrames leaves short QUIC frames behind a hole in their streams. Repetitions of what the replica has already read
// fill the rest of their pages with garbage.
func spreadFrames(first *rawConn) {
	const pageBytes, packetBytes, connsPerSize, framesPerConn = 8192, 1200, 10, 500
	putLargeValue(first)
	for range 5 { // a larger heap lets the collector allow more garbage
		mustDo(first, largeTxns.request(first))
	}
	a := attacker{profile: *first.profile}
	for _, size := range []int{80, 96, 112, 127} {
		frameAt := func(offset int) []byte {
			header := quicvarint.Append(quicvarint.Append([]byte{streamFrame, 0}, uint64(offset)), uint64(size))
			return append(header, make([]byte, size)...)
		}
		perPacket := packetBytes / len(frameAt(0))
		garbage := slices.Repeat(frameAt(0), perPacket)
		for range connsPerSize {
			c := a.dialTapped(first.addr, 0)
			orExit(0, (&rawConn{stream: c.stream}).send(wire.ClientRequest{Kind: wire.RequestPing, Payload: make([]byte, size)}))
			time.Sleep(100 * time.Millisecond)
			c.muted.Store(true)
			for n := range framesPerConn {
				c.sendFrames(frameAt(1000 + n*size)...)
				for range pageBytes / size / perPacket {
					c.sendFrames(garbage...)
				}
				if n%2 == 0 {
					time.Sleep(time.Millisecond)
				}
			}
			go func() {
				for range time.Tick(time.Second) {
					c.sendFrames(pingFrame)
				}
			}()
		}
	}
}
