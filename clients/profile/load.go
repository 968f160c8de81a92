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
// clients.WithTLS, clients.WithCluster and clients.WithHistory.
type Profile struct {
	User      string // the name in the certificate
	Cluster   [16]byte
	HistoryID clients.HistoryID
	Endpoints []string
	TLS       *tls.Config
	Warnings  []string // problems with the certificate and the key
}

// Load reads a profile and the certificate and key that it refers to.
func Load(file string) (Profile, error) {
	p, err := config.LoadProfile(file)
	if err != nil {
		return Profile{}, fmt.Errorf("load the client profile: %w", err)
	}
	credential, err := identity.LoadFiles(identity.Files{CA: p.CA, Cert: p.Cert, Key: p.Key})
	if err != nil {
		return Profile{}, fmt.Errorf("load the client profile %s: %w", file, err)
	}
	name := credential.Name
	if name.IsReplica() || name.ClusterID() != identity.ClusterID(p.Cluster) {
		return Profile{}, fmt.Errorf("load the client profile %s: its certificate belongs to %s, not to a client of cluster "+
			"%s", file, name, p.Cluster)
	}
	return Profile{
		Cluster: p.Cluster, HistoryID: p.HistoryID, Endpoints: p.Endpoints, TLS: credential.ClientConfig(),
		User: name.Client, Warnings: credential.Warnings(time.Now()),
	}, nil
}

// Update atomically replaces the history and the endpoints in a profile. It reports whether they have been changed.
func Update(file string, history clients.HistoryID, endpoints []string) (changed bool, err error) {
	p, err := config.LoadProfile(file)
	if err != nil {
		return false, fmt.Errorf("load the client profile: %w", err)
	}
	if p.HistoryID == history && slices.Equal(p.Endpoints, endpoints) {
		return false, nil
	}
	p.HistoryID, p.Endpoints = history, endpoints
	next := fmt.Sprintf("%s.%d", file, os.Getpid())
	if err := config.WriteProfile(next, p); err != nil {
		return false, err
	}
	if err := os.Rename(next, file); err != nil {
		return false, errors.Join(fmt.Errorf("replace the client profile: %w", err), os.Remove(next))
	}
	return true, nil
}
