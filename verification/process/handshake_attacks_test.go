package process

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	cryptorand "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"io"
	"log"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/transport"
)

// Floods of certificates and calls, see TestIsolation.

var (
	// Connections with one more certificate that takes much more memory when it is parsed.
	largeChains = flood{conns: 40, firstOnly: true, run: func(a *attacker, addr string) {
		a.holdConn(addr, withChain(a.profile.TLS, largeChain))
	}}
	largeChainCalls = flood{conns: 32, firstOnly: true, run: func(a *attacker, addr string) {
		a.call(addr, withChain(a.profile.TLS, largeChain), []byte("{"), 0)
	}}
	// The next two need no valid certificate.
	slowChains = flood{conns: 200, firstOnly: true, run: func(a *attacker, addr string) {
		a.call(addr, withChain(a.profile.TLS, func(own [][]byte) [][]byte {
			slowChainOnce.Do(func() { slowChain = newSlowChain(own[0]) })
			return slowChain
		}), []byte("{}\n"), 0)
	}}
	stalledChains = flood{conns: 640, firstOnly: true, run: func(a *attacker, addr string) {
		a.stallChain(attackerIP, addr)
	}}
	longCall  = []byte(`{"kind":"describe"` + strings.Repeat(`,"plan":{}`, 13_000) + "}\n")
	longCalls = flood{conns: 16, run: func(a *attacker, addr string) { a.call(addr, a.profile.TLS, longCall, 0) }}

	slowChainOnce sync.Once
	slowChain     [][]byte
)

// withChain returns a configuration that presents other certificates.
func withChain(config *tls.Config, chain func(own [][]byte) [][]byte) *tls.Config {
	changed := config.Clone()
	changed.GetClientCertificate = func(info *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		pair := *orExit(config.GetClientCertificate(info))
		pair.Certificate = chain(pair.Certificate)
		return &pair, nil
	}
	return changed
}

func largeChain(own [][]byte) [][]byte { return [][]byte{own[0], largeCertificate()} }

// largeCertificate has 125,000 empty URIs of two bytes each.
var largeCertificate = sync.OnceValue(func() []byte {
	names := asn1.RawValue{Tag: asn1.TagSequence, IsCompound: true, Bytes: bytes.Repeat([]byte{0x86, 0}, 125_000)}
	template := &x509.Certificate{
		ExtraExtensions: []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 17}, Value: orExit(asn1.Marshal(names))}},
	}
	key := orExit(ecdsa.GenerateKey(elliptic.P256(), cryptorand.Reader))
	return orExit(x509.CreateCertificate(cryptorand.Reader, template, template, key.Public(), key))
})

// newSlowChain returns a forged certificate, and 100 possible issuers with P-521 keys.
func newSlowChain(own []byte) [][]byte {
	leaf := orExit(x509.ParseCertificate(own))
	key := orExit(ecdsa.GenerateKey(elliptic.P521(), cryptorand.Reader))
	other := orExit(ecdsa.GenerateKey(elliptic.P256(), cryptorand.Reader))
	issuer := &x509.Certificate{Subject: pkix.Name{CommonName: "x"}, IsCA: true, BasicConstraintsValid: true}
	chain := [][]byte{orExit(x509.CreateCertificate(cryptorand.Reader, leaf, issuer, other.Public(), other))}
	for range 100 {
		chain = append(chain, orExit(x509.CreateCertificate(cryptorand.Reader, issuer, issuer, key.Public(), other)))
	}
	return chain
}

func orExit[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// stallingSocket drops what it would send beyond a number of bytes.
type stallingSocket struct {
	net.PacketConn
	bytesLeft atomic.Int64
}

func (s *stallingSocket) WriteTo(p []byte, to net.Addr) (int, error) {
	if s.bytesLeft.Add(-int64(len(p))) < 0 {
		return len(p), nil
	}
	return s.PacketConn.WriteTo(p, to)
}

// callBursts completes all calls of a name at the same moment, at all replicas. Package json builds an error for each
// repetition of the value.
func callBursts(start, value, end string) flood {
	request := start + strings.Repeat(value, 127<<10/len(value)) + end
	return flood{conns: 16, run: func(a *attacker, addr string) {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		body := io.MultiReader(strings.NewReader(request), burstReader{strings.NewReader("\n")})
		if _, err := transport.Call(ctx, a.profile.TLS, addr, body); err != nil {
			a.failed.Add(1)
		} else {
			a.applied.Add(1)
		}
	}}
}

// burstReader returns its bytes when the clock reaches the next even second.
type burstReader struct{ rest *strings.Reader }

func (r burstReader) Read(p []byte) (int, error) {
	if period := 2 * time.Second; r.rest.Len() > 0 {
		time.Sleep(time.Until(time.Now().Add(period).Truncate(period)))
	}
	return r.rest.Read(p)
}

// stallChain sends most of a huge certificate, and waits for the end of the handshake.
func (a *attacker) stallChain(from net.IP, addr string) {
	config := withChain(a.profile.TLS, func([][]byte) [][]byte { return [][]byte{randomValue()[:255<<10]} })
	a.callFrom(from, addr, config, nil, 240<<10)
}

// call makes one call, and waits for its end. If stallAfter is not 0, it only sends that many bytes.
func (a *attacker) call(addr string, config *tls.Config, request []byte, stallAfter int64) {
	a.callFrom(attackerIP, addr, config, request, stallAfter)
}

func (a *attacker) callFrom(from net.IP, addr string, config *tls.Config, request []byte, stallAfter int64) {
	var socket net.PacketConn = orExit(listenNear(addr, from))
	defer socket.Close()
	if stallAfter > 0 {
		stalling := &stallingSocket{PacketConn: socket}
		stalling.bytesLeft.Store(stallAfter)
		socket = stalling
	}
	config = config.Clone()
	config.NextProtos = []string{identity.CallProtocol}
	conn, err := quic.Dial(context.Background(), socket, orExit(net.ResolveUDPAddr("udp", addr)), config, nil)
	if err != nil {
		a.failed.Add(1)
		return
	}
	defer conn.CloseWithError(0, "")
	a.connects.Add(1)
	stream, err := conn.OpenStream()
	if err == nil {
		stream.Write(request)
		_, err = io.ReadAll(stream)
	}
	if err != nil {
		a.failed.Add(1)
	} else {
		a.applied.Add(1)
	}
}
