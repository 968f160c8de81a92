package process

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/clients"
)

// A stranger has only certificates that it has signed itself. The huge one has 125,000 empty URIs, which take far more
// memory when they are parsed.
var (
	smallCertificate = sync.OnceValue(func() *tls.Certificate { return selfSigned(1) })
	hugeCertificate  = sync.OnceValue(func() *tls.Certificate { return selfSigned(125_000) })
)

func selfSigned(uris int) *tls.Certificate {
	names := asn1.RawValue{Tag: asn1.TagSequence, IsCompound: true, Bytes: bytes.Repeat([]byte{0x86, 0}, uris)}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "admin"}, NotAfter: time.Now().Add(time.Hour),
		ExtraExtensions: []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 17}, Value: orExit(asn1.Marshal(names))}},
	}
	key := orExit(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	der := orExit(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// presenting returns the configuration of our client, with another certificate.
func (w *worker) presenting(certificate *tls.Certificate) *tls.Config {
	config := w.profile.TLS.Clone()
	config.Certificates = nil
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return certificate, nil }
	return config
}

// shakeHands presents a certificate, and waits up to five seconds for the replica to end the connection. Refused
// attempts count, too.
func shakeHands(certificate func() *tls.Certificate) func(context.Context, *worker) error {
	return func(ctx context.Context, w *worker) error {
		socket := orExit(w.listen())
		defer socket.Close()
		conn, err := quic.Dial(ctx, socket, orExit(net.ResolveUDPAddr("udp", w.Addr)), w.presenting(certificate()), nil)
		if err != nil {
			return nil
		}
		select {
		case <-conn.Context().Done():
		case <-time.After(5 * time.Second):
		}
		return conn.CloseWithError(0, "")
	}
}

// readAsStranger succeeds if our client achieves nothing with the stranger's certificate.
func readAsStranger(ctx context.Context, w *worker) error {
	time.Sleep(time.Second)
	client, err := clients.Dial(ctx, []string{w.Addr}, clients.WithTLS(w.presenting(smallCertificate())),
		clients.WithPacketConn(w.listen))
	if err != nil {
		return nil
	}
	defer client.Close()
	if errOf(client.Get(ctx, lightKey)) == nil {
		return errLeak
	}
	return nil
}

// holdHTTPConn connects to the HTTP listener, which has the address of the replica by default. It sends nothing, and
// waits for the end of the connection.
func holdHTTPConn(ctx context.Context, w *worker) error {
	conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: w.IP}}).DialContext(ctx, "tcp", w.Addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.(*net.TCPConn).SetLinger(0) // or we would run out of ports
	io.Copy(io.Discard, conn)
	return nil
}

// probesWithHealthCheck adds the liveness probe of an orchestrator to clientProbes.
func probesWithHealthCheck() map[string]probe {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: lightIP}}
	client := http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}
	probes := maps.Clone(clientProbes)
	probes["health check"] = func(ctx context.Context, p *prober) error {
		response, err := client.Do(orExit(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.replica.Addr+"/livez", nil)))
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("status %d", response.StatusCode)
		}
		return nil
	}
	return probes
}
