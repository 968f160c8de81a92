package identity

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Credential contains a private key, its certificate, and the authorities that it trusts.
//
// If it was loaded from files, each handshake and each call of Reload reads them again. Everything in them may change
// except for the name. They need not change at the same moment: while they do not fit together, the previous contents
// stay in use, and Warnings returns the reason.
type Credential struct {
	Name  Name
	files Files // empty if it was not loaded from files

	current   atomic.Pointer[keyMaterial]
	reloadErr atomic.Pointer[error] // why the files are not used; nil if they are

	reloadMu         sync.Mutex
	lastReadContents fileContents // the contents that current and reloadErr are the result of

	agreedTime func() (time.Time, bool) // see UseAgreedTime; may be nil
}

// keyMaterial is the result of reading the files once. It is immutable.
type keyMaterial struct {
	pair             tls.Certificate
	chain            []*x509.Certificate // from the certificate to a trusted authority
	trustedCerts     []*x509.Certificate
	roots            *x509.CertPool // contains trustedCerts
	trustVersion     uint64         // how often trustedCerts has changed
	othersCanReadKey bool           // whether other users of this machine can read the key
}

// LoadFiles loads a credential. It checks that the key belongs to the certificate, and that the trusted authorities
// accept the certificate for its role, but not whether the certificate has expired.
func LoadFiles(files Files) (*Credential, error) {
	contents, err := files.read()
	if err != nil {
		return nil, err
	}
	name, m, err := files.parse(contents)
	if err != nil {
		return nil, err
	}
	c := &Credential{Name: name, files: files, lastReadContents: contents}
	c.current.Store(m)
	return c, nil
}

func (f Files) parse(contents fileContents) (Name, *keyMaterial, error) {
	trusted, err := parseCertificates(f.CA, contents.ca)
	if err != nil {
		return Name{}, nil, err
	}
	presented, pair, err := parseKeyPair(f.Cert, f.Key, contents.cert, contents.key)
	if err != nil {
		return Name{}, nil, err
	}
	name, err := NameOf(pair.Leaf)
	if err != nil {
		return Name{}, nil, fmt.Errorf("load %s: %w", f.Cert, err)
	}
	m := &keyMaterial{pair: pair, trustedCerts: trusted, roots: newPool(trusted...)}
	if m.chain, err = m.verifyIgnoringTime(name, presented); err != nil {
		return Name{}, nil, fmt.Errorf("load %s with the authorities in %s: %w", f.Cert, f.CA, err)
	}
	if info, err := os.Stat(f.Key); err == nil {
		m.othersCanReadKey = info.Mode()&0o004 != 0
	}
	return name, m, nil
}

// Reload reads the files again, and uses them if they have changed and are valid.
func (c *Credential) Reload() {
	if c.files == (Files{}) {
		return
	}
	c.reloadMu.Lock()
	defer c.reloadMu.Unlock()
	// We compare contents, because modification times miss quick changes and copies that preserve them.
	contents, err := c.files.read()
	if err == nil && contents.equal(c.lastReadContents) {
		return
	}
	c.lastReadContents = contents
	if err == nil {
		err = c.replaceMaterial(contents)
	}
	if err != nil {
		c.reloadErr.Store(&err)
	} else {
		c.reloadErr.Store(nil)
	}
}

func (c *Credential) replaceMaterial(contents fileContents) error {
	name, next, err := c.files.parse(contents)
	if err != nil {
		return err
	}
	if name != c.Name {
		return fmt.Errorf("%s belongs to %s, not to %s", c.files.Cert, name, c.Name)
	}
	before := c.current.Load()
	next.trustVersion = before.trustVersion
	if !slices.EqualFunc(before.trustedCerts, next.trustedCerts, (*x509.Certificate).Equal) {
		next.trustVersion++
	}
	c.current.Store(next)
	return nil
}

// reloadedMaterial returns the newest valid contents of the files.
func (c *Credential) reloadedMaterial() *keyMaterial {
	c.Reload()
	return c.current.Load()
}

// UseAgreedTime makes handshakes check certificates against another time than that of this machine, while there is one.
// It must be called before the first handshake.
func (c *Credential) UseAgreedTime(agreedTime func() (time.Time, bool)) { c.agreedTime = agreedTime }

// Certificate returns the certificate that is in use.
func (c *Credential) Certificate() *x509.Certificate { return c.current.Load().pair.Leaf }

// TrustVersion returns how often the trusted authorities have changed.
func (c *Credential) TrustVersion() uint64 { return c.current.Load().trustVersion }

// CheckStillTrusted returns an error if the certificates of an established connection lead to no trusted authority any
// more. It ignores whether they have expired since the handshake.
func (c *Credential) CheckStillTrusted(presented []*x509.Certificate) error {
	name, err := NameOf(presented[0])
	if err == nil {
		_, err = c.current.Load().verifyIgnoringTime(name, presented)
	}
	return err
}

// usages returns the extended key usages that the owner of a name needs.
func (n Name) usages() []x509.ExtKeyUsage {
	if n.IsReplica() {
		return []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	}
	return []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
}

// These limit the certificates that one side presents, including its own.
const (
	chainLengthMax      = 5
	chainBytesMax       = 12 << 10
	chainURIsMax        = 32 // a URI of two bytes takes 150 bytes of memory
	signedTimestampsMax = 16 // signed certificate timestamps; one of three bytes takes 30
)

