package identity

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

func newCluster(t *testing.T, addrs ...string) *Cluster {
	t.Helper()
	c, err := NewCluster(addrs, time.Now())
	require.NoError(t, err)
	return c
}

func (c *Cluster) membership(t *testing.T) *Members {
	t.Helper()
	m, err := NewMembers(c.ID, c.Members)
	require.NoError(t, err)
	return m
}

func issueReplica(t *testing.T, c *Cluster, id epaxos.ReplicaID) *Credential {
	t.Helper()
	credential, err := c.Authority.IssueReplica(id, time.Now())
	require.NoError(t, err)
	return credential
}

func issueClient(t *testing.T, c *Cluster, name string) *Credential {
	t.Helper()
	credential, err := c.Authority.IssueClient(name, time.Now())
	require.NoError(t, err)
	return credential
}

// handshake runs a TLS handshake over a pipe. With TLS 1.3, the caller's handshake ends before the server has checked
// its certificate, so we also must wait for a byte.
func handshake(caller, server *tls.Config) (callerErr, serverErr error) {
	near, far := net.Pipe()
	done := make(chan error, 1)
	go func() {
		conn := tls.Server(far, server)
		err := conn.Handshake()
		if err == nil {
			_, err = conn.Write([]byte{1})
		}
		far.Close()
		done <- err
	}()
	conn := tls.Client(near, caller)
	_, callerErr = conn.Read(make([]byte, 1))
	near.Close()
	return callerErr, <-done
}

func TestHandshakesWithinACluster(t *testing.T) {
	c := newCluster(t, "a:1", "b:1", "c:1")
	server := c.Replicas[1].ServerConfig(nil)
	for name, caller := range map[string]*tls.Config{
		"peer":   c.Replicas[0].PeerConfig(c.Members[1]),
		"client": issueClient(t, c, "alice").ClientConfig(),
	} {
		if callerErr, serverErr := handshake(caller, server); callerErr != nil || serverErr != nil {
			t.Errorf("%s: caller %v, server %v", name, callerErr, serverErr)
		}
	}
}

// The server must reject invalid certificates, and report the reason.
func TestServerRefuses(t *testing.T) {
	c, foreign := newCluster(t, "a:1", "b:1", "c:1"), newCluster(t, "a:1", "b:1", "c:1")
	alice := issueClient(t, c, "alice")
	as := func(credential *Credential, protocol string) *tls.Config {
		config := credential.ClientConfig()
		config.NextProtos = []string{protocol}
		config.RootCAs = c.Replicas[0].roots()
		config.ServerName = ServerName(c.ID)
		config.VerifyConnection = nil
		return config
	}
	anonymous := as(alice, ClientProtocol)
	anonymous.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &tls.Certificate{}, nil
	}
	old := as(alice, ClientProtocol)
	old.MinVersion, old.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	for name, test := range map[string]struct {
		caller *tls.Config
		want   string
	}{
		"a client on the peers' lane":   {as(alice, PeerProtocol), "is a client"},
		"a replica that plays a client": {as(c.Replicas[0], ClientProtocol), "may not use the protocol"},
		"a peer of another cluster":     {as(foreign.Replicas[0], PeerProtocol), "not issued by this cluster's authority"},
		"a client of another cluster":   {as(issueClient(t, foreign, "eve"), ClientProtocol), "not issued by this cluster's"},
		"nobody":                        {anonymous, "certificate"},
		"an unknown protocol":           {as(alice, "epaxos-client/2"), "application protocol"},
		"an old TLS":                    {old, "version"},
	} {
		t.Run(name, func(t *testing.T) {
			callerErr, serverErr := handshake(test.caller, c.Replicas[1].ServerConfig(nil))
			if serverErr == nil || !strings.Contains(serverErr.Error(), test.want) {
				t.Errorf("server: %v, want %q", serverErr, test.want)
			}
			if callerErr == nil {
				t.Error("the caller noticed nothing")
			}
		})
	}
}

