package identity

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// These are the ALPN names of the two protocols on a replica's port. They include the protocol version.
const (
	PeerProtocol   = "epaxos-peer/1"
	ClientProtocol = "epaxos-client/1"
)

const (
	uriScheme          = "epaxos"
	clientNameBytesMax = 64
	dnsSuffix          = "epaxos.internal"
	segmentReplica     = "replica"
	segmentClient      = "client"
)

// ClusterID identifies a cluster. It doesn't need to be kept secret.
type ClusterID [16]byte

// NewClusterID returns a random cluster ID.
func NewClusterID() (ClusterID, error) {
	var id ClusterID
	if _, err := rand.Read(id[:]); err != nil {
		return ClusterID{}, fmt.Errorf("draw a cluster id: %w", err)
	}
	return id, nil
}

// ParseClusterID parses the output of String.
func ParseClusterID(s string) (ClusterID, error) {
	var id ClusterID
	if err := parseHex(id[:], s); err != nil {
		return ClusterID{}, fmt.Errorf("parse cluster id %q: %w", s, err)
	}
	return id, nil
}

// String returns 32 lower-case hex digits.
func (id ClusterID) String() string { return hex.EncodeToString(id[:]) }

// NewHistory returns the ID of a new history. It consists of the time in seconds, so that it is higher than those of
// earlier histories, and 32 random bits. It is higher than the argument before, even if the clock is behind.
func NewHistory(now time.Time, before epaxos.HistoryID) (epaxos.HistoryID, error) {
	var random [4]byte
	if _, err := rand.Read(random[:]); err != nil {
		return 0, fmt.Errorf("draw a history id: %w", err)
	}
	seconds := max(uint64(now.Unix()), uint64(before>>32)+1)
	return epaxos.HistoryID(seconds<<32 | uint64(binary.BigEndian.Uint32(random[:]))), nil
}

// NewIncarnation returns a random number to identify a data directory. It is never zero.
func NewIncarnation() (uint64, error) {
	for {
		var b [8]byte
		if _, err := rand.Read(b[:]); err != nil {
			return 0, fmt.Errorf("draw an incarnation: %w", err)
		}
		if n := binary.BigEndian.Uint64(b[:]); n != 0 {
			return n, nil
		}
	}
}

// Fingerprint is the SHA-256 of a public key (SubjectPublicKeyInfo, DER). If a certificate is renewed with the same
// key, it does not change.
type Fingerprint [32]byte

// PublicKeyFingerprint returns the fingerprint of a certificate's key.
func PublicKeyFingerprint(cert *x509.Certificate) [32]byte {
	return sha256.Sum256(cert.RawSubjectPublicKeyInfo)
}

// String returns 64 lower-case hex digits.
func (f Fingerprint) String() string { return hex.EncodeToString(f[:]) }

func parseHex(into []byte, s string) error {
	if len(s) != hex.EncodedLen(len(into)) {
		return fmt.Errorf("%d characters: must be %d hexadecimal digits", len(s), hex.EncodedLen(len(into)))
	}
	_, err := hex.Decode(into, []byte(s))
	return err
}

// Name identifies the owner of a certificate. Either Replica or Client is set.
type Name struct {
	Cluster ClusterID
	Replica epaxos.ReplicaID
	Client  string
}

// IsReplica reports whether the name belongs to a replica.
func (n Name) IsReplica() bool { return n.Replica != 0 }

// String returns the name as a URI.
func (n Name) String() string {
	if n.IsReplica() {
		return fmt.Sprintf("%s://%s/%s/%d", uriScheme, n.Cluster, segmentReplica, n.Replica)
	}
	return fmt.Sprintf("%s://%s/%s/%s", uriScheme, n.Cluster, segmentClient, n.Client)
}

// validate checks that exactly one of Replica and Client is set, and the length and characters of Client.
func (n Name) validate() error {
	switch {
	case (n.Replica != 0) == (n.Client != ""):
		return fmt.Errorf("name: either a replica ID, starting at 1, or the name of a client is required")
	case len(n.Client) > clientNameBytesMax:
		return fmt.Errorf("name: client name of %d bytes: the limit is %d", len(n.Client), clientNameBytesMax)
	case strings.ContainsFunc(n.Client, notNameRune):
		return fmt.Errorf("name: client name %q: only letters, digits, '-', '_' and '.' are allowed", n.Client)
	}
	return nil
}

func notNameRune(r rune) bool {
	letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z'
	digit := r >= '0' && r <= '9'
	return !letter && !digit && r != '-' && r != '_' && r != '.'
}

// NameOf returns the name in a certificate, without verifying the signature.
func NameOf(cert *x509.Certificate) (Name, error) {
	if len(cert.URIs) != 1 {
		return Name{}, fmt.Errorf("certificate of %q: %d URIs: must have one %s:// name",
			cert.Subject.CommonName, len(cert.URIs), uriScheme)
	}
	name, err := parseName(cert.URIs[0])
	if err != nil {
		return Name{}, fmt.Errorf("certificate of %q: %w", cert.Subject.CommonName, err)
	}
	return name, nil
}

func parseName(uri *url.URL) (Name, error) {
	malformed := func(why string) error {
		return fmt.Errorf("name %q: %s: must be %s://<cluster>/replica/<id> or /client/<name>", uri, why, uriScheme)
	}
	if uri.Scheme != uriScheme {
		return Name{}, malformed("foreign scheme")
	}
	cluster, err := ParseClusterID(uri.Host)
	if err != nil {
		return Name{}, malformed("bad cluster id")
	}
	kind, value, _ := strings.Cut(strings.TrimPrefix(uri.Path, "/"), "/")
	name := Name{Cluster: cluster}
	switch kind {
	case segmentReplica:
		id, err := strconv.ParseUint(value, 10, 32)
		if err != nil {
			return Name{}, malformed("bad replica id")
		}
		name.Replica = epaxos.ReplicaID(id)
	case segmentClient:
		name.Client = value
	default:
		return Name{}, malformed("unknown kind")
	}
	// We only accept the form that String returns. If there were two forms of the same name, it may make a difference
	// whether strings or values are compared.
	if err := name.validate(); err != nil || name.String() != uri.String() {
		return Name{}, malformed("not in canonical form")
	}
	return name, nil
}

// ServerName returns the TLS server name that all replicas of a cluster use. If a client creates its own tls.Config, it
// must use this name for all addresses.
func ServerName(cluster ClusterID) string { return cluster.String() + "." + dnsSuffix }

// replicaServerName returns the TLS server name of a single replica. Its peers use it.
func replicaServerName(cluster ClusterID, id epaxos.ReplicaID) string {
	return fmt.Sprintf("replica-%d.%s", id, ServerName(cluster))
}
