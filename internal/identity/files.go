package identity

import (
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// These are the names of the files that WriteFiles creates.
const (
	AuthorityCertificateFile = "ca.pem"
	AuthorityKeyFile         = "ca-key.pem"
	CertificateFile          = "cert.pem"
	KeyFile                  = "key.pem"
)

const (
	pemCertificate  = "CERTIFICATE"
	pemKey          = "PRIVATE KEY"
	pemFileBytesMax = 1 << 20
)

// WriteFiles writes ca.pem and ca-key.pem to dir, which is created if it doesn't exist. A file is never overwritten.
// Only the owner can read the key. When WriteFiles returns, the files have been synced to disk.
func (a *Authority) WriteFiles(dir string) error {
	if err := writeKey(dir, AuthorityKeyFile, a.key); err != nil {
		return err
	}
	return writePEM(dir, AuthorityCertificateFile, &pem.Block{Type: pemCertificate, Bytes: a.Certificate.Raw})
}

// LoadAuthority loads the files of Authority.WriteFiles.
func LoadAuthority(dir string) (*Authority, error) {
	cert, err := readCertificate(filepath.Join(dir, AuthorityCertificateFile))
	if err != nil {
		return nil, err
	}
	key, err := readKey(filepath.Join(dir, AuthorityKeyFile), cert)
	if err != nil {
		return nil, err
	}
	if !cert.IsCA || len(cert.URIs) != 1 || cert.URIs[0].Scheme != uriScheme {
		return nil, fmt.Errorf("load %s: not the authority of an epaxos cluster",
			filepath.Join(dir, AuthorityCertificateFile))
	}
	cluster, err := ParseClusterID(cert.URIs[0].Host)
	if err != nil {
		return nil, fmt.Errorf("load %s: %w", filepath.Join(dir, AuthorityCertificateFile), err)
	}
	return &Authority{Cluster: cluster, Certificate: cert, key: key}, nil
}

// WriteFiles writes ca.pem, cert.pem and key.pem to dir, which is created if it doesn't exist. A file is never
// overwritten. Only the owner can read the key. When WriteFiles returns, the files have been synced to disk.
func (c *Credential) WriteFiles(dir string) error {
	if err := writeKey(dir, KeyFile, c.key); err != nil {
		return err
	}
	if err := writePEM(dir, CertificateFile, &pem.Block{Type: pemCertificate, Bytes: c.Certificate.Raw}); err != nil {
		return err
	}
	return writePEM(dir, AuthorityCertificateFile, &pem.Block{Type: pemCertificate, Bytes: c.authority.Raw})
}

// Files contains the paths of a credential's files.
type Files struct {
	CA   string // certificate of the authority
	Cert string
	Key  string
}

// LoadCredential loads the files of Credential.WriteFiles.
func LoadCredential(dir string) (*Credential, error) {
	return LoadFiles(Files{
		CA:   filepath.Join(dir, AuthorityCertificateFile),
		Cert: filepath.Join(dir, CertificateFile),
		Key:  filepath.Join(dir, KeyFile),
	})
}

// LoadFiles loads a credential. It checks that the key belongs to the certificate, and that the authority signed the
// certificate, but not whether the certificate has expired.
func LoadFiles(files Files) (*Credential, error) {
	authority, err := readCertificate(files.CA)
	if err != nil {
		return nil, err
	}
	cert, err := readCertificate(files.Cert)
	if err != nil {
		return nil, err
	}
	key, err := readKey(files.Key, cert)
	if err != nil {
		return nil, err
	}
	name, err := NameOf(cert)
	if err != nil {
		return nil, fmt.Errorf("load %s: %w", files.Cert, err)
	}
	if err := cert.CheckSignatureFrom(authority); err != nil {
		return nil, fmt.Errorf("load %s: it was not issued by the authority in %s: %w", files.Cert, files.CA, err)
	}
	c := &Credential{Name: name, Certificate: cert, newestCert: cert, authority: authority, key: key, files: files}
	if info, err := os.Stat(files.Key); err == nil && info.Mode()&0o004 != 0 {
		c.keyExposed = true
	}
	return c, nil
}

// Expiry returns the time when the certificate or that of the authority expires, whichever is first.
func (c *Credential) Expiry() time.Time {
	end := c.certificate().NotAfter
	if c.authority.NotAfter.Before(end) {
		return c.authority.NotAfter
	}
	return end
}

// expiryWarningPeriod is how long before the expiry of a certificate we start to warn.
const expiryWarningPeriod = 30 * 24 * time.Hour

// Warnings returns problems with the files of the credential that an operator should fix. If nothing has changed, the
// same texts are returned.
func (c *Credential) Warnings(now time.Time) (all []string) {
	if c.keyExposed {
		all = append(all, fmt.Sprintf("every user of this machine can read the private key %s: make it 0600", c.files.Key))
	}
	newest := c.certificate()
	c.mu.Lock()
	if c.reloadErr != nil {
		all = append(all, fmt.Sprintf("cannot use the new certificate %s: %v", c.files.Cert, c.reloadErr))
	}
	c.mu.Unlock()
	for _, one := range []struct {
		file, advice string
		cert         *x509.Certificate
	}{{c.files.Cert, "run \"epaxos certificate renew\"", newest}, {c.files.CA, "create a new cluster", c.authority}} {
		end := one.cert.NotAfter
		switch day := end.Format(time.DateOnly); {
		case now.After(end):
			all = append(all, fmt.Sprintf("the certificate %s expired on %s, so connections fail: %s", one.file, day,
				one.advice))
		case now.After(end.Add(-expiryWarningPeriod)):
			all = append(all, fmt.Sprintf("the certificate %s expires on %s: %s", one.file, day, one.advice))
		}
	}
	return all
}

func writeKey(dir, file string, key *ecdsa.PrivateKey) error {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return fmt.Errorf("encode %s: %w", file, err)
	}
	return writePEM(dir, file, &pem.Block{Type: pemKey, Bytes: der})
}

