package server_test

import (
	"context"
	"errors"
	"iter"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/poll"
)

// TestPermissionsCoverEveryRequest sends every kind of request as a user who is only allowed to access a few keys.
func TestPermissionsCoverEveryRequest(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := newCluster(t, 3)
	// On a busy machine, the voters would choose an anchor. That begins an epoch, which resets executedCount.
	c.Configure = func(config *server.Config) { config.Limits.Homes = 0 }
	c.StartAll()
	admin := c.Dial(ctx)
	file, created, err := bootstrap.NewUser(c.Dir, "shop")
	if err != nil || !created {
		t.Fatal(created, err)
	}
	if _, err := profile.Dial(ctx, file); !errors.Is(err, clients.ErrForbidden) {
		t.Fatalf("an unknown user connects: %v", err)
	}
	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "shop", Write: []string{"shop/"}, Read: []string{"config/"}}))
	shop, err := profile.Dial(ctx, file)
	require.NoError(t, err)
	defer shop.Close()
	_, err = admin.Put(ctx, "config/a", []byte("1"))
	require.NoError(t, err)
	backup, err := admin.CreateSnapshot(ctx, time.Minute)
	require.NoError(t, err)
	requests := []struct {
		name    string
		allowed bool // expected for a user who may write shop/ and read config/
		do      func(*clients.Client) error
	}{
		{"put", true, func(c *clients.Client) error { return errorOf(c.Put(ctx, "shop/1", nil)) }},
		{"put elsewhere", false, func(c *clients.Client) error { return errorOf(c.Put(ctx, "config/a", nil)) }},
		{"get", true, func(c *clients.Client) error { return errorOf(c.Get(ctx, "config/a")) }},
		{"get elsewhere", false, func(c *clients.Client) error { return errorOf(c.Get(ctx, "other")) }},
		{"stale get elsewhere", false, func(c *clients.Client) error {
			return errorOf(c.Get(ctx, "other", clients.Stale))
		}},
		{"range", true, func(c *clients.Client) error { return firstError(c.Scan(ctx, clients.Prefix("shop/"))) }},
		{"reverse range", true, func(c *clients.Client) error {
			return firstError(c.Scan(ctx, clients.Prefix("shop/"), clients.Reverse()))
		}},
		{"reverse range that only begins in the prefix", false, func(c *clients.Client) error {
			return firstError(c.Scan(ctx, clients.Span{End: "shop0"}, clients.Reverse(), clients.Limit(1)))
		}},
		{"range of everything", false, func(c *clients.Client) error { return firstError(c.Scan(ctx, clients.Prefix(""))) }},
		{"delete a range", false, func(c *clients.Client) error {
			return errorOf(c.DeleteRange(ctx, clients.Prefix("config/")))
		}},
		{"transaction", true, func(c *clients.Client) error {
			return errorOf(c.Txn(ctx).If(clients.CompareCount(clients.Prefix("config/"), clients.Equal, 1)).
				Then(clients.OpPut("shop/2", nil)).Commit())
		}},
		{"transaction with one other key", false, func(c *clients.Client) error {
			return errorOf(c.Txn(ctx).Then(clients.OpPut("shop/2", nil)).Else(clients.OpGet("other")).Commit())
		}},
		{"lease", true, func(c *clients.Client) error {
			lease, err := c.GrantLease(ctx, time.Minute)
			if err != nil {
				return err
			}
			return errors.Join(errorOf(c.Put(ctx, "shop/3", nil, clients.WithLease(lease.ID()))), c.RevokeLease(ctx, lease.ID()))
		}},
		{"snapshot", true, func(c *clients.Client) error {
			snapshot, err := c.CreateSnapshot(ctx, time.Minute)
			if err != nil {
				return err
			}
			return errors.Join(errorOf(snapshot.Get(ctx, "shop/1")), snapshot.Release(ctx))
		}},
		{"extend the snapshot of another user", false, func(c *clients.Client) error {
			return c.OpenSnapshot(backup.ID()).Extend(ctx, time.Minute)
		}},
		{"other key of a snapshot", false, func(c *clients.Client) error {
			snapshot, err := c.CreateSnapshot(ctx, time.Minute)
			if err != nil {
				return err
			}
			return errorOf(snapshot.Get(ctx, "other"))
		}},
		{"backup", false, func(c *clients.Client) error {
			snapshot, err := c.CreateSnapshot(ctx, time.Minute)
			if err != nil {
				return err
			}
			return snapshot.Save(ctx, writerFunc(func(b []byte) (int, error) { return len(b), nil }))
		}},
		{"watch", true, func(c *clients.Client) error { return errorOf(c.Watch(ctx, clients.Prefix("shop/"))) }},
		{"watch elsewhere", false, func(c *clients.Client) error { return errorOf(c.Watch(ctx, clients.Prefix(""))) }},
		{"list users", false, func(c *clients.Client) error { return errorOf(c.Admin().Users(ctx)) }},
		{"change users", false, func(c *clients.Client) error { return c.Admin().SetUser(ctx, clients.User{Name: "shop", Admin: true}) }},
		{"commands on a key", true, func(c *clients.Client) error { return errorOf(c.Admin().InFlight(ctx, 1, "config/a")) }},
		{"commands on another key", false, func(c *clients.Client) error { return errorOf(c.Admin().InFlight(ctx, 1, "other")) }},
		{"slow writes", false, func(c *clients.Client) error { return errorOf(c.Admin().SlowWrites(ctx, 1)) }},
		{"list leases", false, func(c *clients.Client) error { return firstError(c.Leases(ctx)) }},
	}
	check := func(who string, client *clients.Client, allowed func(i int) bool) {
		t.Helper()
		c.awaitConvergence() // stale reads use the rights that their replica has executed (rule U5)
		for i, r := range requests {
			err := r.do(client)
			if allowed(i) && err != nil || !allowed(i) && !errors.Is(err, clients.ErrForbidden) {
				t.Errorf("%s: %s: %v", who, r.name, err)
			}
			if !allowed(i) && (clients.OutcomeOf(err) != clients.NotApplied || clients.IsRetryable(err)) {
				t.Errorf("%s: %s: outcome %v, retryable %v", who, r.name, clients.OutcomeOf(err), clients.IsRetryable(err))
			}
		}
	}
	check("user", shop, func(i int) bool { return requests[i].allowed })
	c.checkEarlyRefusal(ctx, shop)
	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "shop", Admin: true}))
	check("administrator", shop, func(int) bool { return true })

	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "shop"}))
	poll.Until(t, "the removed user to be disconnected", func() ([]clients.ReplicaInfo, bool) {
		connected := shop.Replicas()
		return connected, len(connected) == 0
	})
	check("removed user", shop, func(int) bool { return false })
	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "shop", Admin: true}))
	if _, err := profile.Dial(ctx, file); !errors.Is(err, clients.ErrForbidden) {
		t.Errorf("a revoked certificate connects: %v", err)
	}
}

