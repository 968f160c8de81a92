package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// TestCommandsOnManyPages checks that no command keeps quiet about the pages that it has not come to.
func TestCommandsOnManyPages(t *testing.T) {
	longtest.Only(t, "writes many keys")
	const keyCount = 50_000
	c := startSizedCluster(t, filepath.Join(t.TempDir(), "sized"), binary, keyCount)
	c.fill(t)
	require.Equal(t, keyCount, c.count(t, sizePrefix))
	require.Contains(t, c.command(t, "range", "--prefix", sizePrefix, "-o", "raw").Stderr, "add --all")
	require.Empty(t, c.command(t, "range", "--prefix", sizePrefix, "-o", "raw", "--limit", "10").Stderr)

	var output strings.Builder
	del := exec.CommandContext(t.Context(), binary, "del", "--prefix", sizePrefix, "--profile", c.ProfilePath())
	del.Stdout, del.Stderr = &output, &output
	require.NoError(t, del.Start())
	firstSixteenth := clients.Prefix(sizePrefix + "0") // it takes several steps
	poll.Until(t, "the first keys to be deleted", func() (int, bool) {
		page, err := c.clients[0].Range(t.Context(), firstSixteenth, clients.CountOnly(), clients.Stale)
		return page.Count, err == nil && page.Count == 0
	})
	require.NoError(t, c.Replica(1).Pause(t.Context()))
	require.NoError(t, del.Process.Signal(os.Interrupt))
	require.EqualError(t, del.Wait(), "exit status 3", output.String())
	require.NoError(t, c.Replica(1).Resume())
	require.Regexp(t, `(?s)\d+ keys deleted.*to take this back: epaxos undo.*repeat the command`, output.String())
}
