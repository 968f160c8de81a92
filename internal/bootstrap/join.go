package bootstrap

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// JoinOptions describes a replica that is going to join a running cluster.
type JoinOptions struct {
	Dir     string // directory of the cluster; its authority issues the certificate
	Out     string // directory of the replica; default n<ID> in Dir
	Cluster identity.ClusterID
	Members clients.Members // current members, which the new replica contacts first
	Addr    string          // host:port
	Name    string          // region or site; optional
}

// JoinResult is the result of Join.
type JoinResult struct {
	Dir     string
	Config  string
	Member  clients.Member // the new replica, as the membership change must name it
	Created bool           // false if an earlier call has created it
}

// Join creates the directory of a new replica, with its configuration, key, certificate and data directory. It does
// not contact the cluster. When it returns, all files have been synced to disk. If an error is returned, nothing has
// been created. If an earlier call already created the directory for the same replica and address, it is returned
// unchanged.
func Join(j JoinOptions) (JoinResult, error) {
	if j.Out == "" {
		j.Out = filepath.Join(j.Dir, replicaDir(j.Members.NextReplica))
	}
	if made, err := j.loadExisting(); err != nil || made.Dir != "" {
		return made, err
	}
	joined, err := j.create()
	if err != nil {
		return JoinResult{}, fmt.Errorf("make replica %d: %w", j.Members.NextReplica, err)
	}
	return joined, nil
}

// loadExisting looks for the result of an earlier call.
func (j *JoinOptions) loadExisting() (JoinResult, error) {
	path := filepath.Join(j.Out, configFile)
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return JoinResult{}, nil
	}
	c, err := config.Load(config.Source{File: path})
	if err != nil {
		return JoinResult{}, fmt.Errorf("%s already exists: %w", j.Out, err)
	}
	if c.History != j.Members.History && identity.ClusterID(c.Cluster) == j.Cluster {
		return JoinResult{}, fmt.Errorf(
			"%s already exists: it belongs to replica %d from before the cluster was restored or "+
				"continued by one replica; use the profile in the directory of the restored cluster, or name another "+
				"directory with --out", j.Out, c.Replica)
	}
	if c.Replica != j.Members.NextReplica || identity.ClusterID(c.Cluster) != j.Cluster ||
		!c.Join || c.Listen != listenAddr(j.Addr) {
		return JoinResult{}, fmt.Errorf("%s already exists: it belongs to replica %d of cluster %s at %s; remove it if that "+
			"replica was never added, or use another directory", j.Out, c.Replica, c.Cluster, c.Listen)
	}
	credential, err := identity.LoadFiles(identity.Files{CA: c.TLS.CA, Cert: c.TLS.Cert, Key: c.TLS.Key})
	if err != nil {
		return JoinResult{}, err
	}
	return JoinResult{Dir: j.Out, Config: path, Member: j.member(c, credential)}, nil
}

func (j *JoinOptions) create() (JoinResult, error) {
	authority, err := identity.LoadAuthority(filepath.Join(j.Dir, authorityDir))
	if err != nil {
		return JoinResult{}, err
	}
	if authority.Cluster != j.Cluster {
		return JoinResult{}, fmt.Errorf("the authority in %s belongs to cluster %s, but the replicas belong to %s: use the "+
			"directory that init created for it", j.Dir, authority.Cluster, j.Cluster)
	}
	dir, err := checkEmptyDir(j.Out)
	if err != nil {
		return JoinResult{}, err
	}
	building, err := os.MkdirTemp(filepath.Dir(dir), "."+filepath.Base(dir)+"-*")
	if err != nil {
		return JoinResult{}, err
	}
	member, err := j.build(building, authority)
	if err == nil {
		err = install(building, dir)
	}
	if err != nil {
		return JoinResult{}, errors.Join(err, os.RemoveAll(building))
	}
	return JoinResult{Dir: j.Out, Config: filepath.Join(j.Out, configFile), Member: member, Created: true}, nil
}

func (j *JoinOptions) member(c config.Config, credential *identity.Credential) clients.Member {
	return clients.Member{
		Replica: c.Replica, Addr: j.Addr, Name: c.Name, Incarnation: strconv.FormatUint(c.Incarnation, 16),
		Fingerprint: config.Fingerprint(credential.Fingerprint()).String(),
	}
}

// contacts returns the voters in the form of a configuration.
func (j *JoinOptions) contacts() (all []config.Member, err error) {
	for _, v := range j.Members.Voters {
		m := config.Member{ID: v.Replica, Addr: v.Addr, Name: v.Name}
		if m.Incarnation, err = strconv.ParseUint(v.Incarnation, 16, 64); err == nil {
			err = m.Fingerprint.UnmarshalText([]byte(v.Fingerprint))
		}
		if err != nil {
			return nil, fmt.Errorf("member %d: %w", v.Replica, err)
		}
		all = append(all, m)
	}
	return all, nil
}

func (j *JoinOptions) build(home string, authority *identity.Authority) (clients.Member, error) {
	credential, err := authority.IssueReplica(j.Members.NextReplica, time.Now())
	if err != nil {
		return clients.Member{}, err
	}
	if err := credential.WriteFiles(filepath.Join(home, tlsDir)); err != nil {
		return clients.Member{}, err
	}
	incarnation, err := identity.NewIncarnation()
	if err != nil {
		return clients.Member{}, err
	}
	c := replicaConfig(home)
	c.Cluster, c.History = config.ClusterID(j.Cluster), j.Members.History
	c.Replica, c.Incarnation, c.Name = j.Members.NextReplica, incarnation, j.Name
	c.Listen, c.Join = listenAddr(j.Addr), true
	if c.Members, err = j.contacts(); err != nil {
		return clients.Member{}, err
	}
	if err := createReplica(home, c); err != nil {
		return clients.Member{}, err
	}
	return j.member(c, credential), syncTree(home)
}

// replicaConfig returns a configuration with the paths in a replica's directory.
func replicaConfig(home string) config.Config {
	c := config.Default()
	c.Dir = filepath.Join(home, dataDir)
	c.TLS = config.TLS{
		CA:   filepath.Join(home, tlsDir, identity.AuthorityCertificateFile),
		Cert: filepath.Join(home, tlsDir, identity.CertificateFile),
		Key:  filepath.Join(home, tlsDir, identity.KeyFile),
	}
	return c
}

// createReplica writes and validates the configuration, and creates the data directory.
func createReplica(home string, c config.Config) error {
	if err := config.Write(filepath.Join(home, configFile), c); err != nil {
		return err
	}
	return diskstore.Create(diskstore.Options{
		Dir: c.Dir,
		Identity: diskstore.Identity{
			Cluster: c.Cluster, Replica: uint32(c.Replica), Incarnation: c.Incarnation,
		},
	})
}