// checkEarlyRefusal checks that forbidden requests are not replicated (rule U2).
func (c *cluster) checkEarlyRefusal(ctx context.Context, shop *clients.Client) {
	t := c.tb
	before := c.executedCount()
	for range 50 {
		if _, err := shop.Put(ctx, "config/a", nil); !errors.Is(err, clients.ErrForbidden) {
			t.Fatal(err)
		}
		if err := firstError(shop.Scan(ctx, clients.Prefix(""))); !errors.Is(err, clients.ErrForbidden) {
			t.Fatal(err)
		}
		if _, err := shop.Admin().Users(ctx); !errors.Is(err, clients.ErrForbidden) {
			t.Fatal(err)
		}
	}
	if n := c.executedCount() - before; n > 25 { // sessions may be kept alive meanwhile
		t.Errorf("150 denied requests cause %d commands", n)
	}
}

// executedCount returns the number of commands that the cluster has executed.
func (c *cluster) executedCount() (n epaxos.Slot) {
	c.tb.Helper()
	c.awaitConvergence()
	d, err := c.Servers[0].Digest()
	require.NoError(c.tb, err)
	for _, slot := range d.Executed {
		n += slot
	}
	return n
}

// firstError returns the first error of an iteration.
func firstError[T any](all iter.Seq2[T, error]) error {
	for _, err := range all {
		if err != nil {
			return err
		}
	}
	return nil
}

// TestNewUserAtReplicaThatIsBehind checks that a replica does not turn away a user whose addition it has missed.
func TestNewUserAtReplicaThatIsBehind(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	c.Crash(2)
	file, _, err := bootstrap.NewUser(c.Dir, "shop")
	err = errors.Join(err, c.Dial(ctx).Admin().SetUser(ctx, clients.User{Name: "shop", Read: []string{""}}))
	require.NoError(t, err)
	access, err := profile.Load(file)
	require.NoError(t, err)
	c.Start(2)
	shop, err := clients.Dial(ctx, access.Endpoints[2:], clients.WithTLS(access.TLS))
	require.NoError(t, err)
	shop.Close()
}

// TestRefusalOnlyCoversOneCopy checks the outcome of a write that is refused before replication (rule U2): NotApplied
// for the only copy, but Unknown if another process may have sent the same request ID.
func TestRefusalOnlyCoversOneCopy(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 1)
	file, _, err := bootstrap.NewUser(c.Dir, "shop")
	err = errors.Join(err, c.Dial(ctx).Admin().SetUser(ctx, clients.User{Name: "shop", Write: []string{"shop/"}, Quota: 1}))
	require.NoError(t, err)
	shop, err := profile.Dial(ctx, file)
	require.NoError(t, err)
	defer shop.Close()
	session, err := shop.Raw().OpenSession(ctx, time.Hour)
	for err == nil { // until the replica has measured the usage
		_, err = shop.Put(ctx, "shop/a", nil)
	}
	for key, want := range map[string]error{"shop/a": clients.ErrQuota, "other": clients.ErrForbidden} {
		if _, err := shop.Put(ctx, key, nil); !errors.Is(err, want) || clients.OutcomeOf(err) != clients.NotApplied {
			t.Errorf("the only copy of a put of %s: %v", key, err)
		}
		requestCtx := clients.WithRequestID(ctx, clients.RequestID{Session: session, Number: 1})
		if _, err := shop.Put(requestCtx, key, nil); !errors.Is(err, want) || clients.OutcomeOf(err) != clients.Unknown {
			t.Errorf("a put of %s that another process may have sent: %v", key, err)
		}
	}
}
