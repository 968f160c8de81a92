package program

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server/servertest"
)

func TestBackupThroughPipes(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 1)
	c.StartAll()
	vars := map[string]string{cli.ProfileEnv: c.Profile}
	do := func(stdin string, args ...string) string {
		t.Helper()
		got := runCommand(t.Context(), stdin, vars, args...)
		require.Zero(t, got.exitCode, "%v: %s", args, got.stderr)
		return got.stdout
	}
	fifo := filepath.Join(t.TempDir(), "fifo")
	require.NoError(t, syscall.Mkfifo(fifo, 0o600))
	do("", "put", "colour", "blue")

	received := make(chan []byte, 1)
	go func() { content, _ := os.ReadFile(fifo); received <- content }()
	require.Empty(t, do("", "snapshot", "save", fifo), "the pipe may be the standard output")
	content := <-received

	for _, name := range []string{"-", fifo} {
		read := func(args ...string) string {
			if name == "-" {
				return do(string(content), append(args, name)...)
			}
			go os.WriteFile(fifo, content, 0)
			return do("", append(args, name)...)
		}
		require.Contains(t, read("snapshot", "verify"), "is sound: 1 keys")
		c.Crash(0)
		c.Wipe(0)
		empty := c.StartEmpty(0)
		read("form", "--restore")
		empty.Await()
		require.Contains(t, do("", "get", "colour"), "blue")
	}

	if os.Chown(fifo, 65534, 65534) == nil { // only root may
		got := runCommand(t.Context(), "", vars, "snapshot", "save", fifo)
		require.Equal(t, cli.ExitFailed, got.exitCode)
		require.Contains(t, got.stderr, "belongs to another user")
	}
}
