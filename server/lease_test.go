package server_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

func mustPut(ctx context.Context, t *testing.T, c *clients.Client, key string, options ...clients.PutOption) clients.Result {
	t.Helper()
	r, err := c.Put(ctx, key, []byte("v"), options...)
	require.NoError(t, err)
	return r
}

// TestLeaseKeepsItsKeys checks that the keys of a lease exist as long as it is kept alive, and are deleted with it.
// This must not affect keys that have been deleted, or put again with a different lease or without a lease.
func TestLeaseKeepsItsKeys(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, longtest.Pick(1, 3))
	holder, other := c.Dial(ctx), c.Dial(ctx)
	lease, err := holder.GrantLease(ctx, 3*time.Second)
	require.NoError(t, err)
	longLease, err := other.GrantLease(ctx, 9*time.Second)
	require.NoError(t, err)
	withLease := clients.WithLease(lease.ID())
	for _, key := range []string{"a", "b", "c", "d", "e"} {
		mustPut(ctx, t, holder, key, withLease)
	}
	_, err = holder.Txn(ctx).If(clients.CompareLease("a", clients.Equal, lease.ID()), clients.CompareLease("z", clients.Equal, clients.LeaseID{})).
		Then(clients.OpPutIfAbsent("f", []byte("1"), withLease), clients.OpAdd("f", 1)).Commit()
	require.NoError(t, err)
	mustPut(ctx, t, other, "b")
	mustPut(ctx, t, other, "c", clients.WithLease(longLease.ID()))
	_, err = other.Delete(ctx, "d")
	require.NoError(t, err)
	_, err = other.Append(ctx, "e", []byte("w"))
	require.NoError(t, err)
	info, err := other.LeaseInfo(ctx, lease.ID())
	if err != nil || !slices.Equal(info.Keys, []string{"a", "e", "f"}) || info.TTL != lease.TTL() {
		t.Fatalf("the lease is %+v, %v", info, err)
	}
	sleep(ctx, lease.TTL()+time.Second)
	if lease.Err() != nil {
		t.Fatalf("a lease that is kept alive ends: %v", lease.Err())
	}
	before, err := other.Get(ctx, "a")
	if err != nil || before.Lease != lease.ID() {
		t.Fatalf("a key under a lease that is kept alive is %+v, %v", before, err)
	}
	lease.Close()
	<-lease.Done()
	if !errors.Is(lease.Err(), clients.ErrLeaseClosed) {
		t.Errorf("a lease that was closed says %v", lease.Err())
	}
	poll.Until(t, "the key to end with its lease", func() (clients.Result, bool) {
		r := must(other.Get(ctx, "a"))(t)
		return r, !r.Found
	})
	for key, found := range map[string]bool{"b": true, "c": true, "d": false, "e": false, "f": false} {
		if r, err := other.Get(ctx, key); err != nil || r.Found != found {
			t.Errorf("key %q after the end of the lease: %+v, %v, want found %v", key, r, err, found)
		}
	}
	if _, err := holder.Put(ctx, "a", nil, withLease); !errors.Is(err, clients.ErrLeaseGone) || clients.OutcomeOf(err) != clients.NotApplied {
		t.Errorf("a put under a lease that is gone: %v", err)
	}
	if again := mustPut(ctx, t, other, "a"); again.Version != before.Version+2 {
		t.Errorf("the next life of a key begins with version %d, want %d behind the end of the lease", again.Version, before.Version+2)
	}
	for _, err := range []error{
		errorOf(holder.KeepAliveOnce(ctx, lease.ID())), errorOf(holder.LeaseInfo(ctx, lease.ID())), errorOf(holder.ResumeLease(ctx, lease.ID())),
	} {
		if !errors.Is(err, clients.ErrLeaseGone) {
			t.Errorf("of a lease that is gone: %v", err)
		}
	}
	require.NoError(t, other.RevokeLease(ctx, longLease.ID()))
	if r, err := other.Get(ctx, "c"); err != nil || r.Found {
		t.Errorf("a key of a lease that was revoked is %+v, %v", r, err)
	}
	select {
	case <-longLease.Done():
		if !errors.Is(longLease.Err(), clients.ErrLeaseGone) {
			t.Errorf("a lease that others revoked says %v", longLease.Err())
		}
	case <-ctx.Done():
		t.Error("a lease that others revoked does not say so")
	}
	c.awaitConvergence()
}

func errorOf[T any](_ T, err error) error { return err }

// TestConcurrentRevokeAndAttach revokes a lease while keys are being attached to it at all replicas. Afterwards, keys
// that were put successfully must no longer exist, and the other puts must have returned the right error.
func TestConcurrentRevokeAndAttach(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	client := c.Dial(ctx)
	for round := range longtest.Pick(2, 5) {
		lease, err := client.GrantLease(ctx, time.Minute)
		require.NoError(t, err)
		var wg sync.WaitGroup
		var attached, refused int
		var mu sync.Mutex
		for i := range 40 {
			wg.Go(func() {
				_, err := client.Put(ctx, fmt.Sprintf("%d/%d", round, i), nil, clients.WithLease(lease.ID()))
				mu.Lock()
				defer mu.Unlock()
				switch {
				case err == nil:
					attached++
				case errors.Is(err, clients.ErrLeaseGone):
					refused++
				default:
					t.Error(err)
				}
			})
			if i == 20 {
				wg.Go(func() {
					if err := lease.Revoke(ctx); err != nil {
						t.Error(err)
					}
				})
			}
		}
		wg.Wait()
		page, err := client.Range(ctx, clients.Prefix(fmt.Sprintf("%d/", round)))
		if err != nil || page.Count != 0 {
			t.Errorf("violation of once: %d keys outlive their lease: %v", page.Count, err)
		}
		t.Logf("%d attached, %d rejected", attached, refused)
	}
	c.awaitConvergence()
}
