//go:build linux

package process

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	endian "encoding/binary"
	"math/big"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
)

// Rule U23 cannot release the frames of calls, and of connections that wait for their end. Each of them keeps a page of the
// heap if it is surrounded by frames that repeat what the replica has read, which count for nothing. These attacks need
// -nice=0.

func init() {
	floods := append(writesAtOthers(), flood{conns: 160, run: (*attacker).fillHandshakeQueue}.atFirst(),
		flood{conns: 1, run: (*attacker).fillLargeConns}.atFirst())
	queuePins := flood{conns: 1, run: (*attacker).pinHandshakeQueues}.atFirst()
	attacks = append(attacks, attack{"call-pins", holdAndPin, floods}, attack{oneDown + "call-pins", holdAndPin, floods},
		attack{oneDown + "closing-pins", holdAndPinClosingConns, floods},
		attack{oneDown + "serial-pins", pinSerially, append(slices.Clone(floods[:4]),
			flood{conns: 2, run: (*attacker).holdSessions}.atSecond(), spreadRewrites.atOthers())},
		attack{oneDown + "queue-pins", holdMemory, append(writesAtOthers(), queuePins)},
		attack{oneDown + "watch-pins", holdMemory, append(writesAtOthers(), queuePins,
			flood{conns: 2, depth: 1000, request: largeTokens.request}.atFirst())},
		attack{oneDown + "pinned-bursts", holdMemory, []flood{queuePins, {conns: 1, run: (*attacker).sendFullBurst}}},
		attack{"idle-shortage", holdMemoryAndConns, nil}, // it fails with -victim-rate=7000
		// The victim is the only one who writes during this shortage.
		attack{oneDown + "quiet-shortage", fillSessionAndTimerShares, []flood{queuePins}})
}

// sendFullBurst waits until its guaranteed rate (rule U7) allows a full share, and sends it at the same moment as to the
// other replicas.
func (a *attacker) sendFullBurst(addr string) {
	const interval, valueBytes, shareBytes = 3100 * time.Millisecond, 64 << 10, 8 << 20 // for three voters with 256 MiB
	c, err := dialRaw(&a.profile, addr, attackerIP)
	if err != nil {
		time.Sleep(probeInterval)
		return
	}
	defer c.close()
	burst := requestsOf(shareBytes/valueBytes-4, func(int) wire.ClientRequest {
		return command(put(randomKey(16), valueBytes))
	})
	for err == nil {
		time.Sleep(time.Until(time.Now().Truncate(interval).Add(interval)))
		err = c.send(burst...)
		for i := 0; i < len(burst) && err == nil; i++ {
			_, err = c.receive()
		}
	}
}

const readBytesMin = 200

// pinningConn is a connection whose stream the replica has read up to at least readBytesMin.
type pinningConn struct {
	*tappedConn
	socket *net.UDPConn
	offset uint32 // of the next frame that stays
}

func dialPinningCall(c *rawConn) *pinningConn {
	p := &pinningConn{socket: orExit(listenNear(c.addr, attackerIP)), offset: 2 * readBytesMin}
	p.tappedConn = &tappedConn{PacketConn: p.socket, remote: orExit(net.ResolveUDPAddr("udp", c.addr)), number: 1 << 20}
	config := c.profile.TLS.Clone()
	config.KeyLogWriter, config.NextProtos = p.tappedConn, []string{identity.CallProtocol}
	transport := &quic.Transport{Conn: p.tappedConn, ConnectionIDLength: connIDBytes}
	conn := orExit(transport.Dial(context.Background(), p.remote, config, nil))
	time.Sleep(50 * time.Millisecond)
	orExit(conn.OpenStream()).Write([]byte(strings.Repeat(" ", readBytesMin)))
	time.Sleep(50 * time.Millisecond)
	p.muted.Store(true)
	transport.Close()
	return p
}

func appendStreamFrame(packet []byte, offset uint32, data []byte) []byte {
	packet = endian.BigEndian.AppendUint32(append(packet, streamFrame, 0), 0x8000_0000|offset)
	return append(endian.BigEndian.AppendUint16(packet, 0x4000|uint16(len(data))), data...)
}

