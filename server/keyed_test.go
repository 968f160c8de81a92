package server_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/hooks"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

func incrementOnce(ctx context.Context, client *clients.Client, key string) (string, error) {
	result, err := client.Increment(clients.WithIdempotencyKey(ctx, key), "shop/n", 1)
	return string(result.Value), err
}

func TestIdempotencyKeysAreLimitedAndForgotten(t *testing.T) {
	t.Parallel()
	ctx, cluster, lifetime := testContext(t), servertest.NewCluster(t, 1), time.Hour
	cluster.Configure = func(c *server.Config) {
		hooks.SetNodeConfigAdapter.(func(*server.Config, func(*replica.Config)))(c, func(c *replica.Config) {
			c.RecordedResultBytesMax, c.KeyLifetime = 900, lifetime
		})
	}
	cluster.StartAll()
	admin := cluster.Dial(ctx)
	file, _, err := bootstrap.NewUser(cluster.Dir, "shop")
	require.NoError(t, errors.Join(err, admin.Admin().SetUser(ctx, clients.User{Name: "shop", Write: []string{"shop/"}})))
	shop, err := profile.Dial(ctx, file)
	require.NoError(t, err)
	defer shop.Close()
	expect := func(client *clients.Client, key string, want int) {
		t.Helper()
		got, err := incrementOnce(ctx, client, key)
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint(want), got, "violation of once: the count differs")
	}

	const fitting = 10 // records of about 95 bytes
	for i := range fitting {
		expect(shop, fmt.Sprint(i), i+1)
	}
	cluster.Stop(0)
	cluster.Start(0)
	_, err = incrementOnce(ctx, shop, "one more")
	require.ErrorIs(t, err, clients.ErrQuota, "violation of boundedness: the restart has reset the limit")
	refusal, _ := errors.AsType[*clients.Error](err)
	_, err = shop.Outcome(ctx, refusal.Request)
	require.ErrorIs(t, err, clients.ErrInvalid)
	expect(shop, "0", 1)
	expect(admin, "0", fitting+1)
	_, err = shop.Put(ctx, "shop/other", nil)
	require.NoError(t, err)

	lifetime = 600 * time.Millisecond
	cluster.Restart(0)
	poll.Until(t, "the key to be forgotten", func() (any, bool) {
		got, err := incrementOnce(ctx, shop, "0")
		return err, err == nil && got == fmt.Sprint(fitting+2)
	})
}

// A loop that reuses its context must not conclude that its write has had no effect.
func TestSecondUseOfAContextLeavesTheOutcomeOpen(t *testing.T) {
	t.Parallel()
	client := servertest.Start(t)
	ctx := clients.WithIdempotencyKey(t.Context(), "order 17")
	_, err := client.Increment(ctx, "n", 1)
	require.NoError(t, err)
	_, err = client.Increment(ctx, "n", 1)
	require.ErrorIs(t, err, clients.ErrOutcomeUnknown)
	require.ErrorContains(t, err, "a new context with the same key")

	_, err = client.Put(clients.WithIdempotencyKey(t.Context(), "large"), "k", make([]byte, 2<<20))
	require.Equal(t, clients.NotApplied, clients.OutcomeOf(err), "no copy of so large a write can take effect")
}
