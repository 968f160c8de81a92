package formats

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

func TestBackupsRestore(t *testing.T) {
	forEachFixture(t, "backup.snapshot", func(t *testing.T, f fixture) {
		r := newReplica(t)
		client := r.form(t, server.FormOptions{Backup: backupFile(t, f), ConfirmUsers: true}, kv.Machine{})
		awaitOverdue(t, client)
		poll.Until(t, "the end of all leases", func() (any, bool) { // rule O8
			for lease := range client.Leases(t.Context()) {
				return lease, false
			}
			return nil, true
		})

		got := readAll(t, client)
		want := slices.DeleteFunc(recorded[[]entry](t, f, "keys.json"), func(e entry) bool {
			return e.Lease != "" || e.isLockMarker()
		})
		for i, e := range want {
			want[i].Version = got[string(e.Key)].Version
			require.Greater(t, want[i].Version, e.Version, "key %.40q", e.Key)
		}
		requireKeys(t, want, got)
		requireNewVersion(t, client)

		users := recorded[[]clients.User](t, f, "users.json")
		if len(users) == 0 || users[0].Name != "admin" { // every cluster begins with this user
			users = slices.Insert(users, 0, clients.User{Name: "admin", Admin: true})
		}
		requireUsers(t, users, client)
	})
}

// A restore may be repeated, so the same backup must always become the same file, from wherever it is read.
func TestBackupsHaveOneDigest(t *testing.T) {
	forEachFixture(t, "backup.snapshot", func(t *testing.T, f fixture) {
		stream, err := f.Open("backup.snapshot")
		require.NoError(t, err)
		seen := map[string]bool{}
		for _, in := range []io.Reader{nil, stream} {
			prepared, err := backup.Prepare(t.Context(), backupFile(t, f), in, func(string) {}, nil)
			require.NoError(t, err)
			info, err := backup.Read(prepared.Path, func(string) {}, nil)
			require.NoError(t, errors.Join(err, prepared.Close()))
			require.False(t, prepared.HasNonKVValues)
			seen[prepared.Digest], seen[info.Digest] = true, true
		}
		require.Len(t, seen, 1)
	})
}

func TestDamagedBackupsAreRefused(t *testing.T) {
	forEachFixture(t, "backup.snapshot", func(t *testing.T, f fixture) {
		content, err := fs.ReadFile(f, "backup.snapshot")
		require.NoError(t, err)
		for _, at := range []int{30, 60, len(content) / 2, len(content) - 40, len(content) - 1} {
			flipped := slices.Clone(content)
			flipped[at] ^= 1
			for _, damaged := range [][]byte{flipped, content[:at]} {
				_, err := backup.CheckRestorable(bytes.NewReader(damaged), nil)
				require.ErrorIs(t, err, backup.ErrDamaged)
			}
		}
	})
}

// notes is a state machine whose values are no versions. A request stores its payload, and returns the previous one.
type notes struct{}

func (notes) Footprint([]byte) (epaxos.Footprint, error) {
	return epaxos.Footprint{{Mode: epaxos.Write, Key: "note"}}, nil
}

func (notes) Apply(view execution.View, payload []byte) ([]byte, error) {
	previous, _ := view.Get("note")
	view.Put("note", payload)
	return slices.Clone(previous), nil
}

func TestBackupOfAnotherStateMachineRestores(t *testing.T) {
	const note = `{"text": "hello"}`
	client := newReplica(t).form(t, server.FormOptions{}, notes{})
	_, err := client.Raw().Do(t.Context(), []byte(note))
	require.NoError(t, err)
	snapshot, err := client.CreateSnapshot(t.Context(), time.Minute)
	require.NoError(t, err)
	var file bytes.Buffer
	require.NoError(t, snapshot.Save(t.Context(), &file))

	client = newReplica(t).form(t, server.FormOptions{BackupReader: &file}, notes{})
	reply, err := client.Raw().Do(t.Context(), []byte("next"))
	require.NoError(t, err)
	require.Equal(t, note, string(reply.Result))
}

func backupFile(t *testing.T, f fixture) string {
	content, err := fs.ReadFile(f, "backup.snapshot")
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "backup.snapshot")
	require.NoError(t, os.WriteFile(path, content, 0o600))
	return path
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

// form forms the cluster, and returns a client.
func (r *replica) form(t *testing.T, o server.FormOptions, machine execution.StateMachine) *clients.Client {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	formed := make(chan error, 1)
	go func() {
		o.Endpoints, o.TLS = r.config.Join, r.admin
		_, err := server.Form(ctx, o)
		if err != nil {
			cancel()
		}
		formed <- err
	}()
	if err := server.Join(ctx, r.config, nil); err != nil {
		t.Fatal(errors.Join(err, <-formed))
	}
	client := r.open(t, machine)
	require.NoError(t, <-formed)
	return client
}

func (r *replica) open(t *testing.T, machine execution.StateMachine) *clients.Client {
	s, err := server.Open(r.config, machine)
	require.NoError(t, err)
	t.Cleanup(s.Abort)
	client, err := clients.Dial(t.Context(), r.config.Join, clients.WithTLS(r.admin))
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}