func TestTheServerReportsWhomItRefused(t *testing.T) {
	c, foreign := newCluster(t, "a:1", "b:1"), newCluster(t, "a:1", "b:1")
	caller := foreign.Replicas[0].PeerConfig(foreign.Members[1])
	caller.RootCAs = c.Replicas[0].roots()
	caller.ServerName = replicaServerName(c.ID, 2)
	caller.VerifyConnection = nil
	var reported error
	_, serverErr := handshake(caller, c.Replicas[1].ServerConfig(func(_ net.Addr, err error) { reported = err }))
	if reported == nil || !strings.Contains(reported.Error(), foreign.ID.String()) {
		t.Errorf("reported %v (server: %v), want the name with the foreign cluster", reported, serverErr)
	}
}

// The caller must also reject a server that is not the expected one.
func TestDialerRefuses(t *testing.T) {
	c, foreign := newCluster(t, "a:1", "b:1", "c:1"), newCluster(t, "a:1", "b:1", "c:1")
	alice := issueClient(t, c, "alice")
	forger, err := NewAuthority(c.ID, time.Now())
	require.NoError(t, err)
	forged, err := forger.IssueReplica(2, time.Now())
	require.NoError(t, err)
	toTwo := c.Replicas[0].PeerConfig(c.Members[1])
	for name, test := range map[string]struct {
		caller *tls.Config
		server *Credential
		want   string
	}{
		"another member":               {c.Replicas[0].PeerConfig(c.Members[2]), c.Replicas[1], "replica-3"},
		"the member with a wrong key":  {toTwo, issueReplica(t, c, 2), "according to the membership it has key"},
		"a replica of another cluster": {toTwo, foreign.Replicas[1], "valid for replica-2." + foreign.ID.String()},
		"a forged authority":           {toTwo, forged, "unknown authority"},
		"a client that serves peers":   {toTwo, alice, "replica-2"},
		"a client that serves clients": {alice.ClientConfig(), issueClient(t, c, "eve"), ServerName(c.ID)},
		"another cluster, to a client": {alice.ClientConfig(), foreign.Replicas[1], foreign.ID.String()},
		"a forger, to a client":        {alice.ClientConfig(), forged, "unknown authority"},
	} {
		t.Run(name, func(t *testing.T) {
			callerErr, _ := handshake(test.caller, test.server.ServerConfig(nil))
			if callerErr == nil || !strings.Contains(callerErr.Error(), test.want) {
				t.Errorf("caller: %v, want %q", callerErr, test.want)
			}
		})
	}
}

// A client's certificate must not be accepted from a server, even if it contains other names.
func TestAClientCertificateCannotServe(t *testing.T) {
	c := newCluster(t, "a:1")
	alice := issueClient(t, c, "alice")
	_, err := alice.Certificate.Verify(x509.VerifyOptions{
		Roots:     alice.roots(),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	})
	var invalid x509.CertificateInvalidError
	if !errors.As(err, &invalid) || invalid.Reason != x509.IncompatibleUsage {
		t.Errorf("verified as a server: %v", err)
	}
}

// If a replica of the cluster is not a member, it must pass the TLS handshake, and Members.Verify must reject it
// afterwards.
func TestVerifyRejectsNonMembers(t *testing.T) {
	c := newCluster(t, "a:1", "b:1", "c:1")
	first := c.membership(t)
	next, err := NewMembers(c.ID, c.Members[1:])
	require.NoError(t, err)
	fifth := next.InEpoch(5, 4)
	if next.Epoch() != 0 || fifth.Epoch() != 5 || fifth.Cluster() != c.ID {
		t.Errorf("epochs %d and %d", next.Epoch(), fifth.Epoch())
	}
	for name, test := range map[string]struct {
		members         *Members
		who             *Credential
		unknown, former bool
		want            string
	}{
		"a member":                       {first, c.Replicas[0], false, false, ""},
		"a stranger":                     {first, issueReplica(t, c, 9), true, false, "replica 9 is not a member (yet)"},
		"a former member, by its id":     {fifth, c.Replicas[0], true, true, "was removed: it is no longer a member in epoch 5"},
		"a former member, not known so":  {next, c.Replicas[0], true, false, "replica 1 is not a member (yet)"},
		"a joiner":                       {fifth, issueReplica(t, c, 4), true, false, "not a member of epoch 5 (yet)"},
		"a second key for a member's id": {fifth, issueReplica(t, c, 2), true, false, "according to the membership it has key"},
		"a client":                       {first, issueClient(t, c, "alice"), false, false, "is a client"},
		"a replica of another cluster":   {first, newCluster(t, "a:1").Replicas[0], false, false, "another cluster"},
	} {
		t.Run(name, func(t *testing.T) {
			m, err := test.members.Verify(test.who.Certificate)
			byKey, found := test.members.ByFingerprint(test.who.Fingerprint())
			if test.want == "" {
				if err != nil || m != c.Members[0] || !found || byKey != m {
					t.Errorf("%+v, %v; by key %+v", m, err, byKey)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), test.want) || found {
				t.Errorf("%v, want %q; by key %t", err, test.want, found)
			}
			if errors.Is(err, ErrUnknownMember) != test.unknown || errors.Is(err, ErrFormerMember) != test.former {
				t.Errorf("%v: unknown %t, former %t", err, errors.Is(err, ErrUnknownMember), errors.Is(err, ErrFormerMember))
			}
		})
	}
}

