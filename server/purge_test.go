package server_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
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

// Rule H18. A purge changes no result and no version, whether they are about its keys or not.
func TestPurgeRewritesNothing(t *testing.T) {
	t.Parallel()
	const errOverQuota = commands.Error("over quota")
	consume := commands.Define("consume", func(id string) commands.Keys { return commands.Write("quota/" + id) },
		func(*commands.Tx, string) (bool, error) { return false, errOverQuota })
	ctx, c := testContext(t), newCluster(t, 1)
	c.Machine = commands.Machine(consume)
	c.StartAll()
	admin := c.Dial(ctx)
	keyed := func(key string) context.Context { return clients.WithIdempotencyKey(ctx, key) }
	for _, key := range []string{"voucher/1", "customer/1/name", "customer/1/name"} {
		must(admin.Put(ctx, key, []byte("of "+key)))(t)
	}
	for range 2 {
		for _, key := range []string{"voucher/1", "customer/1/name"} {
			require.Equal(t, "of "+key, string(must(admin.Take(keyed(key), key))(t).Value))
		}
		_, err := consume.Call(keyed("use"), admin, "7")
		require.ErrorIs(t, err, errOverQuota)
		require.NoError(t, admin.Admin().PurgePrefix(ctx, "customer/1/"))
	}
	require.EqualValues(t, 1, must(admin.Put(ctx, "unrelated", nil))(t).Version)
	require.EqualValues(t, 4, must(admin.Put(ctx, "customer/1/name", nil))(t).Version)
	require.NotContains(t, fmt.Sprint(c.Servers[0].SlowWrites()), "voucher", leak)
}

// Rule H18.
func TestPurgeThatDoesNotFitIsRefused(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 1)
	admin := c.Dial(ctx)
	must(admin.Put(ctx, "config", []byte("old")))(t)
	must(admin.Put(ctx, "customer/0/", []byte("Ann")))(t)
	require.ErrorIs(t, admin.Admin().PurgePrefix(ctx, ""), clients.ErrInvalid)
	require.ErrorIs(t, admin.Admin().Purge(ctx), clients.ErrInvalid)
	require.NoError(t, admin.Admin().Purge(ctx, customers(0, wire.PurgedNamesMax)...))
	for range 2 {
		err := admin.Admin().PurgeKey(ctx, "config")
		require.ErrorContains(t, err, "can only remember 65536")
		require.Equal(t, clients.NotApplied, clients.OutcomeOf(err))
		require.NoError(t, admin.Admin().Purge(ctx, customers(5, 6)...), "a name that is purged again needs no room")
		require.Equal(t, []string{"admin put config ->old"}, historyOf(ctx, t, admin, clients.SingleKey("config")))
		require.Equal(t, []string{"gap"}, historyOf(ctx, t, admin, clients.Prefix("customer/")), leak)
		c.Restart(0)
		must(admin.Put(ctx, "has reconnected", nil))(t)
	}
	require.NoError(t, admin.Admin().PurgeHistory(ctx))
	require.NoError(t, admin.Admin().PurgeKey(ctx, "config"))
}

// customers returns the prefixes of the customers with the numbers in [from, end).
func customers(from, end int) (targets []clients.PurgeTarget) {
	for i := from; i < end; i++ {
		targets = append(targets, clients.PurgeTarget{Name: fmt.Sprintf("customer/%d/", i), IsPrefix: true})
	}
	return targets
}

// The IDs of the recurring job "42" begin with "42/", but the key with its last period has no such slash.
func TestEraseIncludesTheLastPeriodOfARecurringJob(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 1)
	admin := c.Dial(ctx)
	for _, name := range []string{"42", "421"} {
		_, _, err := recipes.NewJobQueue("mail").EnqueueForPeriod(ctx, admin, name, time.Hour, nil)
		require.NoError(t, err)
	}
	require.Equal(t, 2, must(admin.Admin().Erase(ctx, clients.PurgeTarget{Queue: "mail", Name: "42/", IsPrefix: true}))(t))
	left := must(admin.Range(ctx, clients.Prefix("mail/")))(t).Pairs
	require.Len(t, left, 2)
	require.Equal(t, "mail/repeats/421", left[0].Key)
	require.Contains(t, left[1].Key, "/421/")
}

