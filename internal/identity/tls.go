package identity

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
)

// RefusedFunc is called for each connection that a server rejects, with the remote address and the reason. The other
// side only learns that its certificate was rejected. It must not block.
type RefusedFunc func(remote net.Addr, err error)

// ServerConfig returns the TLS configuration for a replica's port. The other side's certificate must have been signed
// by the authority of the cluster. PeerProtocol requires the certificate of a replica, and ClientProtocol that of a
// client. Whether the replica is a member is not checked here, because TLS would be unable to send the reason to a
// joining or removed replica. Call Members.Verify after the handshake. refused can be nil.
func (c *Credential) ServerConfig(refused RefusedFunc) *tls.Config {
	base := c.baseConfig()
	base.NextProtos = []string{PeerProtocol, ClientProtocol}
	// We must verify the chain in VerifyConnection, like the rest of the certificate. crypto/tls does not report its own
	// errors, so an operator would not learn about unknown authorities.
	base.ClientAuth = tls.RequireAnyClientCert
	base.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		var remote net.Addr
		if hello.Conn != nil {
			remote = hello.Conn.RemoteAddr()
		}
		config := base.Clone()
		config.GetConfigForClient = nil
		config.VerifyConnection = func(state tls.ConnectionState) error {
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

// PeerConfig returns the TLS configuration for a connection to a member. The other side must have the key of this
// member.
func (c *Credential) PeerConfig(to Member) *tls.Config {
	config := c.baseConfig()
	config.NextProtos = []string{PeerProtocol}
	config.ServerName = replicaServerName(c.Name.Cluster, to.Replica)
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if state.NegotiatedProtocol != PeerProtocol {
			return fmt.Errorf("replica %d does not support the protocol %s", to.Replica, PeerProtocol)
		}
		leaf := state.PeerCertificates[0]
		name, err := replicaName(leaf, c.Name.Cluster)
		if err != nil {
			return err
		}
		if name.Replica != to.Replica {
			return fmt.Errorf("replica %d responded instead of replica %d: correct the address of one of them",
				name.Replica, to.Replica)
		}
		return to.checkKey(leaf)
	}
	return config
}

// ClientConfig returns the TLS configuration of a client. Since a client doesn't know the members, all replicas with
// a certificate of the authority are accepted.
func (c *Credential) ClientConfig() *tls.Config {
	config := c.baseConfig()
	config.NextProtos = []string{ClientProtocol}
	config.ServerName = ServerName(c.Name.Cluster)
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if state.NegotiatedProtocol != ClientProtocol {
			return fmt.Errorf("the replica does not support the protocol %s", ClientProtocol)
		}
		name, err := NameOf(state.PeerCertificates[0])
		if err != nil {
			return err
		}
		if name.Cluster != c.Name.Cluster || !name.IsReplica() {
			return fmt.Errorf("%s responded instead of a replica of cluster %s", name, c.Name.Cluster)
		}
		return nil
	}
	return config
}

func (c *Credential) baseConfig() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS13,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return c.tlsCertificate(), nil },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return c.tlsCertificate(), nil
		},
		RootCAs:                c.roots(),
		SessionTicketsDisabled: true,
	}
}

func (c *Credential) roots() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(c.authority)
	return pool
}

// verifyCaller checks the certificate of an incoming connection.
func (c *Credential) verifyCaller(state tls.ConnectionState) error {
	if len(state.PeerCertificates) == 0 {
		return errors.New("no certificate shown")
	}
	leaf := state.PeerCertificates[0]
	name, err := NameOf(leaf)
	if err != nil {
		return err
	}
	if _, err := leaf.Verify(x509.VerifyOptions{
		Roots:     c.roots(),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}); err != nil {
		return fmt.Errorf("%s: the certificate was not issued by this cluster's authority (%s): %w",
			name, c.Name.Cluster, err)
	}
	switch state.NegotiatedProtocol {
	case PeerProtocol:
		_, err := replicaName(leaf, c.Name.Cluster)
		return err
	case ClientProtocol:
		if name.Cluster != c.Name.Cluster || name.IsReplica() {
			return fmt.Errorf("%s may not use the protocol %s: a client certificate of cluster %s is required",
				name, ClientProtocol, c.Name.Cluster)
		}
		return nil
	default:
		return fmt.Errorf("%s uses protocol %q: must be %s or %s",
			name, state.NegotiatedProtocol, PeerProtocol, ClientProtocol)
	}
}