// Clients and replicas must trust a replica that has joined later, because they trust the authority.
func TestALateReplicaIsTrustedThroughTheAuthority(t *testing.T) {
	c := newCluster(t, "a:1")
	alice := issueClient(t, c, "alice")
	late := issueReplica(t, c, 7)
	if callerErr, serverErr := handshake(alice.ClientConfig(), late.ServerConfig(nil)); callerErr != nil || serverErr != nil {
		t.Errorf("a client calls: caller %v, server %v", callerErr, serverErr)
	}
	caller := late.PeerConfig(c.Members[0])
	if callerErr, serverErr := handshake(caller, c.Replicas[0].ServerConfig(nil)); callerErr != nil || serverErr != nil {
		t.Errorf("it calls a member: caller %v, server %v", callerErr, serverErr)
	}
}

func TestMembersRefuse(t *testing.T) {
	c := newCluster(t, "a:1", "b:1")
	one, two := c.Members[0], c.Members[1]
	with := func(m Member, change func(*Member)) Member {
		change(&m)
		return m
	}
	for name, second := range map[string]Member{
		"no id":           with(two, func(m *Member) { m.Replica = 0 }),
		"no address":      with(two, func(m *Member) { m.Addr = "" }),
		"no key":          with(two, func(m *Member) { m.Fingerprint = Fingerprint{} }),
		"one id twice":    with(two, func(m *Member) { m.Replica = 1 }),
		"one key twice":   with(two, func(m *Member) { m.Fingerprint = one.Fingerprint }),
		"one address for": with(two, func(m *Member) { m.Addr = one.Addr }),
	} {
		if _, err := NewMembers(c.ID, []Member{one, second}); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	if _, err := NewCluster(nil, time.Now()); err == nil {
		t.Error("made a cluster of nobody")
	}
	if _, err := NewCluster([]string{"a:1", "a:1"}, time.Now()); err == nil {
		t.Error("made a cluster with one address for two")
	}
}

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
	replica, err := LoadCredential(replicaDir)
	require.NoError(t, err)
	if replica.Name != c.Replicas[0].Name || replica.Fingerprint() != c.Members[0].Fingerprint {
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
		{0o644, 0, []string{"can read the private key"}},
		{0o600, leafValidity - time.Hour, []string{"cert.pem expires on"}},
		{0o600, leafValidity + time.Hour, []string{"cert.pem expired on"}},
		{0o644, authorityValidity - time.Hour, []string{"can read", "cert.pem expired", "ca.pem expires"}},
	} {
		require.NoError(t, os.Chmod(filepath.Join(dir, KeyFile), c.mode))
		credential, err := LoadCredential(dir)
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

// TestRenew checks that a running process starts to use a renewed certificate, but not that of another replica.
func TestRenew(t *testing.T) {
	c := newCluster(t, "a:1", "b:1")
	old := time.Now().Add(time.Minute - leafValidity)
	replica, err := c.Authority.IssueReplica(1, old)
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, replica.WriteFiles(dir))
	running, err := LoadCredential(dir)
	require.NoError(t, err)
	file := filepath.Join(dir, CertificateFile)
	if len(running.Warnings(time.Now())) != 1 {
		t.Fatalf("the certificate expires in a minute, but the warnings are %q", running.Warnings(time.Now()))
	}
	renewed, err := c.Authority.Renew(file, time.Now())
	require.NoError(t, err)
	if PublicKeyFingerprint(renewed) != replica.Fingerprint() {
		t.Error("the renewed certificate has another key")
	}
	client := issueClient(t, c, "client").ClientConfig()
	client.Time = func() time.Time { return time.Now().Add(time.Hour) } // the old one has expired
	if callerErr, serverErr := handshake(client, running.ServerConfig(nil)); callerErr != nil || serverErr != nil {
		t.Errorf("the running replica does not use the new certificate: %v, %v", callerErr, serverErr)
	}
	if warnings := running.Warnings(time.Now()); len(warnings) > 0 || !running.Expiry().Equal(renewed.NotAfter) {
		t.Errorf("after the renewal: %q, expires %v", warnings, running.Expiry())
	}

	if _, err := newCluster(t, "a:1").Authority.Renew(file, time.Now()); err == nil {
		t.Error("another authority renewed the certificate")
	}
	other := t.TempDir()
	require.NoError(t, c.Replicas[1].WriteFiles(other))
	require.NoError(t, os.Rename(filepath.Join(other, CertificateFile), file))
	if warnings := running.Warnings(time.Now()); len(warnings) != 1 || !strings.Contains(warnings[0], "belongs to") ||
		!running.Expiry().Equal(renewed.NotAfter) {
		t.Errorf("with the certificate of another replica: %q, expires %v", warnings, running.Expiry())
	}
}

func TestLoadRefuses(t *testing.T) {
	c, foreign := newCluster(t, "a:1"), newCluster(t, "a:1")
	ours, theirs := t.TempDir(), t.TempDir()
	require.NoError(t, errors.Join(c.Replicas[0].WriteFiles(ours), foreign.Replicas[0].WriteFiles(theirs)))
	good := Files{
		CA:   filepath.Join(ours, AuthorityCertificateFile),
		Cert: filepath.Join(ours, CertificateFile),
		Key:  filepath.Join(ours, KeyFile),
	}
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
		"a foreign key":        {with(func(f *Files) { f.Key = theirKey }), "does not match the certificate"},
		"a foreign authority":  {with(func(f *Files) { f.CA = theirCA }), "not issued by the authority"},
		"a key as certificate": {with(func(f *Files) { f.Cert = f.Key }), "no PEM block of type CERTIFICATE"},
		"an authority to show": {with(func(f *Files) { f.Cert = f.CA }), "does not match the certificate"},
		"an absent file":       {with(func(f *Files) { f.Key += ".absent" }), "no such file"},
	} {
		if _, err := LoadFiles(test.files); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: %v, want %q", name, err, test.want)
		}
	}
}

