package profile

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/identity"
)

// These are the environment variables that FromEnv reads.
const (
	EnvFile      = "EPAXOS_PROFILE"
	EnvEndpoints = "EPAXOS_ENDPOINTS" // separated by commas
	EnvCA        = "EPAXOS_TLS_CA"
	EnvCert      = "EPAXOS_TLS_CERT"
	EnvKey       = "EPAXOS_TLS_KEY"
)

// Source says where the settings of a client are. Without File, all other fields are required. With File, those that
// are set replace the settings in the file.
type Source struct {
	File      string   // a client profile
	Endpoints []string // host:port of replicas; one is sufficient, because the client learns the others
	CA        string   // PEM file with the certificates of all trusted authorities
	Cert      string   // PEM file with the client's certificate, followed by those of its intermediate authorities
	Key       string   // PEM file with the client's private key
}

// FromEnv returns the source that the environment describes. lookup is usually os.LookupEnv. If EPAXOS_PROFILE is set,
// the variables EPAXOS_TLS_* are ignored, because they may be meant for a replica on the same machine.
func FromEnv(lookup func(name string) (string, bool)) Source {
	get := func(name string) string {
		value, _ := lookup(name)
		return value
	}
	s := Source{File: get(EnvFile), Endpoints: strings.Fields(strings.ReplaceAll(get(EnvEndpoints), ",", " "))}
	if s.File == "" {
		s.CA = get(EnvCA)
		s.Cert = get(EnvCert)
		s.Key = get(EnvKey)
	}
	return s
}

// Or returns s, with the values of defaults in its empty fields.
func (s Source) Or(defaults Source) Source {
	if len(s.Endpoints) == 0 {
		s.Endpoints = defaults.Endpoints
	}
	s.File, s.CA = cmp.Or(s.File, defaults.File), cmp.Or(s.CA, defaults.CA)
	s.Cert, s.Key = cmp.Or(s.Cert, defaults.Cert), cmp.Or(s.Key, defaults.Key)
	return s
}

// Equal reports whether all fields are equal.
func (s Source) Equal(other Source) bool {
	hasSameCredentials := s.CA == other.CA && s.Cert == other.Cert && s.Key == other.Key
	return s.File == other.File && slices.Equal(s.Endpoints, other.Endpoints) && hasSameCredentials
}

// ErrIncomplete means that a Source has neither a file nor all other fields.
var ErrIncomplete = errors.New("the settings of the client are incomplete")

// Load reads the profile, if there is one, and the certificates and the key.
func (s Source) Load() (Profile, error) {
	var file config.Profile
	if s.File != "" {
		var err error
		if file, err = config.LoadProfile(s.File); err != nil {
			return Profile{}, fmt.Errorf("load the client profile: %w", err)
		}
		s = s.Or(Source{Endpoints: file.Endpoints, CA: file.CA, Cert: file.Cert, Key: file.Key})
	}
	if missing := s.missingVariables(); len(missing) > 0 {
		return Profile{}, fmt.Errorf("%w: set %s, or %s", ErrIncomplete, strings.Join(missing, ", "), EnvFile)
	}
	credential, err := identity.LoadFiles(identity.Files{CA: s.CA, Cert: s.Cert, Key: s.Key})
	if err != nil {
		return Profile{}, fmt.Errorf("load the client's certificate: %w", err)
	}
	name := credential.Name
	if name.IsReplica() {
		return Profile{}, fmt.Errorf("the certificate %s belongs to %s, but a client needs one for %s", s.Cert, name,
			identity.Name{Cluster: name.Cluster, Client: "USER"})
	}
	return Profile{
		Cluster: name.ClusterID(), LineageID: file.LineageID, Endpoints: s.Endpoints, TLS: credential.ClientConfig(),
		ClusterName: name.Cluster, User: name.Client, Warnings: credential.Warnings(time.Now()), credential: credential,
	}, nil
}

func (s Source) missingVariables() (names []string) {
	for _, v := range [][2]string{
		{EnvEndpoints, strings.Join(s.Endpoints, "")}, {EnvCA, s.CA}, {EnvCert, s.Cert}, {EnvKey, s.Key},
	} {
		if v[1] == "" {
			names = append(names, v[0])
		}
	}
	return names
}
