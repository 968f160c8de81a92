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
	attacks = append(attacks, attack{"call-pins", holdAndPin, floods}, attack{oneDown + "call-pins", holdAndPin, floods},
		attack{oneDown + "closing-pins", holdAndPinClosingConns, floods})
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
	pings := repeatRequest(wire.RequestPing, 25)
	var conns []*pinningConn
	for _, s := range largeConns {
		s.sendFrames(appendStreamFrame(nil, helloBytes(), pings)...)
		conns = append(conns, &pinningConn{s.tappedConn, s.socket.UDPConn, 4000})
	}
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
