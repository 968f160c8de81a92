package bootstrap

import (
	"cmp"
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
	ClusterDir string // directory of the cluster; its authority issues the certificate
	ReplicaDir string // directory of the replica; default n<ID> in ClusterDir
	Cluster    identity.ClusterID
	Members    clients.Members // current members, which the new replica contacts first
	Addr       string          // host:port
	Name       string          // default n<ID>
}

// JoinResult is the result of Join.
type JoinResult struct {
	Dir        string
	ConfigPath string
	Member     clients.Member // the new replica, as the membership change must name it
	Created    bool           // false if an earlier call has created it
}

// Join creates the directory of a new replica, with its configuration, key, certificate and data directory. It does
// not contact the cluster. When it returns, all files have been synced to disk. If an error is returned, nothing has
// been created. If an earlier call already created the directory for the same replica and address, it is returned
// unchanged.
func Join(j JoinOptions) (JoinResult, error) {
	if j.ReplicaDir == "" {
		j.ReplicaDir = filepath.Join(j.ClusterDir, replicaDir(j.Members.NextReplica))
	}
	j.Name = cmp.Or(j.Name, replicaDir(j.Members.NextReplica))
	if made, err := j.loadExisting(); err != nil || made.Dir != "" {
		return made, err
	}
	joined, err := j.create()
	if err != nil {
		return JoinResult{}, fmt.Errorf("make replica %d: %w", j.Members.NextReplica, err)
	}
	return joined, nil
}

// loadExisting returns the replica that an earlier Join has created in ReplicaDir, or a zero result if there is none.
// It returns an error if the directory belongs to another replica.
func (j *JoinOptions) loadExisting() (JoinResult, error) {
	path := filepath.Join(j.ReplicaDir, configFile)
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return JoinResult{}, nil
	}
	c, err := config.Load(config.Source{File: path})
	if err != nil {
		return JoinResult{}, fmt.Errorf("%s already exists: %w", j.ReplicaDir, err)
	}
	if c.HistoryID != j.Members.HistoryID && identity.ClusterID(c.Cluster) == j.Cluster {
		return JoinResult{}, fmt.Errorf(
			"%s already exists: it belongs to replica %d from before the cluster was restored or "+
				"continued by one replica; use the profile in the directory of the restored cluster, or name another "+
				"directory with --out", j.ReplicaDir, c.Replica)
	}
	if c.Replica != j.Members.NextReplica || identity.ClusterID(c.Cluster) != j.Cluster ||
		!c.Join || c.Listen != listenAddr(j.Addr) {
		return JoinResult{}, fmt.Errorf("%s already exists: it belongs to replica %d of cluster %s at %s; remove it if that "+
			"replica was never added, or use another directory", j.ReplicaDir, c.Replica, c.Cluster, c.Listen)
	}
	return JoinResult{Dir: j.ReplicaDir, ConfigPath: path, Member: j.member(c)}, nil
}

func (j *JoinOptions) create() (JoinResult, error) {
	authority, err := identity.LoadAuthority(filepath.Join(j.ClusterDir, authorityDir))
	if err != nil {
		return JoinResult{}, err
	}
	if identity.ClusterIDOf(authority.Cluster) != j.Cluster {
		return JoinResult{}, fmt.Errorf("the authority in %s belongs to cluster %s, but the replicas belong to %s: use the "+
			"directory that init created for it", j.ClusterDir, authority.Cluster, j.Cluster)
	}
	dir, err := checkEmptyDir(j.ReplicaDir)
	if err != nil {
		return JoinResult{}, err
	}
	building, err := os.MkdirTemp(filepath.Dir(dir), "."+filepath.Base(dir)+"-*")
	if err != nil {
		return JoinResult{}, err
	}
	member, err := j.buildReplica(building, authority)
	if err == nil {
		err = installDir(building, dir)
	}
	if err != nil {
		return JoinResult{}, errors.Join(err, os.RemoveAll(building))
	}
	return JoinResult{
		Dir: j.ReplicaDir, ConfigPath: filepath.Join(j.ReplicaDir, configFile), Member: member, Created: true,
	}, nil
}

func (j *JoinOptions) member(c config.Config) clients.Member {
	return clients.Member{
		Replica: c.Replica, Addr: j.Addr, Name: c.Name, Incarnation: strconv.FormatUint(c.Incarnation, 16),
	}
}

// contacts returns the voters in the form of a configuration.
func (j *JoinOptions) contacts() (all []config.Member, err error) {
	for _, v := range j.Members.Voters {
		m := config.Member{ID: v.Replica, Addr: v.Addr, Name: v.Name}
		if m.Incarnation, err = strconv.ParseUint(v.Incarnation, 16, 64); err != nil {
			return nil, fmt.Errorf("member %d: %w", v.Replica, err)
		}
		all = append(all, m)
	}
	return all, nil
}

func (j *JoinOptions) buildReplica(nodeDir string, authority *identity.Authority) (clients.Member, error) {
	credential, err := authority.IssueReplica(j.Name, time.Now())
	if err != nil {
		return clients.Member{}, err
	}
	if err := credential.WriteFiles(filepath.Join(nodeDir, tlsDir)); err != nil {
		return clients.Member{}, err
	}
	incarnation, err := identity.NewIncarnation()
	if err != nil {
		return clients.Member{}, err
	}
	c := replicaConfig(nodeDir)
	c.Cluster, c.HistoryID = config.ClusterID(j.Cluster), j.Members.HistoryID
	c.Replica, c.Incarnation, c.Name = j.Members.NextReplica, incarnation, j.Name
	c.Listen, c.Join = listenAddr(j.Addr), true
	if c.Members, err = j.contacts(); err != nil {
		return clients.Member{}, err
	}
	if err := createReplica(nodeDir, c); err != nil {
		return clients.Member{}, err
	}
	return j.member(c), syncTree(nodeDir)
}

// replicaConfig returns a configuration with the paths in a replica's directory.
func replicaConfig(nodeDir string) config.Config {
	c := config.Default()
	c.Dir = filepath.Join(nodeDir, dataDir)
	c.TLS = config.TLS{
		CA:   filepath.Join(nodeDir, tlsDir, identity.AuthorityCertificateFile),
		Cert: filepath.Join(nodeDir, tlsDir, identity.CertificateFile),
		Key:  filepath.Join(nodeDir, tlsDir, identity.KeyFile),
	}
	return c
}

// createReplica writes and validates the configuration, and creates the data directory.
func createReplica(nodeDir string, c config.Config) error {
	if err := config.Write(filepath.Join(nodeDir, configFile), c); err != nil {
		return err
	}
	return diskstore.Create(diskstore.Options{
		Dir: c.Dir,
		Identity: diskstore.Identity{
			Cluster: c.Cluster, Replica: uint32(c.Replica), Incarnation: c.Incarnation,
		},
	})
}
