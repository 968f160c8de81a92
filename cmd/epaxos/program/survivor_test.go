package program

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// n1 has executed more commands than n2, but in an earlier epoch, and lacks the last write.
func TestOlderSurvivorIsNeitherChosenNorAccepted(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	c := newClusterWithoutAnchor(t, 5)
	c.StartAll()
	client := c.Dial(t.Context())
	put := func(key string) {
		_, err := client.Put(t.Context(), key, nil)
		require.NoError(t, err)
	}
	force := func(i int) commandResult {
		return runCommand(t.Context(), "", nil, "member", "force-new-cluster", "--config", c.ConfigFile(i), "--yes")
	}
	for range 30 {
		put("old")
	}
	poll.Until(t, "n1 to execute", func() (any, bool) { return nil, new(c.Servers[0].StatusNow()).Position().Commands >= 30 })
	c.Stop(0)
	require.Contains(t, force(0).stderr, "has a quorum without n1")

	members, err := client.Admin().Members(t.Context())
	require.NoError(t, err)
	_, err = client.Admin().ChangeMembers(t.Context(), members, members)
	require.NoError(t, err)
	put("payment")
	poll.Until(t, "n2 to begin the epoch", func() (any, bool) { return nil, c.Servers[1].StatusNow().Members.Epoch == 2 })
	for _, i := range []int{2, 3, 4} {
		c.Stop(i)
	}
	refused := poll.Until(t, "n2 to miss its quorum", func() (commandResult, bool) {
		got := force(0)
		return got, !strings.Contains(got.stderr, "has a quorum")
	})
	require.Equal(t, cli.ExitFailed, refused.exitCode)
	require.Contains(t, refused.stderr, "n2 is at epoch 2")
}
