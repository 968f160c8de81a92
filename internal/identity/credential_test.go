package identity

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFilesRoundTrip(t *testing.T) {
	c := newCluster(t, "a:1")
	authorityDir, replicaDir := filepath.Join(t.TempDir(), "ca"), filepath.Join(t.TempDir(), "replica-1")
	require.NoError(t, errors.Join(c.Authority.WriteFiles(authorityDir), c.Replicas[0].WriteFiles(replicaDir)))
	for _, key := range []string{filepath.Join(authorityDir, AuthorityKeyFile), filepath.Join(replicaDir, KeyFile)} {
		info, err := os.Stat(key)
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: mode %v, %v", key, info.Mode(), err)
		}
	}
	replica, err := LoadFiles(FilesIn(replicaDir))
	require.NoError(t, err)
	if replica.Name != c.Replicas[0].Name {
		t.Errorf("loaded %v", replica.Name)
	}
	authority, err := LoadAuthority(authorityDir)
	require.NoError(t, err)
	late, err := authority.IssueClient("late", time.Now())
	require.NoError(t, err)
	callerErr, serverErr := handshake(late.ClientConfig(), replica.ServerConfig(nil))
	if callerErr != nil || serverErr != nil {
		t.Errorf("caller %v, server %v", callerErr, serverErr)
	}
	if err := c.Replicas[0].WriteFiles(replicaDir); !errors.Is(err, os.ErrExist) {
		t.Errorf("overwrote a key: %v", err)
	}
}

func TestWarnings(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, issueClient(t, newCluster(t, "a:1"), "c").WriteFiles(dir))
	for _, c := range []struct {
		mode  os.FileMode
		after time.Duration
		want  []string
	}{
		{0o600, 0, nil},
		{0o640, 0, nil},
		{0o600, -time.Minute, []string{"check the clocks"}},
		{0o644, 0, []string{"can read the private key"}},
		{0o600, leafValidity - time.Hour, []string{"cert.pem expires on"}},
		{0o600, leafValidity + time.Hour, []string{"cert.pem expired on"}},
		{0o644, authorityValidity - time.Hour, []string{"can read", "cert.pem expired", "the authority"}},
	} {
		require.NoError(t, os.Chmod(filepath.Join(dir, KeyFile), c.mode))
		credential, err := LoadFiles(FilesIn(dir))
		require.NoError(t, err)
		got := credential.Warnings(time.Now().Add(c.after))
		if len(got) != len(c.want) {
			t.Errorf("%v after %v: %q", c.mode, c.after, got)
			continue
		}
		for i, want := range c.want {
			if !strings.Contains(got[i], want) {
				t.Errorf("%v after %v: %q, want %q", c.mode, c.after, got[i], want)
			}
		}
	}
}

// A process starts with an expired certificate, and uses the renewed one without a restart.
func TestRenew(t *testing.T) {
	c := newCluster(t, "a:1")
	c.Authority.Certificate.NotBefore = time.Now().Add(-2 * leafValidity)
	var err error
	c.Authority.Certificate, err = sign(c.Authority.Certificate, c.Authority.Certificate, c.Authority.Certificate.PublicKey, c.Authority.key)
	require.NoError(t, err)
	expired, err := c.Authority.IssueReplica("n1", time.Now().Add(-time.Minute-leafValidity))
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, expired.WriteFiles(dir))
	running, client := load(t, FilesIn(dir)), issueClient(t, c, "alice")
	require.ErrorContains(t, connect(client, running), "expired")
	require.NoError(t, client.CheckStillTrusted([]*x509.Certificate{expired.Certificate()}), "connections outlive it")

	renewed, err := c.Authority.Renew(FilesIn(dir).Cert, time.Now())
	require.NoError(t, err)
	require.Equal(t, expired.Certificate().NotBefore, renewed.NotBefore, "a renewal must not undo a revocation")
	require.NoError(t, connect(client, running))
	require.Empty(t, running.Warnings(time.Now()))
	require.Equal(t, renewed.NotAfter, running.Expiry())

	_, err = newCluster(t, "a:1").Authority.Renew(FilesIn(dir).Cert, time.Now())
	require.ErrorContains(t, err, "has not issued it")
}

func TestLoadRefuses(t *testing.T) {
	c, foreign := newCluster(t, "a:1"), newCluster(t, "a:1")
	ours, theirs := t.TempDir(), t.TempDir()
	require.NoError(t, errors.Join(c.Replicas[0].WriteFiles(ours), foreign.Replicas[0].WriteFiles(theirs)))
	good := FilesIn(ours)
	theirKey, theirCA := filepath.Join(theirs, KeyFile), filepath.Join(theirs, AuthorityCertificateFile)
	with := func(change func(*Files)) Files {
		f := good
		change(&f)
		return f
	}
	for name, test := range map[string]struct {
		files Files
		want  string
	}{
		"a foreign key":        {with(func(f *Files) { f.Key = theirKey }), "must contain the key of"},
		"a foreign authority":  {with(func(f *Files) { f.CA = theirCA }), "no trusted authority"},
		"a key as certificate": {with(func(f *Files) { f.Cert = f.Key }), "no PEM block of type CERTIFICATE"},
		"an authority to show": {with(func(f *Files) { f.Cert = f.CA }), "must contain the key of"},
		"an absent file":       {with(func(f *Files) { f.Key += ".absent" }), "no such file"},
	} {
		if _, err := LoadFiles(test.files); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: %v, want %q", name, err, test.want)
		}
	}
}

