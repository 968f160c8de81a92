//go:build linux

package process

import (
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// This attack leaves few timers and sessions in the blocks of a defragmentation (rule U23), and then adds most other
// memory that a user can hold. Its handshakes come from many addresses, which is a known way to delay others, so it only
// checks the memory.

func init() {
	spreadChains := flood{conns: stalledChains.conns, firstOnly: true, run: func(a *attacker, addr string) {
		a.stallChain(net.IPv4(127, 0, 0, byte(3+rand.IntN(24))), addr)
	}}
	attacks = append(attacks, attack{"sparse-blocks", thinOutBlocks, []flood{
		flood{conns: 1, depth: 1000, request: largeTokens.request}.atFirst(),
		commands(64, func(*rawConn) wire.Op { return put(randomLongKey(), 1900) }).atOthers(),
		largeTxns.atOthers(),
		flood{conns: 1, depth: 64, request: longKeyReads.request}.atFirst().after(3 * time.Second),
		unread.atFirst().after(4 * time.Second),
		flood{conns: 80, run: (*attacker).pingBytewise}.atFirst().after(4 * time.Second),
		spreadChains.after(6 * time.Second),
		flood{conns: 1, depth: 12, request: compareLargeValues(7)}.atFirst().after(8 * time.Second),
		flood{conns: 1, depth: 8, request: compareLargeValues(1)}.atFirst().after(8 * time.Second),
	}})
}

const comparedValueCount = 40

func comparedKey(i int) string { return fmt.Sprint("a/s/", i%comparedValueCount) }

// compareLargeValues returns short requests that cause much garbage.
func compareLargeValues(count int) func(*rawConn) wire.ClientRequest {
	return func(*rawConn) wire.ClientRequest {
		op, first := wire.Op{Kind: wire.OpTxn}, rand.IntN(comparedValueCount)
		for i := range count {
			op.Compares = append(op.Compares,
				wire.Compare{Target: wire.CompareValue, Relation: wire.NotEqual, Key: []byte(comparedKey(first + i))})
		}
		return read(wire.Stale, op)
	}
}

// thinOutBlocks makes the first replica move all timers and sessions into blocks, and then replaces nearly all of them.
func thinOutBlocks(c *rawConn) {
	putLargeValue(c)
	for i := range comparedValueCount {
		mustDo(c, command(put(comparedKey(i), wire.ValueMax)))
	}
	mustDo(c, snapshotRequest(time.Hour))
	dial := func(i int) *rawConn { return orExit(dialRaw(c.profile, c.profile.Endpoints[i], attackerIP)) }
	conns := []*rawConn{dial(0), dial(1), dial(1)}
	var ids [2][]epaxos.SessionID
	replaceAll := func(ttl time.Duration, skipsTimer func(n int) bool) {
		var running sync.WaitGroup
		for i, kind := range []wire.SessionOpKind{wire.SessionOpen, wire.SessionGrantLease} {
			running.Go(func() {
				old := ids[i][min(1, len(ids[i])):]
				collectResults(conns[i],
					requestsOf(len(old), func(k int) wire.ClientRequest { return sessionOp(old[k], wire.SessionClose, 0) }))
				ids[i] = openWithWindows(conns[i], kind, 11_500)
			})
		}
		putShortTimers(conns[2], ttl, skipsTimer)
		running.Wait()
	}
	replaceAll(time.Hour, func(int) bool { return false })

	pinning := dial(0)
	pinSpans(pinning, 11<<20)
	for range 30 { // the garbage lets the replica measure its heap
		collectResults(c, []wire.ClientRequest{compareLargeValues(7)(c)})
	}
	pinning.close()
	time.Sleep(1500 * time.Millisecond)

	replaceAll(2*time.Hour, func(n int) bool { return n%500 == 0 })
	for _, conn := range conns {
		conn.close()
	}
	pinSpans(dial(0), 3500<<10) // too little for another defragmentation
}

// collectResults returns the results of those requests that succeed.
func collectResults(c *rawConn, requests []wire.ClientRequest) (results [][]byte) {
	for part := range slices.Chunk(requests, 1024) {
		orExit(0, c.send(part...))
		for range part {
			if r := orExit(c.receive()); r.Code == wire.CodeOK {
				results = append(results, r.Result)
			}
		}
	}
	return results
}

// openWithWindows opens up to count sessions or leases, and makes the replicas load their windows.
func openWithWindows(c *rawConn, kind wire.SessionOpKind, count int) (ids []epaxos.SessionID) {
	open := func(int) wire.ClientRequest { return sessionOp(epaxos.SessionID{}, kind, time.Hour) }
	for _, result := range collectResults(c, requestsOf(count, open)) {
		ids = append(ids, orExit(wire.DecodeSessionResult(result)).ID)
	}
	checkpoint := func(i int) wire.ClientRequest { return sessionOp(ids[i], wire.SessionCheckpoint, 0) }
	collectResults(c, requestsOf(len(ids), checkpoint))
	return ids
}

// putShortTimers gives a TTL to about as many short keys as fit into the user's share.
func putShortTimers(c *rawConn, ttl time.Duration, skips func(n int) bool) {
	const count, perTxn = 143_000, 1000
	for first := 0; first < count; first += perTxn {
		txn := wire.Op{Kind: wire.OpTxn}
		for n := first; n < first+perTxn; n++ {
			if !skips(n) {
				op := put(string([]byte{'a', '/', 't', byte(n >> 16), byte(n >> 8), byte(n)}), 0)
				op.Expiry.TTLMillis = uint64(ttl.Milliseconds())
				txn.Then = append(txn.Then, op)
			}
		}
		collectResults(c, []wire.ClientRequest{command(txn)})
	}
}

// pinSpans leaves a waiting request in each span of seven size classes, until each class has classBytes.
func pinSpans(c *rawConn, classBytes int) {
	run := func(round []wire.ClientRequest) {
		orExit(0, c.send(append(round, wire.ClientRequest{Kind: wire.RequestPing})...))
		for answered := false; !answered; {
			answered = orExit(c.receive()).ID == c.lastID
		}
	}
	fullWindow := read(wire.SessionConsistency, txn(4096, func(int) wire.Op { return get("a/x") }))
	fullWindow.Token = futureReads.request(c).Token
	run([]wire.ClientRequest{fullWindow})
	snapshot := wire.AppendSnapshotID(nil, wire.SnapshotID{
		HistoryID: c.hello.HistoryID, Instance: epaxos.InstanceID{Epoch: c.hello.Epoch, Replica: 1, Slot: 1 << 30},
	})
	classes := []struct{ size, perSpan int }{{3072, 8}, {3456, 7}, {6528, 5}, {6784, 6}, {6912, 7}, {9472, 6}, {9728, 5}}
	for _, class := range classes {
		const spansPerRound = 10
		payload := make([]byte, class.size)
		span := slices.Repeat([]wire.ClientRequest{{Kind: wire.RequestPing, Payload: payload}}, class.perSpan)
		span[0] = wire.ClientRequest{Kind: wire.RequestSnapshotPart, Token: snapshot, Payload: payload}
		for range classBytes / (class.size * class.perSpan) / spansPerRound {
			run(slices.Repeat(span, spansPerRound))
		}
	}
}
