package identity

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net"
	"net/url"
	"slices"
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

func issueReplica(t *testing.T, c *Cluster, name string) *Credential {
	t.Helper()
	credential, err := c.Authority.IssueReplica(name, time.Now())
	require.NoError(t, err)
	return credential
}

func issueClient(t *testing.T, c *Cluster, name string) *Credential {
	t.Helper()
	credential, err := c.Authority.IssueClient(name, time.Now())
	require.NoError(t, err)
	return credential
}

// forge returns the credential of a replica that another authority has issued for the same cluster.
func forge(t *testing.T, c *Cluster, name string) *Credential {
	t.Helper()
	forger, err := NewAuthority(c.Authority.Cluster, time.Now())
	require.NoError(t, err)
	return issueReplica(t, &Cluster{Authority: forger}, name)
}

// handshake runs a TLS handshake over pipes. With TLS 1.3, the caller's handshake ends before the server has checked
// its certificate, so we also must wait for a byte.
func handshake(caller, server *tls.Config) (callerErr, serverErr error) {
	// The copies buffer, as a network does. A server may write its alert while the caller still writes.
	near, nearRelay := net.Pipe()
	far, farRelay := net.Pipe()
	relay := func(to, from net.Conn) {
		io.Copy(to, from)
		to.Close()
	}
	go relay(farRelay, nearRelay)
	go relay(nearRelay, farRelay)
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
		"a peer of another cluster":     {as(foreign.Replicas[0], PeerProtocol), "another cluster"},
		"a client of another cluster":   {as(issueClient(t, foreign, "eve"), ClientProtocol), "another cluster"},
		"a forged peer":                 {as(forge(t, c, "n1"), PeerProtocol), "no trusted authority"},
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
	caller.VerifyConnection = nil
	var reported error
	_, serverErr := handshake(caller, c.Replicas[1].ServerConfig(func(_ net.Addr, err error) { reported = err }))
	if reported == nil || !strings.Contains(reported.Error(), foreign.Authority.Cluster) {
		t.Errorf("reported %v (server: %v), want the name with the foreign cluster", reported, serverErr)
	}
}

// The caller must also reject a server that is not the expected one.
func TestDialerRefuses(t *testing.T) {
	c, foreign := newCluster(t, "a:1", "b:1", "c:1"), newCluster(t, "a:1", "b:1", "c:1")
	alice := issueClient(t, c, "alice")
	forged, revoked := forge(t, c, "n2"), c.Members[1]
	revoked.NotBefore = uint64(time.Now().Unix()) + 1
	toTwo := c.Replicas[0].PeerConfig(c.Members[1])
	for name, test := range map[string]struct {
		caller *tls.Config
		server *Credential
		want   string
	}{
		"another member":               {c.Replicas[0].PeerConfig(c.Members[2]), c.Replicas[1], "replica 3 is n3"},
		"a revoked certificate":        {c.Replicas[0].PeerConfig(revoked), c.Replicas[1], "was revoked"},
		"a replica of another cluster": {toTwo, foreign.Replicas[1], "another cluster"},
		"a forged authority":           {toTwo, forged, "no trusted authority"},
		"a client that serves peers":   {toTwo, issueClient(t, c, "n2"), "instead of a replica"},
		"a client that serves clients": {alice.ClientConfig(), issueClient(t, c, "eve"), "instead of a replica"},
		"another cluster, to a client": {alice.ClientConfig(), foreign.Replicas[1], "another cluster"},
		"a forger, to a client":        {alice.ClientConfig(), forged, "no trusted authority"},
	} {
		t.Run(name, func(t *testing.T) {
			callerErr, _ := handshake(test.caller, test.server.ServerConfig(nil))
			if callerErr == nil || !strings.Contains(callerErr.Error(), test.want) {
				t.Errorf("caller: %v, want %q", callerErr, test.want)
			}
		})
	}
}

