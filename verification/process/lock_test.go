package process

import (
	"bufio"
	"io"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/longtest"
)

// TestLockEndsItsCommands checks that a command run by `epaxos lock` ends together with the process that holds the
// lock, including all its child processes, regardless of the signal. Another process must not be able to acquire the
// lock before that.
func TestLockEndsItsCommands(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	c := startCluster(t, 1)
	profile := filepath.Join(c.Dir(), "client.yaml")
	for _, signal := range []syscall.Signal{
		syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGKILL,
	} {
		t.Run(signal.String(), func(t *testing.T) {
			t.Parallel()
			holder := exec.Command(binary, "lock", signal.String(), "--profile", profile, "--ttl", "5s", "--",
				"sh", "-c", "sleep 600 & echo running; sleep 600 | cat")
			out, err := holder.StdoutPipe()
			require.NoError(t, err)
			require.NoError(t, holder.Start())
			lines := bufio.NewReader(out)
			if line, err := lines.ReadString('\n'); err != nil || line != "running\n" {
				t.Fatalf("%q, %v", line, err)
			}
			require.NoError(t, holder.Process.Signal(signal))
			got, err := c.Command(t.Context(), "lock", signal.String(), "--", "true")
			if err != nil || got.ExitCode != 0 {
				t.Fatalf("%+v, %v", got, err)
			}
			// The output ends when all processes of the command have exited.
			if _, err := io.Copy(io.Discard, lines); err != nil {
				t.Error(err)
			}
			_ = holder.Wait()
		})
	}
}
