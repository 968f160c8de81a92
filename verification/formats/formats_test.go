package formats

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
)

var version = flag.String("version", "", "create the test data of this release, such as 0.1")

const (
	directoryFile = "directory.zip"
	backupFile    = "backup.snapshot"
	// A TTL runs by the wall clock, also while the test data is in the repository.
	longTTL = 99 * 365 * 24 * time.Hour
)

var (
	// values contains keys that are simply put. The large one is stored in the value log.
	values = map[string]string{"small": "blue", "empty": "", "\x00\xff": "\xff\x00", "large": strings.Repeat("0123456789", 500)}
	shop   = clients.User{Name: "shop", Read: []string{"config/"}, Write: []string{"shop/"}, Quota: 1 << 20}
)

func TestDataDirectoriesOfReleasesOpen(t *testing.T) {
	forEachRelease(t, func(t *testing.T, r *replica, dir string) {
		archive, err := zip.OpenReader(filepath.Join(dir, directoryFile))
		require.NoError(t, err)
		defer archive.Close()
		require.NoError(t, os.CopyFS(r.config.Dir, archive))
		_, client := r.open(t)
		checkData(t, client)

		// Unlike a backup, a directory also keeps its leases, sessions and versions.
		leased := get(t, client, "leased")
		info, err := client.LeaseInfo(t.Context(), leased.Lease)
		require.NoError(t, err)
		require.Equal(t, []string{"leased"}, info.Keys)
		request, err := clients.ParseRequestID(string(get(t, client, "request").Value))
		require.NoError(t, err)
		repeated, err := client.Increment(clients.WithRequestID(t.Context(), request), "counter", 40)
		require.NoError(t, err)
		require.Equal(t, "40", string(repeated.Value))
		require.Equal(t, "42", string(get(t, client, "counter").Value))
		require.EqualValues(t, 1, get(t, client, "small").Version)
		require.Equal(t, "in the log", string(get(t, client, "last").Value))
	})
}

func TestBackupsOfReleasesRestore(t *testing.T) {
	forEachRelease(t, func(t *testing.T, r *replica, dir string) {
		r.form(t, filepath.Join(dir, backupFile))
		_, client := r.open(t)
		checkData(t, client)
	})
}

func TestCreateData(t *testing.T) {
	if *version == "" {
		t.Skip(`run "make formats" to create the test data of a release`)
	}
	r := newReplica(t)
	r.form(t, "")
	s, client := r.open(t)
	writeData(t, client)
	require.NoError(t, s.Close()) // this moves the state to a table of Badger

	s, client = r.open(t)
	snapshot, err := client.CreateSnapshot(t.Context(), time.Minute)
	require.NoError(t, err)
	var backup, directory bytes.Buffer
	require.NoError(t, snapshot.Save(t.Context(), &backup))
	_, err = client.Put(t.Context(), "last", []byte("in the log"))
	require.NoError(t, err)
	s.Abort()
	archive := zip.NewWriter(&directory)
	require.NoError(t, errors.Join(archive.AddFS(os.DirFS(r.config.Dir)), archive.Close()))

	dir := filepath.Join("testdata", *version)
	require.NoError(t, os.MkdirAll(dir, 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(dir, backupFile), backup.Bytes(), 0o644))
	require.NoError(t, os.WriteFile(filepath.Join(dir, directoryFile), directory.Bytes(), 0o644))
}