// If a replica of the cluster is not a member, it must pass the TLS handshake, and Members.Verify must reject it
// afterwards.
func TestVerifyRejectsNonMembers(t *testing.T) {
	c := newCluster(t, "a:1", "b:1", "c:1")
	first := c.membership(t)
	next, err := NewMembers(c.ID, c.Members[1:])
	require.NoError(t, err)
	fifth := next.WithEpoch(5, 4)
	if next.Epoch() != 0 || fifth.Epoch() != 5 || fifth.Cluster() != c.ID {
		t.Errorf("epochs %d and %d", next.Epoch(), fifth.Epoch())
	}
	for name, test := range map[string]struct {
		members         *Members
		id              epaxos.ReplicaID
		who             *Credential
		unknown, former bool
		want            string
	}{
		"a member":                        {first, 1, c.Replicas[0], false, false, ""},
		"a member with a new key":         {first, 1, issueReplica(t, c, "n1"), false, false, ""},
		"an unknown ID":                   {first, 9, c.Replicas[0], true, false, "replica 9 is not a member (yet)"},
		"a former member, by its ID":      {fifth, 1, c.Replicas[0], true, true, "was removed: it is no longer a member in epoch 5"},
		"a former member, not known so":   {next, 1, c.Replicas[0], true, false, "replica 1 is not a member (yet)"},
		"a former member with another ID": {fifth, 2, c.Replicas[0], true, false, "the certificate belongs to n1"},
		"a joiner":                        {fifth, 4, issueReplica(t, c, "n4"), true, false, "not a member of epoch 5 (yet)"},
		"a client with a member's name":   {first, 1, issueClient(t, c, "n1"), false, false, "not a replica of this cluster"},
		"a replica of another cluster":    {first, 1, newCluster(t, "a:1").Replicas[0], false, false, "not a replica of this cluster"},
	} {
		t.Run(name, func(t *testing.T) {
			m, err := test.members.Verify(test.id, test.who.Certificate())
			if test.want == "" {
				require.NoError(t, err)
				require.Equal(t, c.Members[0], m)
				return
			}
			require.ErrorContains(t, err, test.want)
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
	late := issueReplica(t, c, "late")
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
		"no name":         with(two, func(m *Member) { m.Name = "" }),
		"one id twice":    with(two, func(m *Member) { m.Replica = 1 }),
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

func TestNames(t *testing.T) {
	const prefix = "epaxos://prod/"
	for text, want := range map[string]Name{
		prefix + "replica/paris":                 {Cluster: "prod", Replica: "paris"},
		prefix + "client/alice.b-c_1":            {Cluster: "prod", Client: "alice.b-c_1"},
		"epaxos://eu-1.example.com/replica/DB-0": {Cluster: "eu-1.example.com", Replica: "DB-0"},
	} {
		uri, err := url.Parse(text)
		require.NoError(t, err)
		got, err := parseName(uri)
		if err != nil || got != want || got.String() != text {
			t.Errorf("%s: %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{
		"https://prod/replica/1", "epaxos:///replica/1", "epaxos://Prod/replica/1", "epaxos://prod:1/replica/1",
		prefix + "replica/", prefix + "replica/..", prefix + "replica/%61",
		prefix + "replica/1/", prefix + "replica/1?x", prefix + "replica/1#x", prefix + "leader/1",
		prefix + "client/", prefix + "client/a/b", prefix + "client/a%20b",
		prefix + "client/" + strings.Repeat("a", 65),
		"epaxos://user@prod/replica/1",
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

// crypto/tls keeps a slice for each until the connection ends.
func TestManyTimestampsAreRefused(t *testing.T) {
	c := newCluster(t, "a:1")
	client := issueClient(t, c, "eve")
	pair, config := client.current.Load().pair, client.ClientConfig()
	pair.SignedCertificateTimestamps = slices.Repeat([][]byte{{1}}, signedTimestampsMax+1)
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	_, err := handshake(config, c.Replicas[0].ServerConfig(nil))
	require.ErrorContains(t, err, "17 signed certificate timestamps", "violation of boundedness: timestamps")
}

func TestLargeChainsAreRefused(t *testing.T) {
	c := newCluster(t, "a:1")
	client := issueClient(t, c, "eve")
	issue := func(name string, uris, padding int) []byte {
		template := &x509.Certificate{
			Subject: pkix.Name{CommonName: name}, URIs: slices.Repeat([]*url.URL{{Scheme: "x"}}, uris),
			SubjectKeyId: make([]byte, padding),
		}
		cert, err := sign(template, c.Authority.Certificate, client.Certificate().PublicKey, c.Authority.key)
		require.NoError(t, err)
		return cert.Raw
	}
	for want, extra := range map[string][][]byte{
		"two intermediate authorities": {issue("a", 0, 0), issue("a", 0, 0)},
		"6 certificates":               {issue("a", 0, 0), issue("b", 0, 0), issue("c", 0, 0), issue("d", 0, 0), issue("e", 0, 0)},
		"33 URIs":                      {issue("a", chainURIsMax, 0)},
		"2 certificates":               {issue("a", 0, chainBytesMax)},
	} {
		pair, config := client.current.Load().pair, client.ClientConfig()
		pair.Certificate = slices.Concat(pair.Certificate, extra)
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
		_, err := handshake(config, c.Replicas[0].ServerConfig(nil))
		require.ErrorContains(t, err, want)
	}
}
