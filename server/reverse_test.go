package server_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

func TestReverseRangesOfSnapshotsAndTransactions(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 1)
	client, feed := c.Dial(ctx), clients.Prefix("feed/")
	for i := range 5 {
		must(client.Put(ctx, fmt.Sprint("feed/", i), nil))(t)
	}
	snapshot := must(client.CreateSnapshot(ctx, time.Minute))(t)
	changes := []clients.Op{clients.OpDelete("feed/4"), clients.OpPut("feed/5", nil), clients.OpPut("feed0", nil)}
	txn := must(client.Txn(ctx).Then(append(changes, clients.OpRange(feed, clients.Reverse(), clients.Limit(2)))...).Commit())(t)
	page := txn.Results[len(changes)].Page
	require.Equal(t, []string{"feed/5", "feed/3", "feed/3"}, []string{page.Pairs[0].Key, page.Pairs[1].Key, page.Next})

	var keys []string
	for pair, err := range snapshot.Scan(ctx, feed, clients.Reverse(), clients.Limit(2)) {
		require.NoError(t, err)
		keys = append(keys, pair.Key)
	}
	require.Equal(t, []string{"feed/4", "feed/3", "feed/2", "feed/1", "feed/0"}, keys)
}

func TestRangesWithTTLs(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 1)
	client := c.Dial(ctx)
	deadline := time.Now().Add(time.Hour)
	lease := must(client.GrantLease(ctx, time.Minute))(t)
	must(client.Put(ctx, "a", []byte("plain")))(t)
	must(client.Put(ctx, "b", []byte("expiring"), clients.WithExpiry(deadline)))(t)
	must(client.Put(ctx, "c", []byte("leased"), clients.WithLease(lease.ID())))(t)

	pairs := must(client.Range(ctx, clients.Span{}, clients.WithTTLs(), clients.Reverse()))(t).Pairs
	require.Len(t, pairs, 3)
	require.Equal(t, clients.Pair{Key: "c", Value: []byte("leased"), Version: pairs[0].Version, Leased: true}, pairs[0])
	require.WithinDuration(t, deadline, pairs[1].Expires, time.Minute)
	require.False(t, pairs[1].Leased)
	require.Equal(t, clients.Pair{Key: "a", Value: []byte("plain"), Version: pairs[2].Version}, pairs[2])
}
