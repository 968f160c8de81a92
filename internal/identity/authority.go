package identity

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/url"
	"path/filepath"
	"time"
)

const (
	authorityValidity = 20 * 365 * 24 * time.Hour
	leafValidity      = 10 * 365 * 24 * time.Hour
	// clockSkewMax is how far the clock of another machine can be behind when it checks a new authority.
	clockSkewMax = time.Hour
)

// Authority is our own certificate authority, for one cluster. Since its key can sign a certificate for any name, you
// should not store it on the replicas, which only need Certificate.
type Authority struct {
	Cluster     string // the name of the cluster
	Certificate *x509.Certificate
	key         crypto.PrivateKey
}

// NewAuthority creates an authority for the cluster with a name. It is valid for 20 years.
func NewAuthority(cluster string, now time.Time) (*Authority, error) {
	if err := CheckClusterName(cluster); err != nil {
		return nil, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate the authority's key: %w", err)
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{Organization: []string{"epaxos"}, CommonName: cluster},
		NotBefore:             now.Add(-clockSkewMax),
		NotAfter:              now.Add(authorityValidity),
		IsCA:                  true,
		MaxPathLenZero:        true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
		URIs:                  []*url.URL{{Scheme: uriScheme, Host: cluster}},
	}
	cert, err := sign(template, template, &key.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("sign the authority's certificate: %w", err)
	}
	return &Authority{Cluster: cluster, Certificate: cert, key: key}, nil
}

// WriteFiles writes ca.pem and ca-key.pem to dir, which is created if it doesn't exist. A file is never overwritten.
// Only the owner can read the key. When WriteFiles returns, the files have been synced to disk.
func (a *Authority) WriteFiles(dir string) error {
	if err := writeKey(filepath.Join(dir, AuthorityKeyFile), a.key); err != nil {
		return err
	}
	return createFile(filepath.Join(dir, AuthorityCertificateFile), encodeCertificates(a.Certificate), 0o644)
}

// LoadAuthority loads the files of Authority.WriteFiles.
func LoadAuthority(dir string) (*Authority, error) {
	path := filepath.Join(dir, AuthorityCertificateFile)
	files := Files{CA: path, Cert: path, Key: filepath.Join(dir, AuthorityKeyFile)}
	contents, err := files.read()
	if err != nil {
		return nil, err
	}
	_, pair, err := parseKeyPair(files.Cert, files.Key, contents.cert, contents.key)
	if err != nil {
		return nil, err
	}
	cert := pair.Leaf
	if !cert.IsCA || len(cert.URIs) != 1 || cert.URIs[0].Scheme != uriScheme {
		return nil, fmt.Errorf("load %s: not an authority that epaxos has created", path)
	}
	return &Authority{Cluster: cert.URIs[0].Host, Certificate: cert, key: pair.PrivateKey}, nil
}

// IssueReplica creates a key and a certificate for a replica, which is valid for ten years from notBefore. It is not
// backdated, because an earlier removal of the name would then revoke it.
func (a *Authority) IssueReplica(name string, notBefore time.Time) (*Credential, error) {
	return a.issue(Name{Cluster: a.Cluster, Replica: name}, notBefore)
}

// IssueClient is like IssueReplica, but for a user.
func (a *Authority) IssueClient(user string, notBefore time.Time) (*Credential, error) {
	return a.issue(Name{Cluster: a.Cluster, Client: user}, notBefore)
}

func (a *Authority) issue(name Name, notBefore time.Time) (*Credential, error) {
	if err := name.validate(); err != nil {
		return nil, fmt.Errorf("issue a certificate: %w", err)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate the key of %s: %w", name, err)
	}
	cert, err := a.signLeaf(name, &key.PublicKey, notBefore, notBefore.Add(leafValidity))
	if err != nil {
		return nil, fmt.Errorf("sign the certificate of %s: %w", name, err)
	}
	c := &Credential{Name: name}
	c.current.Store(&keyMaterial{
		pair:         tls.Certificate{Certificate: [][]byte{cert.Raw}, PrivateKey: key, Leaf: cert},
		chain:        []*x509.Certificate{cert, a.Certificate},
		trustedCerts: []*x509.Certificate{a.Certificate}, roots: newPool(a.Certificate),
	})
	return c, nil
}

// Renew replaces the certificate in a file with one for the same key, which is valid for ten years from now. Running
// processes use it for their next connections.
func (a *Authority) Renew(file string, now time.Time) (*x509.Certificate, error) {
	content, err := readFile(file)
	if err != nil {
		return nil, err
	}
	chain, err := parseCertificates(file, content)
	if err != nil {
		return nil, err
	}
	old := chain[0]
	name, err := NameOf(old)
	if err != nil || old.CheckSignatureFrom(a.Certificate) != nil {
		return nil, fmt.Errorf("renew %s: this authority has not issued it to a replica or a user", file)
	}
	// We keep NotBefore, so that a revoked certificate stays revoked (rules M18 and U11).
	renewed, err := a.signLeaf(name, old.PublicKey, old.NotBefore, now.Add(leafValidity))
	if err != nil {
		return nil, fmt.Errorf("renew %s: %w", file, err)
	}
	return renewed, replaceFile(file, encodeCertificates(renewed))
}

// signLeaf creates the certificate of a replica or client.
func (a *Authority) signLeaf(name Name, key any, notBefore, notAfter time.Time) (*x509.Certificate, error) {
	return sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: name.Replica + name.Client}, URIs: []*url.URL{name.uri()},
		NotBefore: notBefore, NotAfter: notAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: name.usages(), BasicConstraintsValid: true,
	}, a.Certificate, key, a.key)
}

// sign creates a certificate with a random serial number for a public key, based on a template.
func sign(template, parent *x509.Certificate, key any, signer crypto.PrivateKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key, signer)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}
