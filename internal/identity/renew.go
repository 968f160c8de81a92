package identity

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// Renew replaces the certificate in a file with one that is valid for ten years. The key isn't changed, so a replica is
// still a member. Running processes use the new certificate for their next connections.
func (a *Authority) Renew(file string, now time.Time) (*x509.Certificate, error) {
	old, err := readCertificate(file)
	if err != nil {
		return nil, err
	}
	if err := old.CheckSignatureFrom(a.Certificate); err != nil || old.IsCA {
		return nil, fmt.Errorf("renew %s: this authority has not issued it", file)
	}
	renewed, err := a.signLeaf(&x509.Certificate{
		Subject: old.Subject, DNSNames: old.DNSNames, URIs: old.URIs, ExtKeyUsage: old.ExtKeyUsage,
		NotBefore: old.NotBefore, // a revoked certificate stays revoked (rule U11)
	}, old.PublicKey, now)
	if err != nil {
		return nil, fmt.Errorf("renew %s: %w", file, err)
	}
	return renewed, replacePEM(file, &pem.Block{Type: pemCertificate, Bytes: renewed.Raw})
}

// replacePEM replaces a file atomically.
func replacePEM(path string, block *pem.Block) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	err = errors.Join(f.Chmod(0o644), pem.Encode(f, block), f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", path, err), os.Remove(f.Name()))
	}
	return syncDir(filepath.Dir(path))
}

// certificate returns the newest certificate. If the file has changed since the last call, it is loaded again. If
// that fails, we keep the previous certificate, and Warnings returns the error.
func (c *Credential) certificate() *x509.Certificate {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.files.Cert == "" {
		return c.Certificate
	}
	info, err := os.Stat(c.files.Cert)
	if err != nil || info.ModTime().Equal(c.modTime) {
		return c.newestCert
	}
	c.modTime = info.ModTime()
	renewed, err := readCertificate(c.files.Cert)
	if err == nil {
		err = c.checkRenewal(renewed)
	}
	if c.reloadErr = err; err == nil {
		c.newestCert = renewed
	}
	return c.newestCert
}

func (c *Credential) checkRenewal(renewed *x509.Certificate) error {
	name, err := NameOf(renewed)
	switch {
	case err != nil:
		return err
	case name != c.Name || !c.key.PublicKey.Equal(renewed.PublicKey):
		return fmt.Errorf("it belongs to %s or to another key: restart to use it", name)
	default:
		return renewed.CheckSignatureFrom(c.authority)
	}
}

func (c *Credential) tlsCertificate() *tls.Certificate {
	leaf := c.certificate()
	return &tls.Certificate{Certificate: [][]byte{leaf.Raw}, PrivateKey: c.key, Leaf: leaf}
}
