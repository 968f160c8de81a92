package identity

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"
)

// RefusedFunc is called for each connection that a server rejects, with the remote address and the reason. The other
// side only learns that its certificate was rejected. It must not block.
type RefusedFunc func(remote net.Addr, err error)

// ServerConfig returns the TLS configuration for a replica's port. The other side must have a trusted certificate of
// this cluster. PeerProtocol requires the certificate of a replica, and ClientProtocol that of a client. Whether the
// replica is a member is not checked here, because TLS would be unable to send the reason to a joining or removed
// replica. Call Members.Verify after the handshake. refused can be nil.
func (c *Credential) ServerConfig(refused RefusedFunc) *tls.Config {
	base := c.baseConfig(PeerProtocol, ClientProtocol, RPCProtocol)
	base.ClientAuth = tls.RequireAnyClientCert
	base.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		var remote net.Addr
		if hello.Conn != nil {
			remote = hello.Conn.RemoteAddr()
		}
		config := base.Clone()
		config.GetConfigForClient = nil
		config.VerifyConnection = func(state tls.ConnectionState) error { // it runs as soon as the certificates have arrived
			err := c.verifyCaller(state)
			if err != nil && refused != nil {
				refused(remote, err)
			}
			return err
		}
		return config, nil
	}
	return base
}

// PeerConfig returns the TLS configuration for a connection to a member. The other side must have a certificate with
// the name of this member that is not revoked.
func (c *Credential) PeerConfig(to Member) *tls.Config {
	return c.dialConfig(PeerProtocol, to.checkCertificate)
}

// ClientConfig returns the TLS configuration of a client. Since a client doesn't know the members, all replicas of its
// cluster are accepted.
func (c *Credential) ClientConfig() *tls.Config {
	return c.dialConfig(ClientProtocol, func(Name, *x509.Certificate) error { return nil })
}

// dialConfig returns the configuration for a connection to a replica of this cluster, whose certificate must also pass
// check.
func (c *Credential) dialConfig(protocol string, check func(Name, *x509.Certificate) error) *tls.Config {
	config := c.baseConfig(protocol)
	config.InsecureSkipVerify = true // VerifyConnection verifies the chain
	config.VerifyConnection = func(state tls.ConnectionState) error {
		name, err := c.verifyRemote(c.reloadedMaterial(), state)
		switch {
		case err != nil:
			return err
		case !name.IsReplica():
			return fmt.Errorf("%s responded instead of a replica", name)
		case state.NegotiatedProtocol == "": // crypto/tls rejects one that we have not offered
			return fmt.Errorf("%s does not support the protocol %s", name, protocol)
		}
		return check(name, state.PeerCertificates[0])
	}
	return config
}

// baseConfig returns a configuration that verifies nothing. We verify in VerifyConnection, because crypto/tls would
// check host names, cannot change its authorities, and does not report the errors of a server.
//
// Each side reloads the files in its first callback: a server in GetCertificate, and a dialer in VerifyConnection.
func (c *Credential) baseConfig(protocols ...string) *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS13,
		NextProtos:     protocols,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &c.reloadedMaterial().pair, nil },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &c.current.Load().pair, nil
		},
		SessionTicketsDisabled: true,
	}
}

// verifyRemote returns the name of the other side, if it has a trusted certificate of this cluster.
func (c *Credential) verifyRemote(m *keyMaterial, state tls.ConnectionState) (Name, error) {
	if len(state.PeerCertificates) == 0 {
		return Name{}, errors.New("no certificate shown")
	}
	if err := CheckChainSize(state.PeerCertificates); err != nil {
		return Name{}, err
	}
	if count := len(state.SignedCertificateTimestamps); count > signedTimestampsMax {
		return Name{}, fmt.Errorf("%d signed certificate timestamps: the limit is %d", count, signedTimestampsMax)
	}
	name, err := NameOf(state.PeerCertificates[0])
	if err != nil {
		return Name{}, err
	}
	if name.Cluster != c.Name.Cluster {
		return Name{}, fmt.Errorf("%s belongs to another cluster than %s: correct the address or the certificate",
			name, c.Name.Cluster)
	}
	now := time.Now()
	if c.agreedTime != nil {
		if agreed, ok := c.agreedTime(); ok {
			now = agreed
		}
	}
	if _, err = m.verify(name, state.PeerCertificates, now); err != nil {
		return name, cmp.Or(m.checkDates(name, state.PeerCertificates, now), err)
	}
	return name, nil
}

// AlertExpired is the TLS alert certificate_expired. QUIC sends it to the other side if an error wraps it.
const AlertExpired tls.AlertError = 45

// checkDates returns an error that wraps AlertExpired if a presented certificate or its authority is not valid now.
func (m *keyMaterial) checkDates(name Name, presented []*x509.Certificate, now time.Time) error {
	chain := slices.Clone(presented)
	for _, authority := range m.trustedCerts {
		if bytes.Equal(authority.RawSubject, presented[len(presented)-1].RawIssuer) {
			chain = append(chain, authority)
		}
	}
	for _, cert := range chain {
		if now.Before(cert.NotBefore) || now.After(cert.NotAfter) {
			return fmt.Errorf("by the clock of this machine, the certificate of %s or its authority has expired or is not "+
				"valid yet (it lasts from %s to %s): correct the clock, or renew the certificate%.0w", name,
				cert.NotBefore.UTC().Format(time.RFC3339), cert.NotAfter.UTC().Format(time.RFC3339), AlertExpired)
		}
	}
	return nil
}

// verifyCaller checks the certificate of an incoming connection.
func (c *Credential) verifyCaller(state tls.ConnectionState) error {
	name, err := c.verifyRemote(c.current.Load(), state)
	switch protocol := state.NegotiatedProtocol; {
	case err != nil:
		return err
	case protocol == ClientProtocol && name.IsReplica():
		return fmt.Errorf("%s may not use the protocol %s: the certificate of a client is required", name, protocol)
	case protocol == PeerProtocol && !name.IsReplica():
		return fmt.Errorf("%s is a client: it may not use the protocol %s", name, protocol)
	case protocol == "":
		return fmt.Errorf("%s has named no protocol", name)
	}
	return nil
}

// UserOf returns the user whose certificate a client's configuration presents, and the result of IssuedAt for it.
func UserOf(config *tls.Config) (user string, issuedAt uint64, err error) {
	cert, err := clientCertificate(config)
	if err != nil {
		return "", 0, err
	}
	name, err := NameOf(cert)
	return name.Client, IssuedAt(cert), err
}

// ClusterOf returns the cluster of the certificate that a client's configuration presents.
func ClusterOf(config *tls.Config) (ClusterID, error) {
	cert, err := clientCertificate(config)
	if err != nil {
		return ClusterID{}, err
	}
	name, err := NameOf(cert)
	return name.ClusterID(), err
}

func clientCertificate(config *tls.Config) (_ *x509.Certificate, err error) {
	pair := &tls.Certificate{}
	if config.GetClientCertificate != nil {
		pair, err = config.GetClientCertificate(&tls.CertificateRequestInfo{})
	} else if len(config.Certificates) > 0 {
		pair = &config.Certificates[0]
	}
	if err != nil || len(pair.Certificate) == 0 {
		return nil, cmp.Or(err, errors.New("the TLS configuration has no certificate"))
	}
	return x509.ParseCertificate(pair.Certificate[0])
}
