package profile

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/identity"
)

// Profile contains the settings that are required to connect to a cluster. The fields can be passed to clients.Dial,
// clients.WithTLS, clients.WithCluster and clients.WithLineage.
type Profile struct {
	User        string // the name in the certificate
	ClusterName string // the name of the cluster in the certificate
	Cluster     [16]byte
	LineageID   clients.LineageID
	Endpoints   []string
	TLS         *tls.Config
	Warnings    []string // problems with the certificate and the key

	credential *identity.Credential
}

// Options returns the options that clients.Dial needs besides the endpoints.
func (p Profile) Options() []clients.Option {
	return []clients.Option{clients.WithTLS(p.TLS), clients.WithCluster(p.Cluster), clients.WithLineage(p.LineageID)}
}

// CheckCertificate reads the files of a loaded profile again. It returns when the certificate or one of its authorities
// expires, and the current Warnings. It is safe for concurrent use.
func (p Profile) CheckCertificate() (expiry time.Time, warnings []string) {
	p.credential.Reload()
	return p.credential.Expiry(), p.credential.Warnings(time.Now())
}

// Load reads a profile and the certificate and key that it refers to.
func Load(file string) (Profile, error) { return Source{File: file}.Load() }

// Update atomically replaces the lineage and the endpoints in a profile. It reports whether they have been changed.
func Update(file string, lineage clients.LineageID, endpoints []string) (changed bool, err error) {
	p, err := config.LoadProfile(file)
	if err != nil {
		return false, fmt.Errorf("load the client profile: %w", err)
	}
	if p.LineageID == lineage && slices.Equal(p.Endpoints, endpoints) {
		return false, nil
	}
	p.LineageID, p.Endpoints = lineage, endpoints
	next := fmt.Sprintf("%s.%d", file, os.Getpid())
	if err := config.WriteProfile(next, p); err != nil {
		return false, err
	}
	if err := os.Rename(next, file); err != nil {
		return false, errors.Join(fmt.Errorf("replace the client profile: %w", err), os.Remove(next))
	}
	return true, nil
}
