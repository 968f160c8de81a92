//go:build linux

package process

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/wire"
)

// A shortage of memory only shrinks the shares for new requests (rule U19). These attacks take all full shares of the
// first replica while it is idle, keep them, and only then add the load that causes the shortage. They need -nice=0.

func init() {
	writes := writesAtOthers()
	clients := []flood{unread.atFirst(), flood{conns: 1, run: (*attacker).fillClosingQueues}.atFirst()}
	handshakes := []flood{flood{conns: 160, run: (*attacker).fillHandshakeQueue}.atFirst()}
	chains := []flood{
		parsedChains.after(2500 * time.Millisecond),
		flood{conns: 60, run: (*attacker).fillHandshakeQueue}.atFirst().after(4 * time.Second),
	}
	all := slices.Concat(writes, clients, handshakes)
	attacks = append(attacks,
		attack{"held-shares", holdShares, all},
		attack{oneDown + "held-shares", holdShares, all},
		attack{oneDown + "held-chains", holdSharesAndClosedConns, slices.Concat(writes, clients, chains)},
		attack{"held-shares-control", putLargeValue, all},
	)
}

func writesAtOthers() []flood {
	return []flood{
		allShares[1].atOthers(), largeTxns.atOthers(),
		commands(64, func(*rawConn) wire.Op { return put(randomLongKey(), 1900) }).atOthers(),
	}
}

// atLiveReplicas calls f with a connection to each replica that is up, and with its number among count of them.
func atLiveReplicas(c *rawConn, f func(c *rawConn, n, count int)) {
	addrs := c.profile.Endpoints
	if strings.HasPrefix(os.Args[2], oneDown) {
		addrs = addrs[:2]
	}
	var running sync.WaitGroup
	for n, addr := range addrs {
		running.Go(func() {
			own := orExit(dialRaw(c.profile, addr, attackerIP))
			defer own.close()
			f(own, n, len(addrs))
		})
	}
	running.Wait()
}

var closingConns []*stallingConn

// fillClosingQueues makes connections wait for their end with full queues of packets, see resetWaitingConns.
func (a *attacker) fillClosingQueues(string) {
	time.Sleep(500 * time.Millisecond)
	for _, s := range closingConns {
		s.sendFrames(bytes.Repeat(append([]byte{pathChallengeFrame}, make([]byte, 8)...), 100)...)
		for range 256 {
			s.sendFrames(pingFrame)
		}
		time.Sleep(3 * time.Millisecond)
	}
	select {}
}

func holdSharesAndClosedConns(c *rawConn) {
	a := attacker{profile: *c.profile}
	for range closedConns.conns {
		go func() {
			for {
				a.leaveClosedConn(c.addr)
			}
		}()
	}
	holdShares(c)
}

// writeEverywhere divides count commands between the replicas that are up.
func writeEverywhere(c *rawConn, count int, op func(n int) wire.Op) {
	atLiveReplicas(c, func(c *rawConn, first, step int) {
		for n := first; n < count; n += step {
			orExit(0, c.do(command(op(n))))
		}
	})
}

func fillSessionAndTimerShares(c *rawConn) {
	for _, kind := range []wire.SessionOpKind{wire.SessionOpen, wire.SessionGrantLease} {
		for range 12 {
			ids := openSessions(c, kind, 1000, time.Hour)
			mustDo(c, requestsOf(len(ids), func(i int) wire.ClientRequest { return sessionOp(ids[i], wire.SessionCheckpoint, 0) })...)
		}
	}
	writeEverywhere(c, 520, func(n int) wire.Op {
		return txn(250, func(i int) wire.Op {
			op := put(fmt.Sprintf("a/t%06d", n*250+i), 0)
			op.Expiry.TTLMillis = 3_600_000
			return op
		})
	})
}

func holdShares(c *rawConn) {
	const batches, keysPerBatch = 80, 100
	putKeys := func(suffix string) {
		writeEverywhere(c, batches, func(n int) wire.Op {
			return txn(keysPerBatch, func(i int) wire.Op { return put(fmt.Sprintf("a/g/%0180d%s", n*keysPerBatch+i, suffix), 0) })
		})
	}
	putLargeValue(c)
	mustDo(c, command(put("a/v", 17<<10)), command(put("a/w", 0)))
	fillSessionAndTimerShares(c)
	putKeys("")
	overwrite := command(txn(64, func(i int) wire.Op { return put(fmt.Sprintf("a/d/%02d%s", i, randomValue()[i:][:1000]), 0) }))
	mustDo(c, overwrite)
	token := orExit(c.call(snapshotRequest(time.Hour)))
	atLiveReplicas(c, func(c *rawConn, _, _ int) { // newer versions make slowSnapshotScans slow
		for range 70 {
			mustDo(c, overwrite)
			_ = c.do(snapshotRequest(time.Millisecond))
		}
	})
	putKeys(strings.Repeat("x", 3850))
	dialClosingConns(c)
	holdReads(c, token)
}

