package bootstrap

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/forming"
	"github.com/epaxos/epaxos/internal/identity"
)

func TestListenAddr(t *testing.T) {
	for addr, want := range map[string]string{
		"127.0.0.1:7401": "127.0.0.1:7401", "[::1]:7401": "[::1]:7401", "localhost:7401": "localhost:7401",
		"a.example:7400": ":7400", "192.0.2.1:7400": ":7400", "[2001:db8::1]:7400": ":7400",
	} {
		if got := listenAddr(addr); got != want {
			t.Errorf("%s: listen at %s, want %s", addr, got, want)
		}
	}
}

// It must be possible to load all files in the directory of a cluster, using the packages that need them.
func TestInit(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "below", "cluster")
	made, err := Init(Options{
		Dir: dir, ReplicaCount: 3, Names: []string{"a", "b", "c"},
	})
	require.NoError(t, err)
	// The files must still load after the directory has been moved.
	moved := filepath.Join(t.TempDir(), "moved")
	require.NoError(t, os.Rename(made.Dir, moved))
	incarnations := map[uint64]bool{}
	for i, path := range made.ConfigPaths {
		path = filepath.Join(moved, strings.TrimPrefix(path, made.Dir))
		c, err := config.Load(config.Source{File: path})
		require.NoError(t, err)
		if len(c.Join) != 3 || c.Listen != made.Addrs[i] || c.Name != "abc"[i:i+1] {
			t.Errorf("%s: %+v", path, c)
		}
		data, err := forming.OpenDirectory(c.Dir, identity.ClusterIDOf(made.Cluster))
		require.NoError(t, err)
		require.NoError(t, data.Unlock())
		incarnations[data.Identity.Incarnation] = true
		if self, _, _ := data.Record.Plan.Members.Find(data.Record.Replica); int(data.Identity.Replica) != i+1 ||
			self.Name != c.Name || self.Incarnation != data.Identity.Incarnation {
			t.Errorf("%s: %+v", c.Dir, data)
		}
		credential, err := identity.LoadFiles(identity.Files{CA: c.TLS.CA, Cert: c.TLS.Cert, Key: c.TLS.Key})
		require.NoError(t, err)
		if credential.Name.Replica != c.Name {
			t.Errorf("%s: certificate of %s", path, credential.Name)
		}
	}
	if len(incarnations) != 3 {
		t.Errorf("incarnations %v: each replica needs its own", incarnations)
	}
	access, err := profile.Load(filepath.Join(moved, "client.yaml"))
	if err != nil || access.Cluster != identity.ClusterIDOf(made.Cluster) ||
		strings.Join(access.Endpoints, " ") != "127.0.0.1:7401 127.0.0.1:7402 127.0.0.1:7403" {
		t.Errorf("%+v, %v", access, err)
	}
	if authority, err := identity.LoadAuthority(filepath.Join(moved, "authority")); err != nil ||
		authority.Cluster != made.Cluster {
		t.Errorf("authority: %v", err)
	}
	checkSecrets(t, moved)
}

// checkSecrets checks the file mode of each key.
func checkSecrets(t *testing.T, dir string) {
	t.Helper()
	keys := 0
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "key.pem") {
			return err
		}
		keys++
		info, err := entry.Info()
		if err == nil && info.Mode().Perm() != 0o600 {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		return err
	})
	if err != nil || keys != 5 {
		t.Errorf("%d keys, %v", keys, err)
	}
}

// If Init returns an error, the error must contain the reason, and nothing must have been created.
func TestInitRefused(t *testing.T) {
	for _, c := range []struct {
		name    string
		options Options
		why     string
	}{
		{"no directory", Options{ReplicaCount: 3, Dir: ""}, "a directory is required"},
		{"no replicas", Options{Dir: "c"}, "0 replicas"},
		{"negative", Options{Dir: "c", ReplicaCount: -1}, "0 replicas"},
		{"too many", Options{Dir: "c", ReplicaCount: 1000}, "1000 replicas"},
		{"addresses missing", Options{Dir: "c", ReplicaCount: 3, Addrs: []string{"a:1"}}, "1 addresses for 3"},
		{"names missing", Options{Dir: "c", ReplicaCount: 3, Names: []string{"a"}}, "1 names for 3"},
		{"same address", Options{Dir: "c", Addrs: []string{"a:1", "a:1"}}, "same address"},
		{"no port", Options{Dir: "c", Addrs: []string{"a"}}, "host:port"},
		{"port beyond", Options{Dir: "c", ReplicaCount: 3, BasePort: 65534}, "port"},
		{"f", Options{Dir: "c", ReplicaCount: 3, F: new(2)}, "need n >="},
		{"e", Options{Dir: "c", ReplicaCount: 3, E: new(2)}, "e=2"},
		{"wildcard", Options{Dir: "c", ReplicaCount: 3, Host: "0.0.0.0"}, "has no host"},
		{"full", Options{Dir: "full", ReplicaCount: 3}, "never overwritten"},
		{"file", Options{Dir: "file", ReplicaCount: 3}, "already exists"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			require.NoError(t, os.WriteFile("file", []byte("mine"), 0o600))
			require.NoError(t, os.Mkdir("full", 0o700))
			require.NoError(t, os.WriteFile("full/mine", []byte("mine"), 0o600))
			_, err := Init(c.options)
			if err == nil || !strings.Contains(err.Error(), c.why) {
				t.Errorf("error %v, want one about %q", err, c.why)
			}
			var left []string
			if err := fs.WalkDir(os.DirFS("."), ".", func(path string, _ fs.DirEntry, err error) error {
				left = append(left, path)
				return err
			}); err != nil {
				t.Fatal(err)
			}
			if got := strings.Join(left, " "); got != ". file full full/mine" {
				t.Errorf("left behind: %s", got)
			}
		})
	}
}

// Init must accept an existing empty directory, even if it is a link. A second call must fail.
func TestInitEmptyDirectory(t *testing.T) {
	base := t.TempDir()
	link := filepath.Join(base, "link")
	target := filepath.Join(base, "target")
	require.NoError(t, errors.Join(os.Mkdir(target, 0o700), os.Symlink(target, link)))
	_, err := Init(Options{Dir: link, ReplicaCount: 1})
	require.NoError(t, err)
	if _, err := config.Load(config.Source{File: filepath.Join(target, "n1", "config.yaml")}); err != nil {
		t.Error(err)
	}
	if _, err := Init(Options{Dir: link, ReplicaCount: 1}); err == nil {
		t.Error("a cluster was overwritten")
	}
}

// Profiles must be rejected if they are missing, or name the certificate of a replica.
func TestProfileRefused(t *testing.T) {
	dir := t.TempDir()
	one, err := Init(Options{Dir: filepath.Join(dir, "one"), ReplicaCount: 1})
	require.NoError(t, err)
	if _, err := profile.Load(filepath.Join(dir, "none.yaml")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("no profile: %v", err)
	}
	admin := filepath.Join(one.Dir, "admin")
	require.NoError(t, errors.Join(os.RemoveAll(admin), os.CopyFS(admin, os.DirFS(filepath.Join(one.Dir, "n1", "tls")))))
	if _, err := profile.Load(one.ProfilePath); err == nil || !strings.Contains(err.Error(), "a client needs one for") {
		t.Errorf("a replica's certificate: %v", err)
	}
}