func TestNames(t *testing.T) {
	cluster, err := ParseClusterID("000102030405060708090a0b0c0d0e0f")
	require.NoError(t, err)
	const prefix = "epaxos://000102030405060708090a0b0c0d0e0f/"
	for text, want := range map[string]Name{
		prefix + "replica/1":          {Cluster: cluster, Replica: 1},
		prefix + "replica/4294967295": {Cluster: cluster, Replica: 1<<32 - 1},
		prefix + "client/alice.b-c_1": {Cluster: cluster, Client: "alice.b-c_1"},
	} {
		uri, err := url.Parse(text)
		require.NoError(t, err)
		got, err := parseName(uri)
		if err != nil || got != want || got.String() != text {
			t.Errorf("%s: %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{
		"https://000102030405060708090a0b0c0d0e0f/replica/1",
		"epaxos://0001/replica/1",
		"epaxos://000102030405060708090A0B0C0D0E0F/replica/1",
		prefix + "replica/0", prefix + "replica/01", prefix + "replica/+1", prefix + "replica/4294967296",
		prefix + "replica/1/", prefix + "replica/1?x", prefix + "replica/1#x", prefix + "leader/1",
		prefix + "client/", prefix + "client/a/b", prefix + "client/a%20b",
		prefix + "client/" + strings.Repeat("a", 65),
		"epaxos://user@000102030405060708090a0b0c0d0e0f/replica/1",
	} {
		uri, err := url.Parse(text)
		if err != nil {
			continue
		}
		if got, err := parseName(uri); err == nil {
			t.Errorf("%s: read as %+v", text, got)
		}
	}
}

func TestRandomNumbersDiffer(t *testing.T) {
	a, errA := NewIncarnation()
	b, errB := NewIncarnation()
	if errA != nil || errB != nil || a == 0 || a == b {
		t.Errorf("incarnations %d, %d: %v, %v", a, b, errA, errB)
	}
}
