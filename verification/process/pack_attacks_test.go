package process

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/quicvarint"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks leave responses unread whose results are part of a pack of records. The second one adds most other
// memory that a user can hold, while staying below the threshold of rule U23.

func init() {
	pins := flood{conns: 1, firstOnly: true, run: (*attacker).pinPacks}
	attacks = append(attacks,
		attack{"pack-pins", fillPacks, []flood{pins}},
		attack{"pack-pins-held", fillPacksAndTables, []flood{
			pins, flood{conns: 1, run: (*attacker).holdRequests}.atFirst(),
			flood{conns: 67, run: (*attacker).holdFrames}.atFirst().afterPins(),
			flood{conns: 19, run: (*attacker).holdSparseFrames}.atFirst().afterPins(),
			flood{conns: 2, run: (*attacker).loadWindows}.atSecond().afterPins(),
			allShares[1].atOthers().after(10 * time.Second), largeTxns.atOthers().after(26 * time.Second),
			spreadRewrites.atOthers().after(18 * time.Second), stalledChains.atFirst().after(26 * time.Second),
			hotKey.atOthers().after(34 * time.Second),
		}},
	)
}

// afterPins returns a flood that begins when pinPacks has sent its requests.
func (f flood) afterPins() flood {
	delayed := f.during(0, time.Hour)
	run := delayed.run
	delayed.run = func(a *attacker, addr string) { <-packsPinned; run(a, addr) }
	return delayed
}

// fillPacksAndTables also writes enough for large compactions.
func fillPacksAndTables(c *rawConn) {
	putLargeValue(c)
	mustDo(c, snapshotRequest(time.Hour))
	var running sync.WaitGroup
	for _, addr := range c.profile.Endpoints {
		running.Go(func() {
			writer := orExit(dialRaw(c.profile, addr, attackerIP))
			defer writer.close()
			for range 700 {
				mustDo(writer, command(txn(16, func(int) wire.Op { return put(randomLongKey(), 1900) })))
			}
		})
	}
	running.Wait()
	for first := 0; first < smallValues; first += 128 {
		mustDo(c, command(txn(128, func(i int) wire.Op { return put(spreadKey(first+i), 2000) })))
	}
	fillPacks(c)
	time.Sleep(6 * time.Second) // until the compactions have ended
}

// loadWindows takes the user's shares of sessions and leases, and makes all replicas load their windows.
func (a *attacker) loadWindows(addr string) {
	for range 50 {
		a.holdSessions(addr)
	}
	time.Sleep(time.Hour)
}

// spreadKey returns keys between those of randomKey.
func spreadKey(i int) string { return fmt.Sprintf("a/r/%04x", i*(1<<16/smallValues)) }

// spreadRewrites causes compactions of all these keys, with requests that hardly count as recent commands.
var spreadRewrites = commands(512, func(*rawConn) wire.Op {
	return txn(8, func(int) wire.Op { return wire.Op{Kind: wire.OpAppend, Key: []byte(spreadKey(rand.IntN(smallValues)))} })
})

// holdRequests fills the user's share of the memory for requests with ones that wait for a snapshot.
func (a *attacker) holdRequests(addr string) {
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	snapshot := wire.AppendSnapshotID(nil, wire.SnapshotID{
		HistoryID: c.hello.HistoryID, Instance: epaxos.InstanceID{Epoch: c.hello.Epoch, Replica: 1, Slot: 1 << 30},
	})
	go io.Copy(io.Discard, c.stream)
	part := wire.ClientRequest{Kind: wire.RequestSnapshotPart, Token: snapshot, Payload: make([]byte, 32<<10+1)}
	c.send(slices.Repeat([]wire.ClientRequest{part}, 640)...) // the rest is for pinPacks
	time.Sleep(time.Hour)
}

// holdFrames leaves frames behind a hole in the stream, which are just long enough not to count.
func (a *attacker) holdFrames(addr string) {
	time.Sleep(time.Second)
	c := a.dialTapped(addr, 0)
	if c == nil {
		return
	}
	time.Sleep(time.Second)
	c.muted.Store(true)
	const size = 1000
	for n := range 62 {
		header := quicvarint.Append(quicvarint.Append([]byte{streamFrame, 0}, uint64(1000+n*size)), size)
		c.sendFrames(append(header, make([]byte, size)...)...)
		time.Sleep(60 * time.Millisecond)
	}
	for range 16 {
		time.Sleep(time.Second)
		c.sendFrames(pingFrame)
	}
	for padded := append([]byte{pingFrame}, make([]byte, 1200)...); ; time.Sleep(rand.N(2 * time.Second)) {
		for range 250 { // fills the connection's queue of packets
			c.sendFrames(padded...)
		}
	}
}

