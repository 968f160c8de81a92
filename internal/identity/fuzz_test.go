package identity

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/hostile"
)

// There must be only one valid form of a name, which is the one returned by String.
func FuzzName(f *testing.F) {
	for _, s := range []string{
		"epaxos://prod/replica/paris", "epaxos://prod/client/alice", "epaxos://prod/client/%61", "http://x", "epaxos:opaque",
		"epaxos://prod:1/replica/a", "epaxos://user@prod/client/a?b#c", "::",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		uri, err := url.Parse(s)
		if err != nil {
			return
		}
		hostile.CheckAllocations(t, hostile.AllocFactor, len(s), func() { _, _ = parseName(uri) })
		name, err := parseName(uri)
		if err != nil {
			return
		}
		if name.String() != uri.String() {
			t.Errorf("violation of integrity: %q was read as %q", uri, name)
		}
		if (name.Replica != "") == (name.Client != "") {
			t.Errorf("violation of integrity: %q is both or neither of replica and client", s)
		}
	})
}

// goldenFiles returns a stored credential, to make failures reproducible.
func goldenFiles(f *testing.F) Files {
	f.Helper()
	dir := filepath.Join("testdata", "replica")
	if os.Getenv("UPDATE_GOLDEN") != "" {
		require.NoError(f, os.RemoveAll(dir))
		cluster, err := NewCluster([]string{"a:1", "b:1", "c:1"}, time.Unix(1_700_000_000, 0))
		require.NoError(f, err)
		require.NoError(f, cluster.Replicas[0].WriteFiles(dir))
	}
	return FilesIn(dir)
}

func content(f *testing.F, path string) []byte {
	f.Helper()
	b, err := os.ReadFile(path)
	require.NoError(f, err)
	return b
}

// A certificate must only be accepted for a member if it contains that member's name, regardless of who has signed it.
func FuzzCertificate(f *testing.F) {
	block, _ := pem.Decode(content(f, goldenFiles(f).Cert))
	cert, err := x509.ParseCertificate(block.Bytes)
	require.NoError(f, err)
	name, err := NameOf(cert)
	require.NoError(f, err)
	members, err := NewMembers(name.ClusterID(), []Member{
		{Replica: 1, Name: name.Replica, Incarnation: 1, Addr: "a:1"},
	})
	require.NoError(f, err)
	_, err = members.Verify(1, cert)
	require.NoError(f, err)
	f.Add(cert.Raw)
	f.Add(bytes.Replace(cert.Raw, []byte("/replica/n1"), []byte("/replica/n2"), 1))
	f.Add(bytes.Replace(cert.Raw, []byte("/replica/n1"), []byte("/client/abc"), 1))
	f.Fuzz(func(t *testing.T, der []byte) {
		shown, err := x509.ParseCertificate(der)
		if err != nil {
			return
		}
		hostile.CheckAllocations(t, hostile.AllocFactor, len(der), func() { _, _ = NameOf(shown); _, _ = members.Verify(1, shown) })
		member, err := members.Verify(1, shown)
		if got, _ := NameOf(shown); err == nil && got != name {
			t.Errorf("violation of integrity: %s speaks for replica %d", got, member.Replica)
		}
	})
}

// LoadFiles must return a valid credential if the files belong together. Otherwise, the error must contain the name of
// a file.
func FuzzLoadFiles(f *testing.F) {
	files := goldenFiles(f)
	ca, cert, key := content(f, files.CA), content(f, files.Cert), content(f, files.Key)
	f.Add(ca, cert, key)
	f.Add(cert, cert, key)
	f.Add(ca, ca, key)
	f.Add(key, cert, ca)
	f.Add([]byte{}, cert[:len(cert)/2], []byte("-----BEGIN PRIVATE KEY-----\n-----END PRIVATE KEY-----\n"))
	f.Fuzz(func(t *testing.T, ca, cert, key []byte) {
		dir := t.TempDir()
		files := Files{CA: filepath.Join(dir, "ca"), Cert: filepath.Join(dir, "cert"), Key: filepath.Join(dir, "key")}
		for path, b := range map[string][]byte{files.CA: ca, files.Cert: cert, files.Key: key} {
			require.NoError(t, os.WriteFile(path, b, 0o600))
		}
		hostile.CheckAllocations(t, hostile.AllocFactor, len(ca)+len(cert)+len(key), func() { _, _ = LoadFiles(files) })
		credential, err := LoadFiles(files)
		if err == nil {
			if err := credential.CheckStillTrusted(credential.current.Load().chain); err != nil {
				t.Errorf("violation of integrity: a credential of another authority was loaded: %v", err)
			}
			return
		}
		if !bytes.Contains([]byte(err.Error()), []byte(dir)) {
			t.Errorf("the error names no file: %v", err)
		}
	})
}
