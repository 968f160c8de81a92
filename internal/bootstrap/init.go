package bootstrap

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/forming"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/diskstore"
)

const (
	HostDefault     = "127.0.0.1"
	BasePortDefault = 7400
)

// Names in the directory of a cluster.
const (
	authorityDir = "authority"
	profileFile  = "client.yaml"
	configFile   = "config.yaml"
	tlsDir       = "tls"
	dataDir      = "data"
)

// Options configures a new cluster.
type Options struct {
	Dir          string   // must be empty or not exist
	ReplicaCount int      // optional if Addrs is set
	Host         string   // host of all replicas; default HostDefault
	BasePort     int      // replica i uses port BasePort+i; default BasePortDefault
	Addrs        []string // host:port of each replica; replaces Host and BasePort
	Names        []string // name of each replica; default n1, n2, ...
	F            *int     // number of crashes that the cluster tolerates; default: the largest minority
	E            *int     // number of crashes that it tolerates on the fast path; default: as many as F allows
}

// Layout contains the paths of a new cluster. Slices are in the order of the replica IDs, which start with 1.
type Layout struct {
	Dir          string
	Cluster      string // the name of the cluster
	AuthorityDir string // directory of the authority
	Addrs        []string
	ConfigPaths  []string // configuration files
	ProfilePath  string   // client profile
}