func dialClosingConns(c *rawConn) {
	a := attacker{profile: *c.profile}
	for range 6 {
		batch := make([]*stallingConn, 16)
		var dialing sync.WaitGroup
		for i := range batch {
			dialing.Go(func() { batch[i] = a.dialStalling(c.addr) })
		}
		dialing.Wait()
		closingConns = append(closingConns, slices.DeleteFunc(batch, func(s *stallingConn) bool { return s == nil })...)
	}
	for range 5 { // any shortage ends
		time.Sleep(time.Second)
		for _, s := range closingConns {
			s.sendFrames(pingFrame) // against the idle timeout
		}
	}
}

// holdReads begins long reads of a snapshot, and reads that wait for a future state.
func holdReads(c *rawConn, token []byte) {
	op := txn(wire.OpsMax-wire.RangesMax, func(i int) wire.Op { return get([]string{"a/v", "a/w"}[min(i/74, 1)]) })
	op.Else = slices.Repeat([]wire.Op{get("a/w")}, wire.OpsMax)
	op.Compares = slices.Repeat([]wire.Compare{{Target: wire.CompareVersion, Relation: wire.Greater, Key: []byte("a/w")}}, wire.OpsMax)
	count := wire.Op{Kind: wire.OpRange, Key: []byte("a/g/"), End: []byte("a/g0"), Options: wire.RangeCount}
	op.Then = slices.Concat(op.Then, []wire.Op{count}, slowSnapshotScans[1:])
	slow := read(wire.SnapshotConsistency, op)
	slow.Token = token
	reader := orExit(dialRaw(c.profile, c.addr, attackerIP))
	go func() { _, _ = io.Copy(io.Discard, reader.stream) }()
	orExit(0, reader.send(slices.Repeat([]wire.ClientRequest{slow}, 6)...))
	time.Sleep(300 * time.Millisecond)

	// Go rounds each of these payloads up to 40 KiB.
	waits := read(wire.SessionConsistency, wire.Op{Kind: wire.OpTxn, Compares: []wire.Compare{{
		Target: wire.CompareValue, Relation: wire.Equal, Key: []byte("a/w"), Value: make([]byte, 32<<10),
	}}})
	waits.Token = futureReads.request(c).Token
	orExit(0, c.send(slices.Repeat([]wire.ClientRequest{waits}, 640)...))
	time.Sleep(300 * time.Millisecond)

	for _, s := range closingConns {
		s.sendFrames(pingFrame)
	}
}

// queueFillingSocket follows each ClientHello with invalid packets for the same connection.
type queueFillingSocket struct {
	net.PacketConn
	id []byte // of the last packet; it changes if the replica verifies our address
}

func (s *queueFillingSocket) WriteTo(p []byte, to net.Addr) (int, error) {
	n, err := s.PacketConn.WriteTo(p, to)
	const idOffset = 6
	if p[0]&0xf0 != 0xc0 {
		return n, err
	}
	if id := p[idOffset:][:p[idOffset-1]]; !bytes.Equal(id, s.id) {
		s.id = slices.Clone(id)
		header := slices.Concat([]byte{0x40}, id)
		if len(id) != connIDBytes {
			header = slices.Concat([]byte{0xe0}, p[1:idOffset], id)
		}
		packet := slices.Concat(header, randomValue()[:1200-len(header)])
		packet[len(packet)-2] = id[0]
		time.AfterFunc(20*time.Millisecond, func() {
			junk := orExit(listenNear(to.String(), attackerIP))
			defer junk.Close()
			var packets []byte
			for i := range 256 {
				packet[len(packet)-1] = byte(i)
				packets = append(packets, packet...)
			}
			sendPackets(junk, to.(*net.UDPAddr), packets, len(packet), 50_000)
		})
	}
	return n, err
}

// fillHandshakeQueue fills the queue of packets of a handshake that waits for its turn.
func (a *attacker) fillHandshakeQueue(addr string) {
	socket := orExit(listenNear(addr, net.IPv4(127, 0, 0, byte(3+rand.IntN(4)))))
	defer socket.Close()
	remote := orExit(net.ResolveUDPAddr("udp", addr))
	config := a.profile.TLS.Clone()
	config.CurvePreferences = []tls.CurveID{tls.X25519} // the hello fits into one packet, so the replica's meter sees none
	conn, err := quic.Dial(context.Background(), &queueFillingSocket{PacketConn: socket}, remote, config, nil)
	if err != nil {
		a.failed.Add(1)
		time.Sleep(200 * time.Millisecond)
		return
	}
	a.connects.Add(1)
	conn.CloseWithError(0, "")
}
