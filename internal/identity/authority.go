package identity

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"net/url"
	"sync"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

const (
	authorityValidity = 20 * 365 * 24 * time.Hour
	leafValidity      = 10 * 365 * 24 * time.Hour
	// clockSkew is how far the clock of another machine can be behind when it checks a new certificate.
	clockSkew = time.Hour
)

// Authority signs the certificates of a cluster. Since it can also be used to create client certificates, you should
// not store it on the replicas, which only need Certificate.
type Authority struct {
	Cluster     ClusterID
	Certificate *x509.Certificate
	key         *ecdsa.PrivateKey
}

// Credential contains a private key, its certificate, and the authority that checks other certificates.
//
// If it was loaded from files, we notice when the certificate is renewed.
type Credential struct {
	Name        Name
	Certificate *x509.Certificate // the certificate as loaded or issued
	authority   *x509.Certificate
	key         *ecdsa.PrivateKey
	files       Files // where it was loaded from; may be empty
	keyExposed  bool  // whether other users of this machine can read the key

	mu         sync.Mutex
	newestCert *x509.Certificate // Certificate, or a renewed one with the same key
	modTime    time.Time         // when the file of newestCert was written
	reloadErr  error             // why the certificate in the file is not used
}

// NewAuthority creates the authority of a cluster. It is valid for 20 years.
func NewAuthority(cluster ClusterID, now time.Time) (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate the authority's key: %w", err)
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: "epaxos cluster " + cluster.String()},
		NotBefore:             now.Add(-clockSkew),
		NotAfter:              now.Add(authorityValidity),
		IsCA:                  true,
		MaxPathLenZero:        true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
		URIs:                  []*url.URL{{Scheme: uriScheme, Host: cluster.String()}},
	}
	cert, err := sign(template, template, &key.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("sign the authority's certificate: %w", err)
	}
	return &Authority{Cluster: cluster, Certificate: cert, key: key}, nil
}

// IssueReplica creates a key and a certificate for a replica. To make the replica a member, the fingerprint of the key
// must be added to the membership.
func (a *Authority) IssueReplica(id epaxos.ReplicaID, now time.Time) (*Credential, error) {
	name := Name{Cluster: a.Cluster, Replica: id}
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: fmt.Sprintf("epaxos replica %d", id)},
		DNSNames:    []string{replicaServerName(a.Cluster, id), ServerName(a.Cluster)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	return a.issue(name, template, now)
}

// IssueClient creates a key and a certificate for a client. The certificate is not accepted from a server.
func (a *Authority) IssueClient(client string, now time.Time) (*Credential, error) {
	name := Name{Cluster: a.Cluster, Client: client}
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: "epaxos client " + client},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	return a.issue(name, template, now)
}

// IssueClientFrom is like IssueClient, but the certificate becomes valid exactly at notBefore, without an allowance for
// clocks that are behind.
func (a *Authority) IssueClientFrom(client string, notBefore time.Time) (*Credential, error) {
	return a.IssueClient(client, notBefore.Add(clockSkew))
}

func (a *Authority) issue(name Name, template *x509.Certificate, now time.Time) (*Credential, error) {
	if err := name.validate(); err != nil {
		return nil, fmt.Errorf("issue a certificate: %w", err)
	}
	uri, err := url.Parse(name.String())
	if err != nil {
		return nil, fmt.Errorf("issue a certificate for %s: %w", name, err)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate the key of %s: %w", name, err)
	}
	template.NotBefore = now.Add(-clockSkew)
	template.URIs = []*url.URL{uri}
	cert, err := a.signLeaf(template, &key.PublicKey, now)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate of %s: %w", name, err)
	}
	return &Credential{Name: name, Certificate: cert, authority: a.Certificate, key: key}, nil
}

// signLeaf creates the certificate of a replica or client, based on a template with its name and NotBefore.
func (a *Authority) signLeaf(template *x509.Certificate, key any, now time.Time) (*x509.Certificate, error) {
	template.NotAfter = now.Add(leafValidity)
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.BasicConstraintsValid = true
	return sign(template, a.Certificate, key, a.key)
}

// sign creates a certificate for a public key, based on a template.
func sign(template, parent *x509.Certificate, key any, signer *ecdsa.PrivateKey) (*x509.Certificate, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, err
	}
	template.SerialNumber = serial.Add(serial, big.NewInt(1))
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key, signer)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// Fingerprint returns the fingerprint of the key, which identifies it in the membership.
func (c *Credential) Fingerprint() Fingerprint { return PublicKeyFingerprint(c.Certificate) }

// Secret derives a secret from the private key. It is different for each purpose, and does not change if the replica
// is restarted or the certificate is renewed with the same key.
func (c *Credential) Secret(purpose string) ([32]byte, error) {
	key, err := c.key.Bytes()
	if err != nil {
		return [32]byte{}, fmt.Errorf("derive a secret for %s: %w", purpose, err)
	}
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(purpose))
	return [32]byte(mac.Sum(nil)), nil
}
