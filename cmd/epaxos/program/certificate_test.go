package program

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
)

func TestCertificateCommands(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "pki")
	do := func(code int, wantText, line string) {
		t.Helper()
		got := runCommand(t.Context(), "", nil, append(strings.Fields("certificate "+line), "--dir", dir)...)
		require.Equal(t, code, got.exitCode, "%s: %+v", line, got)
		require.Contains(t, got.stdout+got.stderr, wantText)
	}
	do(cli.ExitFailed, `run "epaxos certificate authority" first`, "issue --user admin")
	do(cli.ExitUsage, "in lower case", "authority --cluster Prod")
	do(cli.ExitOK, "authority of cluster prod", "authority --cluster prod")
	do(cli.ExitFailed, "never overwritten", "authority")
	do(cli.ExitUsage, "invalid name", "issue --replica paris,../rome")
	do(cli.ExitUsage, "named twice", "issue --replica paris --user paris")
	do(cli.ExitFailed, "choose another name", "issue --user authority")
	do(cli.ExitOK, "epaxos://prod/client/admin", "issue --replica paris,rome --user admin")
	do(cli.ExitFailed, "move it away", "issue --replica paris")
	files := identity.FilesIn(filepath.Join(dir, "rome"))
	do(cli.ExitOK, "valid until", "renew "+files.Cert)
	rome, err := identity.LoadFiles(files)
	require.NoError(t, err)
	require.Equal(t, identity.Name{Cluster: "prod", Replica: "rome"}, rome.Name)
}

// A client needs no profile. Without the authority, "access add" only sets rights.
func TestClientWithoutAProfile(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	file := servertest.StartCluster(t, 1)
	dir := filepath.Dir(file)
	access, err := profile.Load(file)
	require.NoError(t, err)
	admin, shop := identity.FilesIn(filepath.Join(dir, "admin")), identity.FilesIn(filepath.Join(dir, "shop"))
	vars := map[string]string{profile.EnvCA: admin.CA, profile.EnvCert: admin.Cert}
	do := func(code int, wantText, line string) {
		t.Helper()
		got := runCommand(t.Context(), "get shop/a\n", vars, strings.Fields(line)...)
		require.Equal(t, code, got.exitCode, "%s: %+v", line, got)
		require.Contains(t, got.stdout+got.stderr, wantText)
	}
	do(cli.ExitUsage, "set EPAXOS_ENDPOINTS, EPAXOS_TLS_KEY, or EPAXOS_PROFILE", "get a")
	vars[profile.EnvEndpoints], vars[profile.EnvKey] = "127.0.0.1:1, "+access.Endpoints[0], admin.Key
	do(cli.ExitOK, "epaxos://"+access.ClusterName+"/client/shop", "access add shop --write shop/")
	require.NoFileExists(t, shop.Cert)
	do(cli.ExitUsage, "invalid name", "access add a/b --write shop/")
	do(cli.ExitOK, "n1", "member set --f 0 --e 0")
	do(cli.ExitOK, "created", "certificate issue --user shop --dir "+dir)
	asShop := " --tls-cert " + shop.Cert + " --tls-key " + shop.Key
	do(cli.ExitOK, "ok", "put shop/a open"+asShop)
	do(cli.ExitOK, "open", "shell"+asShop)
	do(cli.ExitFailed, "permission denied", "put other 1"+asShop)

	// On the machine of a replica, the variables name its certificate. A profile takes precedence.
	replica := identity.FilesIn(filepath.Join(dir, "n1", "tls"))
	vars[profile.EnvCert], vars[profile.EnvKey] = replica.Cert, replica.Key
	do(cli.ExitFailed, "a client needs one for", "get shop/a")
	do(cli.ExitOK, "open", "get shop/a --profile "+file)
	vars[profile.EnvFile] = file
	do(cli.ExitOK, "open", "get shop/a")
}