// holdSparseFrames is like spreadFrames for one connection. Nineteen stay below the threshold of rule U23.
func (a *attacker) holdSparseFrames(addr string) {
	time.Sleep(time.Second)
	c := a.dialTapped(addr, 0)
	if c == nil {
		return
	}
	const size = 112
	frameAt := func(offset int) []byte {
		header := quicvarint.Append(quicvarint.Append([]byte{streamFrame, 0}, uint64(offset)), size)
		return append(header, make([]byte, size)...)
	}
	orExit(0, (&rawConn{stream: c.stream}).send(wire.ClientRequest{Kind: wire.RequestPing, Payload: make([]byte, size)}))
	time.Sleep(time.Second)
	c.muted.Store(true)
	for n := range 480 {
		c.sendFrames(frameAt(1000 + n*size)...)
		for range 7 {
			c.sendFrames(slices.Repeat(frameAt(0), 10)...)
		}
		time.Sleep(8 * time.Millisecond)
	}
	c.keepAlive()
}

func (c *tappedConn) keepAlive() {
	for range time.Tick(time.Second) {
		c.sendFrames(pingFrame)
	}
}

// packRetries holds one recorded request with a short result for each pack of fillPacks.
var packRetries []wire.ClientRequest

// fillPacks fills more packs of records than the cache holds. In each, 15 results have the longest size that is packed.
func fillPacks(c *rawConn) {
	mustDo(c, command(put("a/result", 48)), command(put("a/blocker", 37_000)))
	long := command(wire.Op{Kind: wire.OpCompareAndSet, Key: []byte("a/result"), Compares: failedSwap.Compares})
	for size := 48; len(orExit(c.call(long))) < 64; size++ {
		mustDo(c, command(put("a/result", size)))
	}
	for _, id := range openSessions(c, wire.SessionOpen, 40, time.Hour) {
		var requests []wire.ClientRequest
		for number := uint64(16); number < 1024; number++ {
			r := long
			if number%16 == 0 {
				r = command(wire.Op{Kind: wire.OpDelete, Key: fmt.Append(nil, "a/p", len(packRetries))})
			}
			if r.Session, r.Number = id, number; number%16 == 0 {
				packRetries = append(packRetries, r)
			}
			requests = append(requests, r)
		}
		mustDo(c, requests...)
	}
}

// dialDeaf returns a connection that has a tiny receive window and hardly reads.
func (a *attacker) dialDeaf(addr string) *rawConn {
	c := &rawConn{profile: &a.profile, addr: addr, socket: orExit(listenNear(addr, attackerIP))}
	config := &quic.Config{
		KeepAlivePeriod: time.Second, InitialStreamReceiveWindow: 512, InitialConnectionReceiveWindow: 512,
		MaxStreamReceiveWindow: 512, MaxConnectionReceiveWindow: 512,
	}
	c.quic = orExit(quic.Dial(context.Background(), c.socket, orExit(net.ResolveUDPAddr("udp", addr)), a.profile.TLS, config))
	c.stream = orExit(c.quic.OpenStream())
	hello := wire.ClientHello{FormatMin: wire.FormatMin, FormatMax: wire.Format}
	c.stream.Write(clientproto.AppendFrame(nil, func(b []byte) []byte { return wire.AppendClientHello(b, &hello) }))
	c.send(read(wire.Stale, get("a/blocker"))) // the writer blocks on this
	io.CopyN(io.Discard, c.stream, 1000)
	go func() { // completing the first part of the write restarts its timeout
		restart := time.After(25 * time.Second)
		io.CopyN(io.Discard, c.stream, 28_000)
		<-restart
		io.CopyN(io.Discard, c.stream, 4000)
	}()
	a.connects.Add(1)
	return c
}

// pinPacks leaves about 54,000 unread responses, for each of which the replica has loaded another copy of a pack.
func (a *attacker) pinPacks(addr string) {
	const responseBytes, batch = 283, 380 // what a response counted when it kept its pack
	pacer, next := orExit(dialRaw(&a.profile, addr, attackerIP)), 0
	defer pacer.close()
	for _, bytes := range append([]int{3900 << 10, 3900 << 10}, slices.Repeat([]int{212 << 10}, 33)...) {
		c := a.dialDeaf(addr)
		for range bytes / responseBytes / batch {
			requests := make([]wire.ClientRequest, batch)
			for i := range requests {
				requests[i], next = packRetries[next%len(packRetries)], next+1
			}
			c.send(requests...)
			time.Sleep(2 * time.Millisecond)
			pacer.do(requests[batch-1])
			a.applied.Add(batch)
		}
	}
	close(packsPinned)
	time.Sleep(time.Hour)
}

var packsPinned = make(chan struct{})
