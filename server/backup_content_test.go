package server_test

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/poll"
)

// Rule S15. Nothing is purged here: no backup has a trace of a deleted key, however it is made.
func TestBackupOnlyHasWhatARestoreNeeds(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 1)
	admin := c.Dial(ctx)
	keyed := func(key string) context.Context { return clients.WithIdempotencyKey(ctx, key) }
	lease := must(admin.GrantLease(ctx, time.Hour))(t)
	must(admin.Put(ctx, "leased", nil, clients.WithLease(lease.ID())))(t)
	for i := range 5 { // more than twice the keys that stay attached
		must(admin.Put(ctx, fmt.Sprint("gone/ERASED", i), nil, clients.WithLease(lease.ID())))(t)
	}
	session := must(admin.Raw().OpenSession(ctx, time.Hour))(t)
	for i, size := range []int{1, 100, 100_000} { // in a pack, in a key of its own, and longer than a part
		must(admin.Put(ctx, "gone/value", bytes.Repeat([]byte("ERASED"), size)))(t)
		must(admin.Take(clients.WithRequestID(ctx, clients.RequestID{Session: session, Number: uint64(i + 1)}), "gone/value"))(t)
	}
	must(admin.Put(ctx, "gone/keyed", []byte("ERASED")))(t)
	must(admin.Take(keyed("take"), "gone/keyed"))(t)
	must(admin.DeleteRange(ctx, clients.Prefix("gone/")))(t)
	put := must(admin.Put(keyed("put"), "kept", []byte("value")))(t)
	for _, prefixes := range [][]string{{"shop/ERASED/"}, {"shop/"}} { // the date of the first right is kept
		require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "shop", Read: prefixes}))
	}

	var ofSnapshot, stale, merged bytes.Buffer
	require.NoError(t, must(admin.CreateSnapshot(ctx, time.Minute))(t).Save(ctx, &ofSnapshot))
	require.NoError(t, admin.Admin().SaveStaleBackup(ctx, &stale, 0))
	c.Stop(0)
	merge := must(server.Merge(ctx, server.MergeOptions{Dirs: []string{c.Config(0).Dir}}, c.Machine))(t)
	defer merge.Close()
	require.NoError(t, merge.WriteBackup(ctx, &merged))
	for name, saved := range map[string]*bytes.Buffer{"snapshot": &ofSnapshot, "stale": &stale, "merged": &merged} {
		require.True(t, bytes.Contains(saved.Bytes(), []byte("kept")), name)
		require.False(t, bytes.Contains(saved.Bytes(), []byte("ERASED")), "violation of privacy: the %s backup has a trace", name)
	}

	restored, _ := restoreAlone(ctx, t, ofSnapshot.Bytes())
	again := must(restored.Put(ctx, "gone/keyed", nil))(t)
	require.Greater(t, again.Version, uint64(2), "violation of fencing: a version is used twice")
	_, err := restored.Take(keyed("take"), "gone/keyed")
	require.ErrorIs(t, err, clients.ErrResultPurged)
	require.Equal(t, clients.Applied, clients.OutcomeOf(err))
	require.ErrorContains(t, err, "may have been false")
	require.True(t, must(restored.Get(ctx, "gone/keyed"))(t).Found, "violation of exactly-once: a request is executed again")
	require.Equal(t, put.Version, must(restored.Put(keyed("put"), "kept", []byte("value")))(t).Version)
	poll.Until(t, "the end of the lease", func() (error, bool) {
		got, err := restored.Get(ctx, "leased")
		return err, err == nil && !got.Found
	})
}