func writePEM(dir, file string, block *pem.Block) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("make a directory for %s: %w", file, err)
	}
	mode := os.FileMode(0o644)
	if block.Type == pemKey {
		mode = 0o600
	}
	path := filepath.Join(dir, file)
	// Use O_EXCL, because a replica is no longer a member if its key is overwritten.
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return fmt.Errorf("write %s: %w", file, err)
	}
	if err := errors.Join(pem.Encode(f, block), f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return syncDir(dir)
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("sync directory %s: %w", dir, err)
	}
	if err := errors.Join(d.Sync(), d.Close()); err != nil {
		return fmt.Errorf("sync directory %s: %w", dir, err)
	}
	return nil
}

func readCertificate(path string) (*x509.Certificate, error) {
	der, err := readPEM(path, pemCertificate)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return cert, nil
}

// readKey reads a private key and checks that it belongs to cert.
func readKey(path string, cert *x509.Certificate) (*ecdsa.PrivateKey, error) {
	der, err := readPEM(path, pemKey)
	if err != nil {
		return nil, err
	}
	parsed, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	key, ok := parsed.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("read %s: need an ECDSA key", path)
	}
	if !key.PublicKey.Equal(cert.PublicKey) {
		return nil, fmt.Errorf("read %s: the key does not match the certificate", path)
	}
	return key, nil
}

func readPEM(path, kind string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	if info.Size() > pemFileBytesMax {
		return nil, fmt.Errorf("read %s: the file has %d bytes, but the limit is %d", path, info.Size(), pemFileBytesMax)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	block, _ := pem.Decode(content)
	if block == nil || block.Type != kind {
		return nil, fmt.Errorf("read %s: no PEM block of type %s", path, kind)
	}
	return block.Bytes, nil
}
