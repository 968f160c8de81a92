package server_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// copyData copies the directory of a stopped replica, and returns a function that puts the copy in its place.
func (c *cluster) copyData(i int) (restore func()) {
	dir, copied := c.Config(i).Dir, filepath.Join(c.tb.TempDir(), "copy")
	require.NoError(c.tb, os.CopyFS(copied, os.DirFS(dir)))
	return func() {
		require.NoError(c.tb, os.RemoveAll(dir))
		require.NoError(c.tb, os.Rename(copied, dir))
	}
}

// awaitCopyWarning waits until a replica says that only this voter has yet to confirm its log.
func (c *cluster) awaitCopyWarning(i int, voter string) {
	status := poll.Until(c.tb, "the warning of a copy", func() (server.Status, bool) {
		s := c.Servers[i].Status()
		return s, s.Admitted || slices.ContainsFunc(s.Warnings, func(w string) bool { return strings.Contains(w, "start "+voter+".") })
	})
	require.False(c.tb, status.Admitted)
	require.Contains(c.tb, strings.Join(status.Warnings, "\n"), "delete "+filepath.Join(c.Config(i).Dir, "copied"))
}

func (c *cluster) awaitAdmitted(i int) {
	poll.Until(c.tb, "the end of probation", func() (server.Status, bool) {
		s := c.Servers[i].Status()
		return s, s.Admitted
	})
}

// Replica 3 starts on a copy that lacks a write, beside replica 2, which has missed it.
func TestOldCopyWaitsForTheVoterThatCanTell(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 3, false)
	c.StartAll()
	must(c.Dial(ctx).Put(ctx, "key", []byte("old")))(t)
	c.Stop(1)
	c.Stop(2)
	restore := c.copyData(2)
	c.Start(2)
	must(c.Dial(ctx).Put(ctx, "key", []byte("new")))(t)
	c.Crash(0)
	c.Crash(2)
	restore()

	c.Start(1)
	for range 2 {
		c.Start(2)
		c.awaitCopyWarning(2, "n1")
		c.Crash(2)
	}
	c.Start(0)
	copied := c.Start(2)
	<-copied.Done()
	require.ErrorIs(t, copied.Err(), server.ErrDataLost)
	require.Equal(t, "new", string(must(c.Dial(ctx).Get(ctx, "key"))(t).Value))
}

func TestCompleteCopiesVote(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 3, false)
	c.StartAll()
	must(c.Dial(ctx).Put(ctx, "key", []byte("value")))(t)
	for i := range 3 { // a move to new machines
		c.Stop(i)
		c.copyData(i)()
	}
	c.StartAll()
	for i := range 3 {
		c.awaitAdmitted(i)
	}

	c.Stop(0) // for good
	c.Restart(1)
	c.awaitAdmitted(1) // it is no longer a copy
	c.Stop(2)
	c.copyData(2)()
	c.Start(2)
	c.awaitCopyWarning(2, "n1")
	require.NoError(t, os.Remove(filepath.Join(c.Config(2).Dir, "copied")))
	c.Restart(2)
	require.Equal(t, "value", string(must(c.Dial(ctx).Get(ctx, "key"))(t).Value))
}

func TestCopyVotesOnceTheMissingVoterIsRemoved(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 5, false)
	c.StartAll()
	must(c.Dial(ctx).Put(ctx, "key", nil))(t)
	c.Stop(4)
	c.Stop(3)
	c.copyData(3)()
	c.Start(3)
	c.awaitCopyWarning(3, "n5")
	must(c.Dial(ctx).Admin().RemoveMember(ctx, 5))(t)
	c.awaitAdmitted(3)
}
