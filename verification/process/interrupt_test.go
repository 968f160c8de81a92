package process

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/longtest"
)

// TestInterruptedMemberAdd checks that Ctrl-C does not hide that the members may have changed.
func TestInterruptedMemberAdd(t *testing.T) {
	longtest.Only(t, "starts a process")
	c := startSizedCluster(t, filepath.Join(t.TempDir(), "sized"), binary, 0)
	add := exec.CommandContext(t.Context(), binary, "member", "add", "tokyo", "--profile", c.ProfilePath())
	pipe, err := add.StdoutPipe()
	require.NoError(t, err)
	add.Stderr = add.Stdout
	require.NoError(t, add.Start())

	output := bufio.NewReader(pipe)
	progress, err := output.ReadString('\n')
	require.NoError(t, err)
	require.Contains(t, progress, "tokyo")
	require.NoError(t, add.Process.Signal(os.Interrupt))
	rest, err := io.ReadAll(output)
	require.NoError(t, err)
	require.EqualError(t, add.Wait(), "exit status 3", "%s", rest)
	require.Contains(t, string(rest), "run the command again")
}
