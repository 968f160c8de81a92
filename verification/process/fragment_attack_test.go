package process

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// sizeClass is a size class of Go's allocator.
type sizeClass struct{ bytesMin, bytesMax, spanBytes int }

var sizeClasses = []sizeClass{
	{177, 192, 8192}, {193, 208, 8192}, {209, 224, 8192}, {225, 240, 8192}, {241, 256, 8192},
	{257, 288, 8192}, {289, 320, 8192}, {321, 352, 8192}, {353, 384, 8192}, {1281, 1408, 16384},
	{1537, 1792, 16384}, {2689, 3072, 24576}, {3201, 3456, 24576}, {2049, 2304, 16384}, {705, 768, 8192},
	{641, 704, 8192}, {577, 640, 8192}, {513, 576, 8192}, {769, 896, 8192}, {481, 512, 8192},
}

// fragmentHeap tries to leave the key of one timer in each span of a size class, and then moves on to the next class.
// The rest of each span holds values, which the journal keeps for a moment.
func (a *attacker) fragmentHeap(string) {
	const classBytes, txnBytes = 14 << 20, 2 << 20
	var conns []*rawConn
	for _, addr := range a.profile.Endpoints {
		conns = append(conns, orExit(dialRaw(&a.profile, addr, attackerIP)), orExit(dialRaw(&a.profile, addr, attackerIP)))
	}
	var keyCount atomic.Int64
	for _, class := range sizeClasses {
		perSpan := class.spanBytes / class.bytesMax
		spansPerTxn := min(txnBytes/class.spanBytes, 4000/perSpan)
		var txnsLeft atomic.Int64
		txnsLeft.Store(int64(classBytes / class.spanBytes / spansPerTxn))
		var running sync.WaitGroup
		for i, c := range conns {
			running.Go(func() {
				for txnsLeft.Add(-1) >= 0 {
					op := wire.Op{Kind: wire.OpTxn}
					for range spansPerTxn {
						timer := put(fmt.Sprintf("a/%08d", keyCount.Add(1))+strings.Repeat("x", class.bytesMin-10), 0)
						timer.Expiry.TTLMillis = uint64(time.Hour.Milliseconds())
						op.Then = append(op.Then, timer)
						for range perSpan - 3 {
							op.Then = append(op.Then, put(fmt.Sprint("a/f", i), class.bytesMin-8))
						}
					}
					a.exchange(c, []wire.ClientRequest{command(op)})
				}
			})
		}
		running.Wait()
	}
	time.Sleep(time.Hour)
}

// fillTimersAndSessions takes most of the user's shares of timers, sessions and leases.
func fillTimersAndSessions(c *rawConn) {
	writeInParallel(c, 60, func(n int) wire.Op {
		return txn(2000, func(i int) wire.Op {
			op := put("a/t"+strconv.Itoa(n*2000+i), 0)
			op.Expiry.TTLMillis = 3_600_000
			return op
		})
	})
	for _, kind := range []wire.SessionOpKind{wire.SessionOpen, wire.SessionGrantLease} {
		for range 11 {
			ids := openSessions(c, kind, 1000, time.Hour)
			(&attacker{}).exchange(c, requestsOf(len(ids), func(i int) wire.ClientRequest {
				return sessionOp(ids[i], wire.SessionCheckpoint, 0)
			}))
		}
	}
}

// journalClasses are size classes in which the keys of the journal are to stay.
func journalClasses() (classes []sizeClass) {
	for _, bytes := range []int{
		128, 144, 160, 176, 192, 208, 224, 240, 256, 288, 320, 352, 384, 416, 448, 480, 512, 576, 640, 704, 768, 896, 1024,
	} {
		classes = append(classes, sizeClass{bytesMax: bytes, spanBytes: 8192})
	}
	return append(classes, sizeClasses[9:14]...)
}