func load(t *testing.T, files Files) *Credential {
	t.Helper()
	c, err := LoadFiles(files)
	require.NoError(t, err)
	return c
}

func connect(client, replica *Credential) error {
	return errors.Join(handshake(client.ClientConfig(), replica.ServerConfig(nil)))
}

// outsideCA is a root and an intermediate authority that know nothing about epaxos.
type outsideCA struct {
	t                  *testing.T
	root, intermediate *x509.Certificate
	key                crypto.Signer // of the intermediate
}

func newKey(t *testing.T) *ecdsa.PrivateKey {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	return key
}

func newOutsideCA(t *testing.T) *outsideCA {
	template := func(name string) *x509.Certificate {
		return &x509.Certificate{
			Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
			IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
		}
	}
	ca, rootKey := &outsideCA{t: t, key: newKey(t)}, newKey(t)
	var err error
	ca.root, err = sign(template("root"), template("root"), rootKey.Public(), rootKey)
	require.NoError(t, err)
	ca.intermediate, err = sign(template("intermediate"), ca.root, ca.key.Public(), rootKey)
	require.NoError(t, err)
	return ca
}

// issue returns the files for a key, with a certificate that is valid for one day. change can be nil.
func (ca *outsideCA) issue(uri string, key crypto.Signer, change func(*x509.Certificate)) fileContents {
	ours, err := url.Parse(uri)
	require.NoError(ca.t, err)
	template := &x509.Certificate{
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(24 * time.Hour),
		DNSNames: []string{"db.example"}, URIs: []*url.URL{{Scheme: "spiffe", Host: "example", Path: "/db"}, ours},
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment,
	}
	if change != nil {
		change(template)
	}
	cert, err := sign(template, ca.intermediate, key.Public(), ca.key)
	require.NoError(ca.t, err)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(ca.t, err)
	return fileContents{encodeCertificates(ca.root), encodeCertificates(cert, ca.intermediate), encodePEM(pemKey, der)}
}

func encodePEM(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func (c fileContents) write(t *testing.T, dir string) Files {
	files := FilesIn(dir)
	require.NoError(t, errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(files.CA, c.ca, 0o644),
		os.WriteFile(files.Cert, c.cert, 0o644), os.WriteFile(files.Key, c.key, 0o640)))
	return files
}

const paris, alice = "epaxos://prod/replica/paris", "epaxos://prod/client/alice"