// pin fills some pages of a size class with frames, of which one stays in each page. It returns the number of packets.
func (p *pinningConn) pin(class, pages int) (count int) {
	data := randomValue()[:class-15]
	perPacket, perPage := min(1420/(8+len(data)), 22), 8192/class
	var packets []byte
	for n := 0; n < pages*perPage; count++ {
		var frames []byte
		for range perPacket {
			var offset uint32
			if n%perPage == 0 && n < pages*perPage && int(p.offset)+len(data) < 64<<10 {
				offset, p.offset = p.offset, p.offset+uint32(len(data))
			}
			frames, n = appendStreamFrame(frames, offset, data), n+1
		}
		p.number++
		packets = append(packets, p.out.seal(*p.connID.Load(), p.number, frames)...)
	}
	sendPackets(p.socket, p.remote.(*net.UDPAddr), packets, len(packets)/count, 1_000_000)
	return count
}

// pinPages uses one size class after the other, because new frames fill the gaps in theirs after a collection.
func pinPages(c *rawConn, extend bool) {
	began := time.Now()
	calls := make([]*pinningConn, 16)
	var dialing sync.WaitGroup
	for i := range calls {
		dialing.Go(func() { calls[i] = dialPinningCall(c) })
	}
	dialing.Wait()
	time.AfterFunc(4500*time.Millisecond-time.Since(began), func() { // the answer gives each call five more seconds
		if !extend {
			return
		}
		for _, p := range calls {
			p.PacketConn.WriteTo(p.out.seal(*p.connID.Load(), 1<<21, appendStreamFrame(nil, readBytesMin, []byte("{}\n"))), p.remote)
		}
	})
	next, interval := time.Now(), time.Second/40_000
	for _, class := range []int{128, 112, 96, 80, 64} {
		for range 39 {
			for _, p := range calls {
				time.Sleep(time.Until(next))
				next = next.Add(time.Duration(p.pin(class, 4)) * interval)
			}
		}
	}
}

// holdMemory only takes memory that rules U19 and U23 do not take back.
func holdMemory(c *rawConn) {
	putLargeValue(c)
	fillSessionAndTimerShares(c)
	atLiveReplicas(c, func(c *rawConn, _, _ int) { // the journal
		for range 100 {
			mustDo(c, command(txn(16, func(int) wire.Op { return put(randomLongKey(), 1900) })))
		}
	})
	time.Sleep(6 * time.Second) // any shortage ends
	var partial []*rawConn
	for range 6 {
		partial = append(partial, orExit(dialRaw(c.profile, c.addr, attackerIP)))
	}
	for range 4 { // unread responses
		r := orExit(dialRaw(c.profile, c.addr, attackerIP))
		r.send(slices.Repeat([]wire.ClientRequest{read(wire.Stale, get("a/large"))}, 3)...)
		time.Sleep(50 * time.Millisecond)
	}
	for _, r := range partial { // incomplete requests, which have no deadline
		r.stream.Write(append(endian.BigEndian.AppendUint32(nil, 3700<<10), make([]byte, 3690<<10)...))
	}
}

// holdMemoryAndConns causes a lasting shortage at the first replica without any further work.
func holdMemoryAndConns(c *rawConn) {
	holdMemory(c)
	for range 3 {
		watcher := orExit(dialRaw(c.profile, c.addr, attackerIP))
		go keepIdleWatches(watcher, "a/", 4000)
	}
	p := *c.profile
	p.TLS = withLargeHandshake(p.TLS)
	for err := error(nil); err == nil; {
		_, err = dialRaw(&p, c.addr, attackerIP)
	}
}

func holdAndPin(c *rawConn) {
	holdMemory(c)
	// The first round makes the replica release what it can, so that the second one can take this room, too.
	began := time.Now()
	pinPages(c, false)
	time.Sleep(5500*time.Millisecond - time.Since(began))
	pinPages(c, true)
	dialLargeConns(c)
}

// holdAndPinClosingConns lets each connection keep fewer frames than rule U23 or any share would notice in time.
func holdAndPinClosingConns(c *rawConn) {
	holdMemory(c)
	dialLargeConns(c)
	conns := beginPinning(largeConns)
	next, interval := time.Now().Add(100*time.Millisecond), time.Second/60_000
	for _, class := range []int{128, 112, 96, 80, 64} {
		for _, p := range conns {
			for range 8 {
				time.Sleep(time.Until(next))
				next = next.Add(time.Duration(p.pin(class, 4)) * interval)
			}
		}
	}
	for _, s := range largeConns {
		s.provokeClose()
	}
}

