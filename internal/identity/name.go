package identity

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// These are the ALPN names of the protocols on a replica's port. They include the protocol version.
const (
	PeerProtocol   = "epaxos-peer/1"
	ClientProtocol = "epaxos-client/1"
	RPCProtocol    = "epaxos-call/1" // forms and joins clusters; both replicas and clients may use it
)

const (
	uriScheme      = "epaxos"
	nameBytesMax   = 64
	segmentReplica = "replica"
	segmentClient  = "client"
)

// ClusterID identifies a cluster in messages and files. It doesn't need to be kept secret.
type ClusterID [16]byte

// ClusterIDOf returns the ID of the cluster with a name.
func ClusterIDOf(cluster string) ClusterID {
	sum := sha256.Sum256([]byte(uriScheme + "://" + cluster))
	return ClusterID(sum[:])
}

// NewClusterName returns a random name for a cluster.
func NewClusterName() string { return strings.ToLower(rand.Text()[:12]) }

// String returns 32 lower-case hex digits.
func (id ClusterID) String() string { return hex.EncodeToString(id[:]) }

// NewLineage returns the ID of a lineage that begins now, and is greater than after.
func NewLineage(now time.Time, after epaxos.LineageID) (epaxos.LineageID, error) {
	var random [8]byte
	if _, err := rand.Read(random[:]); err != nil {
		return 0, fmt.Errorf("draw a lineage id: %w", err)
	}
	return epaxos.NewLineageID(time.Duration(now.UnixNano()), after, binary.BigEndian.Uint64(random[:])), nil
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

// Name identifies the owner of a certificate. Either Replica or Client is set.
type Name struct {
	Cluster string
	Replica string
	Client  string
}

// IsReplica reports whether the name belongs to a replica.
func (n Name) IsReplica() bool { return n.Replica != "" }

// ClusterID returns the ID of the cluster.
func (n Name) ClusterID() ClusterID { return ClusterIDOf(n.Cluster) }

// String returns the name as a URI.
func (n Name) String() string { return n.uri().String() }

func (n Name) uri() *url.URL {
	if n.IsReplica() {
		return &url.URL{Scheme: uriScheme, Host: n.Cluster, Path: "/" + segmentReplica + "/" + n.Replica}
	}
	return &url.URL{Scheme: uriScheme, Host: n.Cluster, Path: "/" + segmentClient + "/" + n.Client}
}

// The name of a cluster is the host of a URI, which some authorities convert to lower case. The other names are also
// used for directories.
var (
	clusterNamePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9-]*(\.[a-z0-9][a-z0-9-]*)*$`)
	namePattern        = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]*$`)
)

// CheckClusterName returns an error if a cluster cannot have this name.
func CheckClusterName(name string) error {
	if len(name) > nameBytesMax || !clusterNamePattern.MatchString(name) {
		return fmt.Errorf("invalid cluster name %.80q: use a name like prod or prod.example.com, in lower case and with "+
			"at most %d characters", name, nameBytesMax)
	}
	return nil
}

// CheckName returns an error if a replica or a user cannot have this name.
func CheckName(name string) error {
	if len(name) > nameBytesMax || !namePattern.MatchString(name) {
		return fmt.Errorf("invalid name %.80q: use 1 to %d letters, digits, '_', '-' and '.', and do not begin with the "+
			"last two", name, nameBytesMax)
	}
	return nil
}

func (n Name) validate() error {
	if err := CheckClusterName(n.Cluster); err != nil {
		return err
	}
	if n.IsReplica() {
		return CheckName(n.Replica)
	}
	return CheckName(n.Client)
}

// uriFormsText describes the URIs that a certificate can have.
const uriFormsText = uriScheme + "://CLUSTER/" + segmentReplica + "/NAME or " +
	uriScheme + "://CLUSTER/" + segmentClient + "/NAME"

// NameOf returns the name in a certificate, without verifying the signature. URIs with other schemes are ignored.
func NameOf(cert *x509.Certificate) (Name, error) {
	ours := slices.DeleteFunc(slices.Clone(cert.URIs), func(uri *url.URL) bool { return uri.Scheme != uriScheme })
	switch len(ours) {
	case 0:
		return Name{}, fmt.Errorf("the certificate has no name: issue it with the URI SAN %s", uriFormsText)
	case 1:
		return parseName(ours[0])
	default:
		return Name{}, fmt.Errorf("the certificate has %d names: issue it with only one URI SAN of the form %s",
			len(ours), uriFormsText)
	}
}

func parseName(uri *url.URL) (Name, error) {
	name := Name{Cluster: uri.Host}
	if role, value, _ := strings.Cut(strings.TrimPrefix(uri.Path, "/"), "/"); role == segmentReplica {
		name.Replica = value
	} else {
		name.Client = value
	}
	// We only accept the form that String returns. If there were two forms of the same name, it may make a difference
	// whether strings or values are compared.
	if name.String() != uri.String() {
		return Name{}, fmt.Errorf("the URI SAN %.200q must have the form %s", uri, uriFormsText)
	}
	if err := name.validate(); err != nil {
		return Name{}, fmt.Errorf("the URI SAN %.200q has an %w", uri, err)
	}
	return name, nil
}
