//go:build linux

package process

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quic-go/quic-go/quicvarint"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

// A client can delay the end of its connections. Meanwhile, they must not keep the responses that they were writing.
// This attack needs -nice=0.

func init() {
	attacks = append(attacks, attack{"closing-responses", prepareLargestResponse, []flood{
		{conns: 1, firstOnly: true, run: (*attacker).readWhileClosing},
	}})
}

func prepareLargestResponse(c *rawConn) {
	for range 11 {
		openSessions(c, wire.SessionOpen, 1000, time.Hour)
	}
	openManyLeases(c)
	for full := false; !full; { // the shares for timers and recent changes, as well as Badger's memory tables
		c.send(longTTLs.request(c))
		full = orExit(c.receive()).Code != wire.CodeOK
	}
	mustDo(c, command(wire.Op{Kind: wire.OpDeleteRange, Key: []byte("a/r/"), End: []byte("a/r0")})) // room for one timer
	c.openLease()
	small := put("a/", 0)
	small.Lease, small.Expiry = c.lease, wire.Expiry{TTLMillis: 3_600_000, AtUnixMillis: math.MaxInt64}
	mustDo(c, command(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{
		small, {Kind: wire.OpClaim, Key: small.Key, Rank: math.MaxInt64},
		put("a/half", wire.ReadResultMax/2), put("a/k", 0), put("a/k"+strings.Repeat("k", wire.KeyMax-3), 0),
	}}))
}

// largestResponse returns a read whose result has nearly 2 MiB, because ReadResultMax does not count Result.NextKey.
// Later results are shorter, so that the limit for unread responses closes the earlier connections.
func largestResponse(position int) wire.ClientRequest {
	return read(wire.Stale, txn(wire.OpsMax-position, func(i int) wire.Op {
		switch {
		case i < wire.RangesMax:
			return wire.Op{Kind: wire.OpRange, Key: []byte("a/k"), End: []byte("a/l"), Limit: 1, Options: wire.RangeCount}
		case i < wire.RangesMax+2:
			return get("a/half")
		default:
			return get("a/")
		}
	}))
}

// sendAfterHello sends the first request of a connection.
func (s *stallingConn) sendAfterHello(r wire.ClientRequest) {
	const streamFrameWithOffset = 0x0c
	hello := wire.ClientHello{FormatMin: wire.FormatMin, FormatMax: wire.Format}
	offset := wire.FrameLengthBytes + len(wire.AppendClientHello(nil, &hello))
	frame := clientproto.AppendFrame(nil, func(b []byte) []byte { return wire.AppendClientRequest(b, &r) })
	for part := range slices.Chunk(frame, 1200) {
		s.sendFrames(append(quicvarint.Append([]byte{streamFrameWithOffset, 0}, uint64(offset)), part...)...)
		offset += len(part)
	}
}

// readWhileClosing makes all connections that the user may have wait for their end, each after one read.
func (a *attacker) readWhileClosing(addr string) {
	var conns []*stallingConn
	slow := a.dialSlowToClose(addr)
	for isFull := false; !isFull; {
		batch := make([]*stallingConn, 16)
		var dialing sync.WaitGroup
		for i := range batch {
			dialing.Go(func() { batch[i] = a.dialStalling(addr) })
		}
		dialing.Wait()
		isFull = slices.Contains(batch, nil)
		conns = append(conns, slices.DeleteFunc(batch, func(s *stallingConn) bool { return s == nil })...)
		for _, s := range slices.Concat(slow, conns) {
			s.sendFrames(pingFrame) // against the idle timeout
		}
	}
	for _, s := range slow {
		s.sendAcks(33)
		s.Close()
		time.Sleep(20 * time.Millisecond)
	}
	for i, s := range conns {
		s.sendAfterHello(largestResponse(i))
		time.Sleep(12 * time.Millisecond)
		s.sendFrames(bytes.Repeat(append([]byte{pathChallengeFrame}, make([]byte, 8)...), 100)...)
		for range 256 {
			s.sendFrames(pingFrame)
		}
		s.Close()
		if a.applied.Add(1); i%64 == 0 {
			for _, later := range conns[i+1:] {
				later.sendFrames(pingFrame)
			}
		}
	}
	select {}
}

// dialSlowToClose returns connections whose last packets take long, see pileUpResets.
func (a *attacker) dialSlowToClose(addr string) []*stallingConn {
	conns := make([]*stallingConn, 5)
	var preparing sync.WaitGroup
	for i := range conns {
		preparing.Go(func() {
			if conns[i] = a.dialStalling(addr); conns[i] != nil {
				conns[i].growHistory(16_000)
				conns[i].expireProbe()
			}
		})
	}
	preparing.Wait()
	return slices.DeleteFunc(conns, func(s *stallingConn) bool { return s == nil })
}