// beginPinning makes the replica read the beginning of the streams.
func beginPinning(conns []*stallingConn) (pinning []*pinningConn) {
	pings := repeatRequest(wire.RequestPing, 25)
	for _, s := range conns {
		s.sendFrames(appendStreamFrame(nil, helloBytes(), pings)...)
		pinning = append(pinning, &pinningConn{s.tappedConn, s.socket.UDPConn, 1000})
	}
	return pinning
}

// pinSerially lets only one open connection at a time keep pages, which is below the least limit of rule U24. Then it
// waits for its end behind all the others.
func pinSerially(c *rawConn) {
	const pinningCount, pages, fastCount = 30, 440, 55
	dialLargeConns(c)
	conns := beginPinning(largeConns)
	time.Sleep(100 * time.Millisecond)
	for i, s := range largeConns[pinningCount:] {
		if i < fastCount {
			s.provokeClose()
		} else {
			s.provokeSlowClose()
		}
	}
	next, interval := time.Now(), time.Second/50_000
	for i, p := range conns[:pinningCount] {
		class := []int{128, 112, 96, 80, 64}[i*5/pinningCount]
		for range pages / 4 {
			time.Sleep(time.Until(next))
			next = next.Add(time.Duration(p.pin(class, 4)) * interval)
		}
		largeConns[i].provokeSlowClose()
	}
}

// provokeSlowClose is like provokeClose, but each of the last packets uses eight time slices.
func (s *stallingConn) provokeSlowClose() {
	costly := bytes.Repeat(append([]byte{pathChallengeFrame}, make([]byte, 8)...), 70)
	s.sendFrames(costly...)
	time.Sleep(time.Millisecond)
	s.sendMany(40, func(int) []byte { return costly })
}

// beginStoppedHandshake begins a handshake that the meter stops for eleven seconds, and returns its ID, or nil.
func beginStoppedHandshake(addr string) []byte {
	socket := orExit(listenNear(addr, net.IPv4(127, 0, 0, 3)))
	defer socket.Close()
	remote, to, from, buf := orExit(net.ResolveUDPAddr("udp", addr)), make([]byte, 8), make([]byte, 8), make([]byte, 1500)
	rand.Read(to)
	rand.Read(from)
	var token []byte
	for number := range uint32(2) {
		keys := initialKeys(to, "client in")
		socket.WriteTo(sealInitial(&keys, to, from, token, number, cryptoFrameAt(0, slowAckHello(from, true))), remote)
		socket.SetReadDeadline(time.Now().Add(300 * time.Millisecond))
		n, _, err := socket.ReadFrom(buf)
		if err != nil {
			return to
		}
		retry := buf[:n]
		if n <= 40 || retry[0]&0xf0 != 0xf0 {
			break
		}
		to, token = slices.Clone(retry[15:][:retry[14]]), slices.Clone(retry[15+int(retry[14]):n-16])
	}
	return nil
}

// pinHandshakeQueues fills the queues of stopped handshakes. Each queued buffer is followed by four that a full queue
// drops, so that it keeps a page. It needs no certificate.
func (*attacker) pinHandshakeQueues(addr string) {
	began, ids := time.Now(), make([][]byte, 45)
	var dialing sync.WaitGroup
	for i := range ids {
		dialing.Go(func() { ids[i] = beginStoppedHandshake(addr) })
		time.Sleep(2 * time.Millisecond)
	}
	dialing.Wait()
	if ids = slices.DeleteFunc(ids, func(id []byte) bool { return len(id) != connIDBytes }); len(ids) < 2 {
		time.Sleep(300 * time.Millisecond)
		return
	}
	const packetBytes = 48
	var packets []byte
	add := func(id []byte, count int) {
		for range count {
			packets = append(append(append(packets, 0x40), id...), make([]byte, packetBytes-1-connIDBytes-8)...)
			packets = endian.BigEndian.AppendUint64(packets, uint64(len(packets))) // equal ends would look like resets
		}
	}
	add(ids[0], 300)
	for _, id := range ids[1:] {
		for range 256 {
			add(id, 1)
			add(ids[0], 4)
		}
	}
	socket := orExit(listenNear(addr, attackerIP))
	defer socket.Close()
	sendPackets(socket, orExit(net.ResolveUDPAddr("udp", addr)), packets, packetBytes, 60_000)
	time.Sleep(11400*time.Millisecond - time.Since(began))
}