// writeData creates one of each thing that a replica stores.
func writeData(t *testing.T, client *clients.Client) {
	ctx := t.Context()
	lease, err := client.GrantLease(ctx, time.Hour)
	require.NoError(t, err)
	session, err := client.Raw().OpenSession(ctx, time.Hour)
	require.NoError(t, err)
	request := clients.RequestID{Session: session, Number: 1}
	_, err = client.Increment(clients.WithRequestID(ctx, request), "counter", 40)
	require.NoError(t, err)
	ops := []clients.Op{
		clients.OpAdd("counter", 2), clients.OpPut("request", []byte(request.String())),
		clients.OpPut("leased", nil, clients.WithLease(lease.ID())), clients.OpPut("expiring", nil, clients.WithTTL(longTTL)),
		clients.OpPut("deleted", nil), clients.OpDelete("deleted"),
	}
	for key, value := range values {
		ops = append(ops, clients.OpPut(key, []byte(value)))
	}
	for _, op := range ops {
		_, err := client.Begin(ctx, op).Wait()
		require.NoError(t, err)
	}
	for _, user := range []clients.User{shop, {Name: shop.Name}, shop} { // the removal revokes certificates
		require.NoError(t, client.Admin().SetUser(ctx, user))
	}
}

// checkData checks the part of writeData that both a directory and a backup contain.
func checkData(t *testing.T, client *clients.Client) {
	for key, value := range values {
		require.Equal(t, value, string(get(t, client, key).Value))
	}
	require.Equal(t, "42", string(get(t, client, "counter").Value))
	require.NotZero(t, get(t, client, "expiring").Expires)
	created, err := client.PutIfAbsent(t.Context(), "deleted", nil)
	require.NoError(t, err)
	require.True(t, created.Succeeded)
	require.Greater(t, created.Version, uint64(2), "a version is used again")

	users, err := client.Admin().Users(t.Context())
	require.NoError(t, err)
	require.Len(t, users, 2)
	require.NotZero(t, users[1].NotBefore)
	users[1].NotBefore = time.Time{}
	require.Equal(t, shop, users[1])
}

func get(t *testing.T, client *clients.Client, key string) clients.Result {
	t.Helper()
	result, err := client.Get(t.Context(), key)
	require.NoError(t, err)
	require.True(t, result.Found, "key %q", key)
	return result
}

func forEachRelease(t *testing.T, test func(t *testing.T, r *replica, dir string)) {
	releases, err := os.ReadDir("testdata")
	require.NoError(t, err)
	require.NotEmpty(t, releases)
	for _, release := range releases {
		t.Run(release.Name(), func(t *testing.T) { test(t, newReplica(t), filepath.Join("testdata", release.Name())) })
	}
}

// replica is the only replica of a cluster. It always has the same names, but new certificates and a new address.
type replica struct {
	config server.Config
	admin  *tls.Config
}

func newReplica(t *testing.T) *replica {
	authority, err := identity.NewAuthority("formats", time.Now())
	require.NoError(t, err)
	own, err := authority.IssueReplica("paris", time.Now())
	require.NoError(t, err)
	admin, err := authority.IssueClient("admin", time.Now())
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, own.WriteFiles(dir))
	c, files := server.DefaultConfig(), identity.FilesIn(dir)
	c.CAFile, c.CertFile, c.KeyFile = files.CA, files.Cert, files.Key
	c.Dir, c.Listen = filepath.Join(dir, "data"), servertest.FreeAddr(t)
	c.Join = []string{c.Listen}
	return &replica{config: c, admin: admin.ClientConfig()}
}

// form forms a cluster, from a backup unless its path is empty.
func (r *replica) form(t *testing.T, backup string) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	formed := make(chan error, 1)
	go func() {
		_, err := server.Form(ctx, server.FormOptions{Endpoints: r.config.Join, TLS: r.admin, Backup: backup})
		if err != nil {
			cancel()
		}
		formed <- err
	}()
	err := server.Join(ctx, r.config, nil)
	if err == nil {
		var s *server.Server
		if s, err = server.Open(r.config, kv.Machine{}); err == nil {
			defer s.Close()
		}
	}
	require.NoError(t, errors.Join(err, <-formed))
}

func (r *replica) open(t *testing.T) (*server.Server, *clients.Client) {
	s, err := server.Open(r.config, kv.Machine{})
	require.NoError(t, err)
	t.Cleanup(func() { s.Close() })
	client, err := clients.Dial(t.Context(), r.config.Join, clients.WithTLS(r.admin))
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	return s, client
}
