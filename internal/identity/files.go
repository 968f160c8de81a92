package identity

import (
	"bytes"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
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

// Files contains the paths of a credential's PEM files. Several of them may be the same file.
type Files struct {
	CA   string // the certificates of all trusted authorities
	Cert string // the certificate, followed by those of its intermediate authorities
	Key  string
}

// FilesIn returns the paths of the files that Credential.WriteFiles creates in dir.
func FilesIn(dir string) Files {
	return Files{
		CA:   filepath.Join(dir, AuthorityCertificateFile),
		Cert: filepath.Join(dir, CertificateFile),
		Key:  filepath.Join(dir, KeyFile),
	}
}

// fileContents contains what was read from Files.
type fileContents struct{ ca, cert, key []byte }

func (c fileContents) equal(other fileContents) bool {
	return bytes.Equal(c.ca, other.ca) && bytes.Equal(c.cert, other.cert) && bytes.Equal(c.key, other.key)
}

func (f Files) read() (c fileContents, err error) {
	if c.ca, err = readFile(f.CA); err != nil {
		return c, err
	}
	if c.cert, err = readFile(f.Cert); err != nil {
		return c, err
	}
	c.key, err = readFile(f.Key)
	return c, err
}

func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	content, err := io.ReadAll(io.LimitReader(f, pemFileBytesMax+1))
	if len(content) > pemFileBytesMax {
		return nil, fmt.Errorf("read %s: the file has more than %d bytes", path, pemFileBytesMax)
	}
	return content, err
}

// parseCertificates returns the certificates in the content of a file, which are at least one. It skips other blocks.
func parseCertificates(path string, content []byte) (all []*x509.Certificate, err error) {
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != pemCertificate {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("read %s: certificate %d: %w", path, len(all)+1, err)
		}
		all = append(all, cert)
	}
	switch {
	case bytes.Count(content, []byte("-----BEGIN "+pemCertificate+"-----")) > len(all): // pem.Decode skips such blocks
		return nil, fmt.Errorf("read %s: a certificate is incomplete or damaged", path)
	case len(all) == 0:
		return nil, fmt.Errorf("read %s: no PEM block of type %s", path, pemCertificate)
	}
	return all, nil
}

// parseKeyPair returns the certificates and the key in the contents of two files. The key may be RSA, ECDSA or Ed25519,
// in PKCS #1, PKCS #8 or SEC 1.
func parseKeyPair(certPath, keyPath string, cert, key []byte) ([]*x509.Certificate, tls.Certificate, error) {
	chain, err := parseCertificates(certPath, cert)
	if err != nil {
		return nil, tls.Certificate{}, err
	}
	pair, err := tls.X509KeyPair(cert, key)
	switch {
	case err == nil:
		pair.Leaf = chain[0]
		return chain, pair, nil
	case bytes.Contains(key, []byte("ENCRYPTED")):
		return nil, pair, fmt.Errorf("read %s: the key is encrypted: decrypt it, for example with \"openssl pkey\"", keyPath)
	default:
		return nil, pair, fmt.Errorf("%s must contain the key of the first certificate in %s: %w", keyPath, certPath, err)
	}
}

func encodeCertificates(all ...*x509.Certificate) (content []byte) {
	for _, cert := range all {
		content = append(content, pem.EncodeToMemory(&pem.Block{Type: pemCertificate, Bytes: cert.Raw})...)
	}
	return content
}

func writeKey(path string, key crypto.PrivateKey) error {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return createFile(path, pem.EncodeToMemory(&pem.Block{Type: pemKey, Bytes: der}), 0o600)
}

// createFile creates a file and its directory durably. It fails if the file exists.
func createFile(path string, content []byte, mode os.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return syncDir(filepath.Dir(path))
}

// replaceFile replaces a file that everybody may read, atomically and durably.
func replaceFile(path string, content []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Chmod(0o644), f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", path, err), os.Remove(f.Name()))
	}
	return syncDir(filepath.Dir(path))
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
