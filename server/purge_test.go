package server_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/verification/poll"
)

const leak = "violation of privacy: a client sees the past"

func dialNewUser(ctx context.Context, t *testing.T, dir string, admin *clients.Client, u clients.User) *clients.Client {
	file, _, err := bootstrap.NewUser(dir, u.Name)
	require.NoError(t, err)
	require.NoError(t, admin.Admin().SetUser(ctx, u))
	client := must(profile.Dial(ctx, file))(t)
	t.Cleanup(func() { client.Close() })
	return client
}

// firstEvent returns the type of the first event of a watch that continues at a token.
func firstEvent(ctx context.Context, t *testing.T, c *clients.Client, prefix string, token clients.WatchToken) clients.EventType {
	return must(must(c.Watch(ctx, clients.Prefix(prefix), clients.FromToken(token)))(t).Next(ctx))(t).Type
}

// Rule H17.
func TestUserSeesNothingFromBeforeItsRight(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 1)
	admin := c.Dial(ctx)
	ann := dialNewUser(ctx, t, c.Dir, admin, clients.User{Name: "ann", Write: []string{"shop/ann/"}})
	own := must(admin.Watch(ctx, clients.Prefix("shop/ann/")))(t).Token()
	must(admin.Put(ctx, "shop/ann/1", []byte("own")))(t)
	whole := must(admin.Watch(ctx, clients.Prefix("shop/")))(t).Token()
	must(admin.Put(ctx, "shop/password", []byte("secret")))(t)
	snapshot := must(admin.CreateSnapshot(ctx, time.Minute))(t)
	must(admin.Put(ctx, "shop/password", []byte("rotated")))(t)
	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "ann", Write: []string{"shop/"}}))
	granted := time.Now().Add(time.Millisecond)
	poll.Until(t, "the history has a later millisecond", func() (any, bool) { return nil, time.Now().After(granted) })
	must(admin.Delete(ctx, "shop/password"))(t)

	_, err := ann.Get(ctx, "shop/password", ann.OpenSnapshot(snapshot.ID()))
	require.ErrorIs(t, err, clients.ErrSnapshotGone, leak)
	for range 2 { // from the memory, and then from the files
		require.Equal(t, []string{"gap", "admin put shop/ann/1 ->own", "admin delete shop/password rot"},
			historyOf(ctx, t, ann, clients.Prefix("shop/")), leak)
		require.Equal(t, clients.EventResync, firstEvent(ctx, t, ann, "shop/", whole), leak)
		require.Equal(t, clients.EventPut, firstEvent(ctx, t, ann, "shop/ann/", own), "it has had this right all along")
		require.Equal(t, clients.EventPut, firstEvent(ctx, t, admin, "shop/", whole))
		c.Restart(0)
	}
	steps := must(ann.PlanUndo(ctx, clients.Prefix("shop/"), clients.Selection{}))(t).Steps()
	require.Len(t, steps, 3, leak)
	require.Equal(t, clients.EventGap, steps[0].Type, leak)
	require.Len(t, must(ann.PlanUndo(ctx, clients.Prefix("shop/"), clients.Selection{Since: granted}))(t).Steps(), 1)

	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "ann", Write: []string{"elsewhere/"}}))
	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "ann", Write: []string{"shop/"}}))
	require.Equal(t, []string{"gap"}, historyOf(ctx, t, ann, clients.Prefix("shop/")), leak)
}

