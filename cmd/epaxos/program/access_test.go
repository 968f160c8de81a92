package program

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server/servertest"
)

// TestRevokedKeyStaysRevoked checks that a stolen key stays useless when its user is added again, even after a renewal.
func TestRevokedKeyStaysRevoked(t *testing.T) {
	t.Parallel()
	vars := map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 1)}
	cluster, stolenDir := filepath.Dir(vars[cli.ProfileEnv]), t.TempDir()
	do := func(succeeds bool, wantText string, args ...string) {
		t.Helper()
		if got := runCommand(t.Context(), "", vars, args...); (got.exitCode == 0) != succeeds || got.exitCode > cli.ExitFailed ||
			!strings.Contains(got.stdout+got.stderr, wantText) {
			t.Fatalf("%v: %+v, want %q", args, got, wantText)
		}
	}
	do(true, "created", "access", "add", "shop", "--write", "shop/")
	require.NoError(t, os.CopyFS(filepath.Join(stolenDir, "shop"), os.DirFS(filepath.Join(cluster, "shop"))))
	require.NoError(t, os.Link(filepath.Join(cluster, "shop.yaml"), filepath.Join(stolenDir, "shop.yaml")))
	do(true, "", "access", "remove", "shop")
	do(false, "does not exist", "get", "shop/a", "--profile", filepath.Join(stolenDir, "shop.yaml"))
	do(true, "replaced", "access", "add", "shop", "--write", "shop/")
	do(true, "valid until", "certificate", "renew", "--dir", cluster,
		filepath.Join(stolenDir, "shop", "cert.pem"), filepath.Join(cluster, "shop", "cert.pem"))
	do(false, "revoked", "get", "shop/a", "--profile", filepath.Join(stolenDir, "shop.yaml"))
	do(true, "ok", "put", "shop/a", "1", "--profile", filepath.Join(cluster, "shop.yaml"))
}

// A command that also enqueues a job needs a right for two prefixes.
func TestUserGetsSeveralCallRights(t *testing.T) {
	t.Parallel()
	vars := map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 1)}
	got := runCommand(t.Context(), "", vars, "access", "add", "meter", "--call", "use=customers/", "--call", "use=mail/")
	require.Zero(t, got.exitCode, got)
	got = runCommand(t.Context(), "", vars, "access", "list")
	require.Contains(t, got.stdout, `use="customers/"`)
	require.Contains(t, got.stdout, `use="mail/"`)
}

func TestDenialNamesTheKey(t *testing.T) {
	t.Parallel()
	admin := servertest.StartCluster(t, 1)
	got := runCommand(t.Context(), "", nil, "access", "add", "web", "--write", "web/*", "--write", "own/", "--read", "a/,b/",
		"--read", "all/", "--profile", admin)
	require.Zero(t, got.exitCode, got)
	require.Contains(t, got.stderr, `"web/*" is no pattern`)
	require.Contains(t, got.stderr, `"a/,b/" is no list`)
	vars := map[string]string{cli.ProfileEnv: filepath.Join(filepath.Dir(admin), "web.yaml")}
	for _, c := range []struct{ in, args, says string }{
		{"", "put web/home 1", `user "web" may not write key "web/home"`},
		{"", "get a/1", `may not read key "a/1"`},
		{"", "range --prefix b/", `may not read all keys from "b/" to "b0"`},
		{"if all/1 = 1\nthen put own/1 1\nthen put all/2 1", "txn", `may not write key "all/2"`},
	} {
		got := runCommand(t.Context(), c.in, vars, strings.Fields(c.args)...)
		require.Equal(t, cli.ExitFailed, got.exitCode, got)
		require.Contains(t, got.stderr, c.says)
	}
}