func TestCertificatesOfAnOutsideAuthority(t *testing.T) {
	ca := newOutsideCA(t)
	client := load(t, ca.issue(alice, newKey(t), nil).write(t, t.TempDir()))
	rsaKey, errRSA := rsa.GenerateKey(rand.Reader, 2048)
	_, edKey, errEd := ed25519.GenerateKey(rand.Reader)
	ecKey := newKey(t)
	sec1, errEC := x509.MarshalECPrivateKey(ecKey)
	require.NoError(t, errors.Join(errRSA, errEd, errEC))
	usages := func(all ...x509.ExtKeyUsage) func(*x509.Certificate) {
		return func(c *x509.Certificate) { c.ExtKeyUsage = all }
	}
	for name, test := range map[string]struct {
		key   crypto.Signer
		cert  func(*x509.Certificate)
		files func(*fileContents)
		want  string
	}{
		"RSA in PKCS #8": {key: rsaKey},
		"RSA in PKCS #1": {key: rsaKey, files: func(c *fileContents) { c.key = encodePEM("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaKey)) }},
		"Ed25519":        {key: edKey},
		"SEC 1 after parameters": {key: ecKey, files: func(c *fileContents) {
			c.key = append(encodePEM("EC PARAMETERS", []byte{1}), encodePEM("EC PRIVATE KEY", sec1)...)
		}},
		"both usages":                      {key: ecKey, cert: usages(x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)},
		"the root in the chain":            {key: ecKey, files: func(c *fileContents) { c.cert = append(c.cert, c.ca...) }},
		"only the intermediate is trusted": {key: ecKey, files: func(c *fileContents) { c.ca = encodeCertificates(ca.intermediate) }},
		"key and certificates in one file": {key: ecKey, files: func(c *fileContents) {
			c.key = slices.Concat([]byte("Bag Attributes\n"), c.key, c.cert)
			c.cert = c.key
		}},
		"only for servers": {key: ecKey, cert: usages(x509.ExtKeyUsageServerAuth), want: "serverAuth and clientAuth"},
		"no name":          {key: ecKey, cert: func(c *x509.Certificate) { c.URIs = c.URIs[:1] }, want: "URI SAN epaxos://CLUSTER/replica/NAME"},
		"two names":        {key: ecKey, cert: func(c *x509.Certificate) { c.URIs[0] = c.URIs[1] }, want: "has 2 names"},
		"no intermediate": {key: ecKey, want: "append the intermediate", files: func(c *fileContents) {
			c.cert = c.cert[:len(c.cert)-len(encodeCertificates(ca.intermediate))]
		}},
		"half a bundle":    {key: ecKey, files: func(c *fileContents) { c.ca = append(c.ca, c.ca[:100]...) }, want: "incomplete"},
		"an encrypted key": {key: ecKey, files: func(c *fileContents) { c.key = encodePEM("ENCRYPTED PRIVATE KEY", []byte{1}) }, want: "decrypt it"},
	} {
		t.Run(name, func(t *testing.T) {
			contents := ca.issue(paris, test.key, test.cert)
			if test.files != nil {
				test.files(&contents)
			}
			replica, err := LoadFiles(contents.write(t, t.TempDir()))
			if test.want != "" {
				require.ErrorContains(t, err, test.want)
				return
			}
			require.NoError(t, err)
			require.Empty(t, replica.Warnings(time.Now()), "a short-lived certificate is no problem")
			require.NoError(t, connect(client, replica))
			require.NoError(t, errors.Join(handshake(replica.PeerConfig(Member{Name: "paris"}), replica.ServerConfig(nil))))
		})
	}
}

// The files change one after the other. Connections must work at each step.
func TestReloadWaitsUntilTheFilesFit(t *testing.T) {
	ca, dir := newOutsideCA(t), t.TempDir()
	client := load(t, ca.issue(alice, newKey(t), nil).write(t, t.TempDir()))
	old, next := ca.issue(paris, newKey(t), nil), ca.issue(paris, newKey(t), nil)
	replica := load(t, old.write(t, dir))
	first := replica.Certificate()
	for want, contents := range map[string]fileContents{
		"must contain the key of":               {old.ca, next.cert, old.key},
		"no PEM block":                          {nil, next.cert, next.key},
		"belongs to epaxos://prod/replica/rome": ca.issue("epaxos://prod/replica/rome", newKey(t), nil),
	} {
		contents.write(t, dir)
		require.NoError(t, connect(client, replica))
		require.Same(t, first, replica.Certificate())
		require.Contains(t, strings.Join(replica.Warnings(time.Now()), ""), want)
	}
	require.NoError(t, os.RemoveAll(dir))
	require.NoError(t, connect(client, replica))
	next.write(t, dir)
	require.NoError(t, connect(client, replica))
	require.NotEqual(t, first.PublicKey, replica.Certificate().PublicKey)
	require.Empty(t, replica.Warnings(time.Now()))
	require.Zero(t, replica.TrustVersion())
}

// Both sides change their authority in three steps. The files are replaced as Kubernetes does it, by a symbolic link.
func TestChangeOfAuthority(t *testing.T) {
	old, next := newOutsideCA(t), newOutsideCA(t)
	dirs := map[string]string{paris: t.TempDir(), alice: t.TempDir()}
	install := func(uri string, issuer *outsideCA, trusted ...*x509.Certificate) Files {
		contents, version, link := issuer.issue(uri, newKey(t), nil), t.TempDir(), filepath.Join(dirs[uri], "..data")
		contents.ca = encodeCertificates(trusted...)
		contents.write(t, version)
		require.NoError(t, errors.Join(os.Symlink(version, link+"_tmp"), os.Rename(link+"_tmp", link)))
		return FilesIn(link)
	}
	replica, client := load(t, install(paris, old, old.root)), load(t, install(alice, old, old.root))
	thief := load(t, old.issue(alice, newKey(t), nil).write(t, t.TempDir()))
	clientConfig, serverConfig := client.ClientConfig(), replica.ServerConfig(nil)
	for _, step := range []func(uri string){
		func(uri string) { install(uri, old, old.root, next.root) },
		func(uri string) { install(uri, next, old.root, next.root) },
		func(uri string) { install(uri, next, next.root) },
	} {
		require.NoError(t, replica.CheckStillTrusted(thief.current.Load().chain))
		for _, uri := range []string{alice, paris} {
			step(uri)
			require.NoError(t, errors.Join(handshake(clientConfig, serverConfig)))
		}
	}
	require.EqualValues(t, 2, replica.TrustVersion())
	require.ErrorContains(t, replica.CheckStillTrusted(thief.current.Load().chain), "no trusted authority")
	stolen := thief.ClientConfig()
	stolen.VerifyConnection = func(tls.ConnectionState) error { return nil }
	_, err := handshake(stolen, serverConfig)
	require.ErrorContains(t, err, "no trusted authority")
}
