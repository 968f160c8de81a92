package program

import (
	"context"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

// TestServeWaitsUntilItIsFormed starts a cluster as docs/operations.md says, without a configuration file or a profile.
// It is not parallel, because another test sends a signal to this process.
func TestServeWaitsUntilItIsFormed(t *testing.T) {
	pki, addr := t.TempDir(), servertest.FreeAddr(t)
	free, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, free.Close())
	varsOf := func(name string) map[string]string {
		files := identity.FilesIn(filepath.Join(pki, name))
		return map[string]string{
			profile.EnvCA: files.CA, profile.EnvCert: files.Cert, profile.EnvKey: files.Key, profile.EnvEndpoints: addr,
		}
	}
	do := func(code int, wantText, line string) {
		t.Helper()
		got := runCommand(t.Context(), "", varsOf("admin"), strings.Fields(line)...)
		require.Equal(t, code, got.exitCode, "%s: %+v", line, got)
		require.Contains(t, got.stdout+got.stderr, wantText)
	}
	await := func(path string, status int, wantText string) {
		t.Helper()
		poll.Until(t, path+" to say "+wantText, func() (string, bool) {
			response, err := http.Get("http://" + free.Addr().String() + path)
			if err != nil {
				return err.Error(), false
			}
			defer response.Body.Close()
			body, _ := io.ReadAll(response.Body)
			return string(body), response.StatusCode == status && strings.Contains(string(body), wantText)
		})
	}
	defer http.DefaultClient.CloseIdleConnections()
	do(cli.ExitOK, "", "certificate authority --dir "+pki)
	do(cli.ExitOK, "", "certificate issue --replica paris --user admin --dir "+pki)
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan commandResult, 1)
	go func() {
		served <- runCommand(ctx, "", varsOf("paris"), "serve", "--join", addr, "--listen", addr, "--auto-replace",
			"--dir", filepath.Join(pki, "data"), "--admin-listen", free.Addr().String())
	}()
	defer func() {
		stop()
		got := <-served
		require.Equal(t, cli.ExitOK, got.exitCode, "%+v", got)
		require.Equal(t, "the replica is empty, and waits at "+addr+"\nparis, replica 1, listens at "+addr+"\n", got.stdout)
	}()
	await("/readyz", http.StatusServiceUnavailable, `run "epaxos form"`)
	await("/livez", http.StatusOK, "ok")
	do(cli.ExitUnavailable, `waits for "epaxos form"`, "put colour blue --timeout 2s")
	do(cli.ExitFailed, "need n >=", "form --f 1")
	interrupted, interrupt := context.WithCancel(t.Context())
	interrupt()
	got := runCommand(interrupted, "", varsOf("admin"), "form")
	require.Equal(t, cli.ExitOutcomeUnknown, got.exitCode, "%+v", got)
	require.Contains(t, got.stderr, "What to do: run the command again", "no replica is to blame")
	do(cli.ExitOK, "formed the cluster of paris", "form")
	do(cli.ExitOK, "is formed already", "form")
	do(cli.ExitOK, "ok", "put colour blue")
	await("/readyz", http.StatusOK, "ok")
}