// CheckChainSize returns an error if presented certificates would take much memory to keep, or much time to verify.
// With several authorities of one name, verification would try each of them at each step.
func CheckChainSize(presented []*x509.Certificate) error {
	size := 0
	uris := 0
	subjects := map[string]*x509.Certificate{}
	for i, cert := range presented {
		size, uris = size+len(cert.Raw), uris+len(cert.URIs)
		if other := subjects[string(cert.RawSubject)]; other != nil && !other.Equal(cert) {
			return fmt.Errorf("two intermediate authorities are called %.80q: remove one of them", cert.Subject.CommonName)
		}
		if i > 0 {
			subjects[string(cert.RawSubject)] = cert
		}
	}
	if len(presented) > chainLengthMax || size > chainBytesMax || uris > chainURIsMax {
		return fmt.Errorf("%d certificates with %d bytes and %d URIs: the limits are %d, %d and %d", len(presented), size,
			uris, chainLengthMax, chainBytesMax, chainURIsMax)
	}
	return nil
}

// verify returns the chain from the first presented certificate, which has this name, to a trusted authority.
func (m *keyMaterial) verify(
	name Name, presented []*x509.Certificate, at time.Time,
) (chain []*x509.Certificate, _ error) {
	if err := CheckChainSize(presented); err != nil {
		return nil, fmt.Errorf("the certificate of %s: %w", name, err)
	}
	options := x509.VerifyOptions{Roots: m.roots, Intermediates: newPool(presented[1:]...), CurrentTime: at}
	for _, usage := range name.usages() { // one at a time, because Verify is satisfied with any of its usages
		options.KeyUsages = []x509.ExtKeyUsage{usage}
		chains, err := presented[0].Verify(options)
		if err != nil {
			return nil, explainVerifyError(name, err)
		}
		chain = chains[0]
	}
	return chain, nil
}

// verifyIgnoringTime is like verify, but also accepts certificates that have expired or are not valid yet.
func (m *keyMaterial) verifyIgnoringTime(name Name, presented []*x509.Certificate) ([]*x509.Certificate, error) {
	chain, errNow := m.verify(name, presented, time.Now())
	if errNow == nil {
		return chain, nil
	}
	// Try the beginning of each certificate: if a chain is valid at any time, it is valid when its youngest certificate
	// begins.
	for _, cert := range slices.Concat(presented, m.trustedCerts) {
		if chain, err := m.verify(name, presented, cert.NotBefore); err == nil {
			return chain, nil
		}
	}
	return nil, errNow
}

func explainVerifyError(name Name, err error) error {
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	_, isUnknown := errors.AsType[x509.UnknownAuthorityError](err)
	switch {
	case isUnknown:
		return fmt.Errorf("no trusted authority has issued the certificate of %s: add its authority to the CA file, or "+
			"append the intermediate ones to the certificate: %w", name, err)
	case isInvalid && invalid.Reason == x509.IncompatibleUsage && name.IsReplica():
		return fmt.Errorf("the certificate of %s needs the extended key usages serverAuth and clientAuth: %w", name, err)
	case isInvalid && invalid.Reason == x509.IncompatibleUsage:
		return fmt.Errorf("the certificate of %s needs the extended key usage clientAuth: %w", name, err)
	default:
		return fmt.Errorf("the certificate of %s is invalid: %w", name, err)
	}
}

func newPool(all ...*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, cert := range all {
		pool.AddCert(cert)
	}
	return pool
}

// WriteFiles writes ca.pem, cert.pem and key.pem of a credential that an Authority has issued to dir, which is created
// if it doesn't exist. A file is never overwritten. Only the owner can read the key. When WriteFiles returns, the files
// have been synced to disk.
func (c *Credential) WriteFiles(dir string) error {
	m, files := c.current.Load(), FilesIn(dir)
	if err := writeKey(files.Key, m.pair.PrivateKey); err != nil {
		return err
	}
	if err := createFile(files.Cert, encodeCertificates(m.pair.Leaf), 0o644); err != nil {
		return err
	}
	return createFile(files.CA, encodeCertificates(m.trustedCerts...), 0o644)
}

// Expiry returns the time when the certificate or one of its authorities expires, whichever is first.
func (c *Credential) Expiry() time.Time {
	return slices.MinFunc(c.current.Load().chain, func(a, b *x509.Certificate) int {
		return a.NotAfter.Compare(b.NotAfter)
	}).NotAfter
}

// expiryWarningPeriod is how long before the expiry of a certificate we start to warn. For a short-lived certificate,
// we only warn in the last fifth of its lifetime, by which time an automatic renewal is overdue.
const expiryWarningPeriod = 30 * 24 * time.Hour

// Warnings returns problems with the files of the credential that an operator should fix. If nothing has changed, the
// same texts are returned. It does not read the files.
func (c *Credential) Warnings(now time.Time) (all []string) {
	m := c.current.Load()
	if m.othersCanReadKey {
		all = append(all, fmt.Sprintf("every user of this machine can read the private key %s: make it 0600 or 0640",
			c.files.Key))
	}
	if err := c.reloadErr.Load(); err != nil {
		all = append(all, fmt.Sprintf("the previous certificate stays in use: %v", *err))
	}
	for i, cert := range m.chain {
		what, advice := "the certificate "+c.files.Cert, "renew it"
		if i > 0 {
			what, advice = fmt.Sprintf("the authority %q of %s", cert.Subject.CommonName, c.files.Cert), "replace it"
		}
		end := cert.NotAfter.UTC().Format(time.RFC3339)
		switch left := cert.NotAfter.Sub(now); {
		case now.Before(cert.NotBefore):
			all = append(all, fmt.Sprintf("%s is not valid before %s, so new connections fail: check the clocks", what,
				cert.NotBefore.UTC().Format(time.RFC3339)))
		case left < 0:
			all = append(all, fmt.Sprintf("%s expired on %s, so new connections fail: %s", what, end, advice))
		case left < min(expiryWarningPeriod, cert.NotAfter.Sub(cert.NotBefore)/5):
			all = append(all, fmt.Sprintf("%s expires on %s: %s", what, end, advice))
		}
	}
	return all
}