// fragmentWithJournal tries to leave one key of the watch journal in each span of a size class, between the copies that
// gets make. At the first replica, the keys of waiting reads then fill the holes, so that the next keys need new spans.
func fragmentWithJournal(c *rawConn) {
	const stepBytes, classBytes, journalBytesMax = 1700 << 10, 6500 << 10, 15500 << 10
	putLargeValue(c)
	fillTimersAndSessions(c)
	future := wire.AppendReadToken(nil, &wire.ReadToken{
		HistoryID: c.hello.HistoryID, Epoch: c.hello.Epoch, Deps: epaxos.Dependencies{1 << 30, 0, 0},
	})
	writer := orExit(dialRaw(c.profile, c.profile.Endpoints[1], attackerIP)) // the reads use up the share at the first
	journalBytes := 0
	for n, class := range journalClasses() {
		size, perSpan := class.bytesMax, class.spanBytes/class.bytesMax
		key := "a/" + strings.Repeat("x", size-4)
		spans := min(wire.OpsMax/(perSpan-1), stepBytes/class.spanBytes)
		oneSpan := append(slices.Repeat([]wire.Op{get(key)}, perSpan-2), put(key, 0))
		fillerKeys := min(4000, 430<<10/size)
		filler := read(wire.SessionConsistency, txn(fillerKeys, func(i int) wire.Op {
			return get(key[:len(key)-4] + strconv.Itoa(1000+i))
		}))
		filler.Token = future
		reader, filled := orExit(dialRaw(c.profile, c.addr, attackerIP)), 0
		for kept := 0; kept < classBytes && journalBytes < journalBytesMax; {
			_ = writer.do(command(wire.Op{Kind: wire.OpTxn, Then: slices.Repeat(oneSpan, spans)}))
			kept, journalBytes = kept+spans*class.spanBytes, journalBytes+spans*(size+128)
			if n < 4 || kept >= classBytes { // the smallest classes stay unfilled
				continue
			}
			time.Sleep(150 * time.Millisecond) // for the collector
			for ; filled < kept*9/8; filled += fillerKeys * size {
				reader.send(filler)
			}
			_ = reader.do(wire.ClientRequest{Kind: wire.RequestPing})
		}
		reader.close()
	}
}

// unchangingFloods take memory without changing a key, so that the journal keeps its changes.
var unchangingFloods = []flood{
	commands(2, func(*rawConn) wire.Op {
		compare := wire.Compare{
			Target: wire.CompareValue, Relation: wire.Equal, Key: []byte("a/none"), Value: randomValue()[:1000<<10],
		}
		return wire.Op{Kind: wire.OpTxn, Compares: slices.Repeat([]wire.Compare{compare}, 4)}
	}),
	unread.atFirst(), flood{conns: 1, depth: 1000, request: largeTokens.request}.atFirst(),
	{conns: 1, run: (*attacker).recordResults}, flood{conns: 80, run: (*attacker).pingBytewise}.atFirst(), longKeyGets,
}

// recordResults sends short requests that may write, so that their large results are recorded.
func (a *attacker) recordResults(addr string) {
	c, err := dialRaw(&a.profile, addr, attackerIP)
	if err != nil {
		return
	}
	defer c.close()
	body, err := c.call(sessionOp(epaxos.SessionID{}, wire.SessionOpen, 5*time.Second))
	if err != nil {
		return
	}
	id := orExit(wire.DecodeSessionResult(body)).ID
	const batch = 3
	for first := uint64(1); ; first += batch {
		a.exchange(c, requestsOf(batch, func(i int) wire.ClientRequest {
			r := command(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{get("a/large")}, Else: []wire.Op{put(randomKey(16), 0)}})
			r.Session, r.Number = id, first+uint64(i)
			return r
		}))
		checkpoint := wire.AppendSessionOp(nil, &wire.SessionOp{Kind: wire.SessionCheckpoint, Number: first + batch})
		if c.do(wire.ClientRequest{Kind: wire.RequestSession, Session: id, Payload: checkpoint}) != nil {
			return
		}
	}
}