// Rule H18.
func TestOlderSnapshotOnlyLosesThePurgedKeys(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 1)
	admin := c.Dial(ctx)
	app := dialNewUser(ctx, t, c.Dir, admin, clients.User{Name: "app", Write: []string{"customer/"}})
	putLargeValues(ctx, t, admin, 'x')
	for _, key := range []string{"customer/6/mail", "customer/7/mail", "customer/8/mail"} {
		must(app.Put(ctx, key, []byte("of "+key)))(t)
	}
	own, whole := must(app.CreateSnapshot(ctx, time.Hour))(t), must(admin.CreateSnapshot(ctx, time.Hour))(t)
	require.NoError(t, whole.Save(ctx, &interruptingWriter{interrupt: func() {
		require.Equal(t, 1, must(admin.Admin().Erase(ctx, customers(7, 8)...))(t))
	}}), "violation of progress: a purge ends a running backup")

	for _, snapshot := range []*clients.Snapshot{own, whole} {
		_, err := snapshot.Get(ctx, "customer/7/mail")
		require.ErrorIs(t, err, clients.ErrSnapshotGone, leak)
		require.ErrorContains(t, err, "were purged")
		_, err = snapshot.Range(ctx, clients.Prefix("customer/"))
		require.ErrorIs(t, err, clients.ErrSnapshotGone, leak)
		require.Len(t, must(snapshot.Range(ctx, clients.Span{From: "customer/", End: "customer/7/"}))(t).Pairs, 1)
		require.Equal(t, "of customer/8/mail", string(must(snapshot.Get(ctx, "customer/8/mail"))(t).Value))
	}
	var backup bytes.Buffer
	require.ErrorIs(t, whole.Save(ctx, &backup), clients.ErrSnapshotGone, leak)
	require.Zero(t, backup.Len())
	require.Len(t, must(must(app.CreateSnapshot(ctx, time.Hour))(t).Range(ctx, clients.Prefix("customer/")))(t).Pairs, 2)
}

// Rule U6.
func TestSessionOnlyHasTheResultsOfItsUser(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 1)
	admin := c.Dial(ctx)
	guest := dialNewUser(ctx, t, c.Dir, admin, clients.User{Name: "guest", Write: []string{"guest/"}})
	id := clients.RequestID{Session: must(guest.Raw().OpenSession(ctx, time.Hour))(t), Number: 1}
	must(admin.Put(ctx, "salary", []byte("secret")))(t)
	_, err := admin.Take(clients.WithRequestID(ctx, id), "salary")
	require.ErrorIs(t, err, clients.ErrForbidden, leak)
	require.ErrorContains(t, err, "belongs to another user")
	require.True(t, must(admin.Get(ctx, "salary"))(t).Found)

	must(guest.Put(ctx, "guest/1", []byte("own")))(t)
	must(guest.Take(clients.WithRequestID(ctx, id), "guest/1"))(t)
	require.Equal(t, clients.Resolution{Outcome: clients.Applied}, must(admin.Outcome(ctx, id))(t), leak)
	require.Equal(t, "own", string(must(must(guest.Outcome(ctx, id))(t).Value())(t).Value))

	_, err = guest.Admin().Erase(ctx, clients.PurgeTarget{Name: "guest/", IsPrefix: true})
	require.ErrorIs(t, err, clients.ErrForbidden)
	require.NoError(t, admin.Raw().CloseSession(ctx, id.Session))
}

// Rule H18.
func TestLearnerMustConfirmAPurge(t *testing.T) {
	t.Parallel()
	servertest.InVirtualTime(t, 3, []time.Duration{70 * time.Millisecond}, func(t *testing.T, c *servertest.Cluster) {
		ctx := t.Context()
		c.StartAll()
		admin := c.Dial(ctx)
		empty := c.StartEmpty(c.NewReplica("standby"))
		learner := must(admin.Admin().AddMember(ctx, "standby", nil))(t).Replica
		empty.Await()
		erase := func() error {
			_, err := admin.Admin().Erase(ctx, clients.PurgeTarget{Name: "secret"})
			return err
		}
		isAtLearner := func() bool { return must(admin.Get(ctx, "secret", clients.Stale, clients.AtReplica(learner)))(t).Found }
		for _, isDown := range []bool{false, true} {
			must(admin.Put(ctx, "secret", nil))(t)
			time.Sleep(5 * time.Second)
			require.True(t, isAtLearner())
			if isDown {
				c.Stop(3)
				err := erase()
				require.ErrorIs(t, err, clients.ErrUnconfirmed)
				require.ErrorContains(t, err, "learner standby")
				c.Start(3)
			}
			require.NoError(t, erase())
			require.False(t, isAtLearner(), leak)
		}
		require.NoError(t, admin.Admin().PurgeHistory(ctx))
	})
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

// A replica of an older program could not execute the purge, so nothing may be deleted for it either.
func TestPurgeNeedsItsFormatLevel(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), newCluster(t, 1)
	c.Configure = func(config *server.Config) { config.FormatMax = wire.FormatOfErasure - 1 }
	empty := c.restartEmpty(0)[0]
	must(server.Form(ctx, c.formOptions()))(t)
	empty.Await()
	admin := c.Dial(ctx)
	must(admin.Put(ctx, "secret", nil))(t)
	_, err := admin.Admin().Erase(ctx, clients.PurgeTarget{Name: "secret"})
	require.ErrorContains(t, err, "epaxos member raise-format")
	require.True(t, must(admin.Get(ctx, "secret"))(t).Found)
}
