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