// Init creates a cluster in Options.Dir. When it returns, all files have been synced to disk. If an error is
// returned, nothing has been created.
func Init(o Options) (Layout, error) {
	addrs, err := o.addresses()
	if err != nil {
		return Layout{}, fmt.Errorf("make a cluster: %w", err)
	}
	dir, err := checkEmptyDir(o.Dir)
	if err != nil {
		return Layout{}, fmt.Errorf("make a cluster: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return Layout{}, fmt.Errorf("make a cluster: %w", err)
	}
	// Build the cluster next to dir, and not in the system's temporary directory, because a rename is only atomic within a
	// file system.
	building, err := os.MkdirTemp(filepath.Dir(dir), "."+filepath.Base(dir)+"-*")
	if err != nil {
		return Layout{}, fmt.Errorf("make a cluster: %w", err)
	}
	cluster, err := o.buildCluster(building, addrs)
	if err == nil {
		err = installDir(building, dir)
	}
	if err != nil {
		return Layout{}, errors.Join(fmt.Errorf("make a cluster in %s: %w", dir, err), os.RemoveAll(building))
	}
	return newLayout(dir, cluster), nil
}

func (o *Options) addresses() ([]string, error) {
	addrs := o.Addrs
	if len(addrs) == 0 {
		addrs = make([]string, max(o.ReplicaCount, 0))
		base := o.BasePort
		if base == 0 {
			base = BasePortDefault
		}
		host := o.Host
		if host == "" {
			host = HostDefault
		}
		for i := range addrs {
			addrs[i] = net.JoinHostPort(host, strconv.Itoa(base+i+1))
		}
	}
	switch n := len(addrs); {
	case o.Dir == "":
		return nil, errors.New("a directory is required")
	case n == 0 || n > epaxos.VotersMax:
		return nil, fmt.Errorf("%d replicas: must be between 1 and %d", n, epaxos.VotersMax)
	case o.ReplicaCount != 0 && o.ReplicaCount != n:
		return nil, fmt.Errorf("%d addresses for %d replicas: set one address for each replica", n, o.ReplicaCount)
	case len(o.Names) != 0 && len(o.Names) != n:
		return nil, fmt.Errorf("%d names for %d replicas: set a name for each replica, or none at all", len(o.Names), n)
	}
	return addrs, nil
}

// checkEmptyDir returns the absolute path of dir, or an error if the directory is not empty.
func checkEmptyDir(dir string) (string, error) {
	path, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	entries, err := os.ReadDir(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return path, nil
	case err != nil:
		return "", fmt.Errorf("%s already exists: %w", dir, err)
	case len(entries) > 0:
		return "", fmt.Errorf("%s is not empty, it contains %s: existing files are never overwritten; "+
			"choose another directory, or remove this one if no replica needs it",
			dir, entries[0].Name())
	}
	return filepath.EvalSymlinks(path)
}

func (o *Options) buildCluster(dir string, addrs []string) (*identity.Cluster, error) {
	now := time.Now()
	cluster, err := o.newIdentities(addrs, now)
	if err != nil {
		return nil, err
	}
	if err := cluster.Authority.WriteFiles(filepath.Join(dir, authorityDir)); err != nil {
		return nil, err
	}
	for i := range cluster.Members {
		if err := o.buildReplica(dir, cluster, i); err != nil {
			return nil, err
		}
	}
	if err := buildClient(dir, cluster, now); err != nil {
		return nil, err
	}
	return cluster, syncTree(dir)
}

func (o *Options) newIdentities(addrs []string, now time.Time) (*identity.Cluster, error) {
	authority, err := identity.NewAuthority(identity.NewClusterName(), now)
	if err != nil {
		return nil, err
	}
	return authority.NewCluster(addrs, o.Names, now)
}

func (o *Options) buildReplica(dir string, cluster *identity.Cluster, i int) error {
	self := cluster.Members[i]
	nodeDir := filepath.Join(dir, replicaDir(self.Replica))
	if err := cluster.Replicas[i].WriteFiles(filepath.Join(nodeDir, tlsDir)); err != nil {
		return err
	}
	c := replicaConfig(nodeDir, self.Name, self.Addr)
	var voters []wire.Member
	for _, m := range cluster.Members {
		c.Join = append(c.Join, m.Addr)
		voters = append(voters, wire.Member{Replica: m.Replica, Incarnation: m.Incarnation, Addr: m.Addr, Name: m.Name})
	}
	auto := forming.AutoFaultTolerance
	members := forming.FirstMembers(voters, *cmp.Or(o.F, &auto), *cmp.Or(o.E, &auto), wire.Format, cluster.LineageID)
	if err := cmp.Or(members.Validate(), config.Write(filepath.Join(nodeDir, configFile), c)); err != nil {
		return err
	}
	id := diskstore.Identity{Cluster: cluster.ID, Incarnation: self.Incarnation}
	record := forming.Record{Replica: self.Replica, Name: self.Name, Plan: &forming.Plan{Members: members}}
	return createMemberDataDir(c.Dir, id, record)
}

// replicaConfig returns a configuration with the paths in a replica's directory.
func replicaConfig(nodeDir, name, addr string) config.Config {
	c := config.Default()
	files := identity.FilesIn(filepath.Join(nodeDir, tlsDir))
	c.Name = name
	c.Dir = filepath.Join(nodeDir, dataDir)
	c.Listen = listenAddr(addr)
	c.TLS = config.TLS{CA: files.CA, Cert: files.Cert, Key: files.Key}
	return c
}

// NewReplica creates the certificate and the configuration of another replica, in a new subdirectory of the directory
// of a cluster, and returns the path of the configuration. The replica has no data directory, so it will wait at addr
// until the replicas in the profile add it.
func NewReplica(dir, subdir, name, addr string) (configPath string, err error) {
	authority, err := identity.LoadAuthority(filepath.Join(dir, authorityDir))
	if err != nil {
		return "", err
	}
	profile, err := config.LoadProfile(filepath.Join(dir, profileFile))
	if err != nil {
		return "", err
	}
	credential, err := authority.IssueReplica(name, time.Now())
	if err != nil {
		return "", err
	}
	nodeDir := filepath.Join(dir, subdir)
	if err := credential.WriteFiles(filepath.Join(nodeDir, tlsDir)); err != nil {
		return "", err
	}
	c := replicaConfig(nodeDir, name, addr)
	c.Join, configPath = profile.Endpoints, filepath.Join(nodeDir, configFile)
	return configPath, config.Write(configPath, c)
}

// createMemberDataDir creates the data directory of a replica that is a member from the start.
func createMemberDataDir(path string, id diskstore.Identity, record forming.Record) error {
	if err := diskstore.Create(diskstore.Options{Dir: path, Identity: id}); err != nil {
		return err
	}
	dir, err := forming.OpenDirectory(path, id.Cluster)
	if err != nil {
		return err
	}
	return errors.Join(dir.Save(record), dir.Unlock())
}

// listenAddr returns the address at which a replica listens if its peers and clients connect to addr. Unless addr is a
// loopback address, this includes all interfaces. The public address may not belong to the machine (NAT), and on Debian
// and Ubuntu its own name is resolved to 127.0.1.1.
func listenAddr(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if ip, _ := netip.ParseAddr(host); err != nil || ip.IsLoopback() || host == "localhost" {
		return addr
	}
	return ":" + port
}

func buildClient(dir string, cluster *identity.Cluster, now time.Time) error {
	var profile config.Profile
	for _, m := range cluster.Members {
		profile.Endpoints = append(profile.Endpoints, m.Addr)
	}
	_, err := writeClient(dir, wire.FirstUser, cluster.Authority, profile, now)
	return err
}

// writeClient creates the certificate, key and profile of a user.
func writeClient(
	dir, user string, authority *identity.Authority, profile config.Profile, now time.Time,
) (file string, err error) {
	credential, err := authority.IssueClient(user, now)
	if err != nil {
		return "", err
	}
	nodeDir := filepath.Join(dir, user)
	if err := credential.WriteFiles(nodeDir); err != nil {
		return "", err
	}
	profile.CA = filepath.Join(nodeDir, identity.AuthorityCertificateFile)
	profile.Cert, profile.Key = filepath.Join(nodeDir, identity.CertificateFile), filepath.Join(nodeDir, identity.KeyFile)
	file = profilePath(dir, user)
	return file, config.WriteProfile(file, profile)
}

func profilePath(dir, user string) string {
	if user == wire.FirstUser {
		return filepath.Join(dir, profileFile)
	}
	return filepath.Join(dir, user+".yaml")
}

// NewUser creates a certificate, a key and a profile for a user, next to those of the first user in the directory of
// a cluster. It returns the path of the profile, and whether it has created it. If the profile already exists, nothing
// is changed.
func NewUser(dir, user string) (file string, made bool, err error) {
	file = profilePath(dir, user)
	if user != wire.FirstUser && filepath.Base(file) == profileFile {
		return "", false, fmt.Errorf("%s is the profile of user %s: choose another name", file, wire.FirstUser)
	}
	if _, err := os.Stat(file); err == nil {
		return file, false, nil
	}
	if _, err := os.Stat(filepath.Join(dir, user)); err == nil {
		return "", false, fmt.Errorf("%s exists: choose another name", filepath.Join(dir, user))
	}
	authority, err := identity.LoadAuthority(filepath.Join(dir, authorityDir))
	if err != nil {
		return "", false, err
	}
	profile, err := config.LoadProfile(filepath.Join(dir, profileFile))
	if err != nil {
		return "", false, err
	}
	file, err = writeClient(dir, user, authority, profile, time.Now())
	return file, err == nil, err
}

// ReplaceRevokedUserCert replaces the key and the certificate that NewUser has created, if the certificate became valid
// before notBefore. The new one becomes valid at notBefore. It reports whether it has replaced them.
func ReplaceRevokedUserCert(dir, user string, notBefore time.Time) (replaced bool, err error) {
	nodeDir := filepath.Join(dir, user)
	old, err := identity.LoadFiles(identity.FilesIn(nodeDir))
	if err != nil || !old.Certificate().NotBefore.Before(notBefore) {
		return false, err
	}
	authority, err := identity.LoadAuthority(filepath.Join(dir, authorityDir))
	if err != nil {
		return false, err
	}
	credential, err := authority.IssueClient(user, notBefore)
	if err != nil {
		return false, err
	}
	for _, name := range []string{identity.KeyFile, identity.CertificateFile, identity.AuthorityCertificateFile} {
		if err := os.Remove(filepath.Join(nodeDir, name)); err != nil {
			return false, err
		}
	}
	return true, credential.WriteFiles(nodeDir)
}

func newLayout(dir string, cluster *identity.Cluster) Layout {
	l := Layout{
		Dir: dir, Cluster: cluster.Authority.Cluster,
		AuthorityDir: filepath.Join(dir, authorityDir), ProfilePath: filepath.Join(dir, profileFile),
	}
	for _, m := range cluster.Members {
		l.Addrs = append(l.Addrs, m.Addr)
		l.ConfigPaths = append(l.ConfigPaths, filepath.Join(dir, replicaDir(m.Replica), configFile))
	}
	return l
}

func replicaDir(id epaxos.ReplicaID) string { return fmt.Sprintf("n%d", id) }

// installDir renames building to dir, which must be missing or empty. If another process has filled dir in the
// meantime, it is not changed, and an error is returned.
func installDir(building, dir string) error {
	if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("replace the empty directory: %w; choose one that does not exist", err)
	}
	if err := os.Rename(building, dir); err != nil {
		return err
	}
	return syncDir(filepath.Dir(dir))
}

// syncTree syncs all directories of a tree. The files must already have been synced.
func syncTree(root string) error {
	return filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}
		return syncDir(path)
	})
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("sync directory: %w", err)
	}
	if err := errors.Join(d.Sync(), d.Close()); err != nil {
		return fmt.Errorf("sync directory %s: %w", dir, err)
	}
	return nil
}