func helloBytes() uint32 {
	hello := wire.ClientHello{FormatMin: wire.FormatMin, FormatMax: wire.Format}
	return uint32(wire.FrameLengthBytes + len(wire.AppendClientHello(nil, &hello)))
}

// repeatRequest returns count frames with a request of this kind.
func repeatRequest(kind wire.RequestKind, count int) []byte {
	return bytes.Repeat(clientproto.AppendFrame(nil, func(b []byte) []byte {
		return wire.AppendClientRequest(b, &wire.ClientRequest{ID: 1, Kind: kind})
	}), count)
}

// sendMany sends count packets at once. They must have the same size.
func (s *stallingConn) sendMany(count int, frames func(i int) []byte) {
	var packets []byte
	for i := range count {
		s.number++
		packets = append(packets, s.out.seal(*s.connID.Load(), s.number, frames(i))...)
	}
	sendPackets(s.socket.UDPConn, s.remote.(*net.UDPAddr), packets, len(packets)/count, 1_000_000)
}

// provokeClose makes the replica close the connection, whose queue of packets then delays its end.
func (s *stallingConn) provokeClose() {
	s.sendFrames(bytes.Repeat(append([]byte{pathChallengeFrame}, make([]byte, 8)...), 100)...)
	s.sendMany(68, func(int) []byte { return []byte{pingFrame, 0, 0, 0} })
}

var largeConns []*stallingConn

// withLargeHandshake makes crypto/tls keep much, although the connection only counts once.
func withLargeHandshake(config *tls.Config) *tls.Config {
	pair := *orExit(config.GetClientCertificate(&tls.CertificateRequestInfo{}))
	public, key, _ := ed25519.GenerateKey(rand.Reader)
	template := &x509.Certificate{
		SerialNumber:       big.NewInt(1),
		UnknownExtKeyUsage: slices.Repeat([]asn1.ObjectIdentifier{{1, 1}}, (3600-len(slices.Concat(pair.Certificate...)))/3),
	}
	pair.Certificate = append(slices.Clone(pair.Certificate), orExit(x509.CreateCertificate(rand.Reader, template, template, public, key)))
	changed := config.Clone()
	changed.ServerName = strings.Repeat("x", 2<<10)
	changed.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	return changed
}

func dialLargeConns(c *rawConn) {
	a := attacker{profile: *c.profile}
	a.profile.TLS = withLargeHandshake(a.profile.TLS)
	for range 7 {
		batch := make([]*stallingConn, 15)
		var dialing sync.WaitGroup
		for i := range batch {
			dialing.Go(func() { batch[i] = a.dialStalling(c.addr) })
		}
		dialing.Wait()
		largeConns = append(largeConns, slices.DeleteFunc(batch, func(s *stallingConn) bool { return s == nil })...)
	}
	for _, s := range largeConns {
		s.sendFrames(pingFrame) // against the idle timeout
	}
}

// fillLargeConns fills the receive windows with frames that count for nothing, and then the queues of packets.
func (a *attacker) fillLargeConns(string) {
	statuses := repeatRequest(wire.RequestStatus, 25) // their responses stay in flight
	for _, s := range largeConns {
		s.sendFrames(appendStreamFrame(nil, helloBytes(), statuses)...)
		time.Sleep(3 * time.Millisecond)
	}
	for _, s := range largeConns {
		s.sendMany(30, func(i int) []byte { return appendStreamFrame(nil, uint32(1000+128*i), randomValue()[:128]) })
		s.sendMany(60, func(i int) []byte { return appendStreamFrame(nil, uint32(5000+1000*i), randomValue()[:1000]) })
		time.Sleep(4 * time.Millisecond)
	}
	for _, s := range largeConns {
		s.provokeClose()
		time.Sleep(2 * time.Millisecond)
	}
	select {}
}