// Rule H18.
func TestPurgeLeavesNoTraceInALaterBackup(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 3)
	admin := c.Dial(ctx)
	other := dialNewUser(ctx, t, c.Dir, admin, clients.User{Name: "other", Write: []string{"other/"}})
	lease := must(admin.GrantLease(ctx, time.Hour))(t)
	batch := admin.Batch(ctx)
	for i := range 5000 { // more than one step removes
		batch.Add(clients.OpPut(fmt.Sprint("customer/1/ERASED", i), nil))
	}
	must(batch.Add(
		clients.OpPut("customer/1/ERASED-leased", nil, clients.WithLease(lease.ID())),
		clients.OpPut("customer/1/short", []byte("ERASED")), clients.OpPut("customer/1/keyed", []byte("ERASED")),
		clients.OpPut("customer/1/long", bytes.Repeat([]byte("ERASED"), 100)), clients.OpPut("customer/10", []byte("kept")),
	).Do())(t)
	session := must(admin.Raw().OpenSession(ctx, time.Hour))(t)
	inSession := func(number uint64) func() context.Context {
		return func() context.Context {
			return clients.WithRequestID(ctx, clients.RequestID{Session: session, Number: number})
		}
	}
	takes := map[string]func() context.Context{
		"customer/1/short": inSession(1),
		"customer/1/long":  inSession(2),
		"customer/1/keyed": func() context.Context { return clients.WithIdempotencyKey(ctx, "take") },
	}
	for key, request := range takes {
		must(admin.Take(request(), key))(t)
	}
	version := must(admin.Delete(ctx, "customer/1/ERASED0"))(t).Version
	for span, more := clients.Prefix("customer/1/"), true; more; {
		page := must(admin.DeleteRange(ctx, span))(t)
		span.From, more = page.Next, page.More()
	}
	put := must(admin.Put(clients.WithIdempotencyKey(ctx, "put"), "k", nil))(t)
	must(other.Increment(clients.WithIdempotencyKey(ctx, "increment"), "other/n", 7))(t)

	require.NoError(t, admin.Admin().PurgePrefix(ctx, "customer/1/"))
	var backup bytes.Buffer
	require.NoError(t, must(admin.CreateSnapshot(ctx, time.Minute))(t).Save(ctx, &backup))
	require.True(t, bytes.Contains(backup.Bytes(), []byte("kept")))
	require.False(t, bytes.Contains(backup.Bytes(), []byte("ERASED")), "violation of privacy: the backup has a trace")
	for _, s := range c.Servers {
		require.NotContains(t, fmt.Sprint(s.SlowWrites()), "ERASED", leak)
	}
	require.Equal(t, []string{"gap"}, slices.Compact(historyOf(ctx, t, admin, clients.Prefix("customer/1/"))), leak)
	require.Equal(t, []string{"admin put customer/10 ->kep"}, historyOf(ctx, t, admin, clients.SingleKey("customer/10")))

	for key, retry := range takes {
		must(admin.Put(ctx, key, []byte("new")))(t)
		_, err := admin.Take(retry(), key)
		require.ErrorIs(t, err, clients.ErrResultPurged)
		require.Equal(t, clients.Applied, clients.OutcomeOf(err))
		require.True(t, must(admin.Get(ctx, key))(t).Found, "violation of exactly-once: a purged request is executed again")
	}
	require.Equal(t, put.Version, must(admin.Put(clients.WithIdempotencyKey(ctx, "put"), "k", nil))(t).Version)
	require.Equal(t, "7", string(must(other.Increment(clients.WithIdempotencyKey(ctx, "increment"), "other/n", 7))(t).Value))
	require.Greater(t, must(admin.Put(ctx, "customer/1/ERASED0", nil))(t).Version, version, "violation of fencing: a version is used twice")
	c.awaitConvergence()
}

// Rule H18. The record of a request whose condition was false is like any other.
func TestPurgedResultDoesNotReportAWrite(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 1)
	admin := c.Dial(ctx)
	must(admin.Put(ctx, "balance", []byte("5")))(t)
	pay := func() (clients.TxnResult, error) {
		return admin.Txn(clients.WithIdempotencyKey(ctx, "pay")).If(clients.CompareNumber("balance", clients.Greater, 10)).
			Then(clients.OpIncrement("balance", -10)).Else(clients.OpGet("balance")).Commit()
	}
	require.False(t, must(pay())(t).Succeeded)
	require.NoError(t, admin.Admin().PurgeKey(ctx, "other"))
	_, err := pay()
	require.ErrorIs(t, err, clients.ErrResultPurged)
	require.NotContains(t, err.Error(), "has taken effect")
	require.ErrorContains(t, err, "may have been false")
}

// Rules H17 and H18. The voter has the secret in its journal, and is asked for it as soon as it starts.
func TestVoterThatWasDownHidesWhatWasPurged(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 3)
	admin := c.Dial(ctx)
	secret, kept := must(admin.Watch(ctx, clients.Prefix("secret")))(t).Token(), must(admin.Watch(ctx, clients.Prefix("secret2")))(t).Token()
	must(admin.Put(ctx, "secret", []byte("hunter2")))(t)
	must(admin.Put(ctx, "secret2", nil))(t)
	c.awaitConvergence()
	c.Stop(2)
	must(admin.Delete(ctx, "secret"))(t)
	err := poll.Until(t, "a purge that only lacks a confirmation", func() (error, bool) {
		short, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		err := admin.Admin().PurgeKey(short, "secret")
		return err, err == nil || errors.Is(err, clients.ErrUnconfirmed)
	})
	require.ErrorContains(t, err, "voter n3")

	c.Start(2)
	access := must(profile.Load(c.Profile))(t)
	late := must(clients.Dial(ctx, access.Endpoints[2:], clients.WithTLS(access.TLS), clients.WithPolicy(clients.Policy{Margin: time.Hour})))(t)
	defer late.Close()
	require.Equal(t, clients.EventResync, firstEvent(ctx, t, late, "secret", secret), leak)
	require.Equal(t, clients.EventPut, firstEvent(ctx, t, late, "secret2", kept))
	require.Equal(t, []string{"gap"}, historyOf(ctx, t, late, clients.SingleKey("secret")), leak)
}
