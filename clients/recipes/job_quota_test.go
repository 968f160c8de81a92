package recipes_test

import (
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
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

// startAtQuota returns the queue of a user whose quota is full, and a client of the administrator.
func startAtQuota(t *testing.T, options ...clients.Option) (_ jobFixture, admin *clients.Client) {
	cluster := servertest.NewCluster(t, 1)
	cluster.Machine = commands.Machine(finishJob)
	cluster.StartAll()
	ctx := contextWithTimeout(t, time.Minute)
	admin = cluster.Dial(ctx)
	shop := dialUser(t, cluster, admin, clients.User{Name: "shop", Write: []string{"shop/"}, Quota: 1}, options...)
	poll.Until(t, "a full quota", func() (error, bool) {
		_, err := shop.Put(ctx, "shop/other", nil)
		return err, errors.Is(err, clients.ErrQuota)
	})
	return jobFixture{t, ctx, shop, recipes.NewJobQueue("shop/mail")}, admin
}

func dialUser(
	t *testing.T, cluster *servertest.Cluster, admin *clients.Client, user clients.User, options ...clients.Option,
) *clients.Client {
	file, _, err := bootstrap.NewUser(cluster.Dir, user.Name)
	require.NoError(t, err)
	require.NoError(t, admin.Admin().SetUser(t.Context(), user))
	client, err := profile.Dial(t.Context(), file, options...)
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

func TestRepeatOutlastsAFullQuota(t *testing.T) {
	var counts requestCounts
	f, admin := startAtQuota(t, counts.option())
	ctx, stop := context.WithCancel(f.ctx)
	defer stop()
	before, ended := counts[clients.KindCommand].Load(), make(chan error, 1)
	go func() { ended <- f.queue.Repeat(ctx, f.client, "clean-up", time.Hour, nil) }()
	poll.Until(t, "a second request", func() (any, bool) {
		require.Empty(t, ended, "violation of progress: Repeat has returned")
		return nil, counts[clients.KindCommand].Load() >= before+2
	})
	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "shop", Write: []string{"shop/"}}))
	poll.Until(t, "the job", func() (any, bool) { return nil, f.stats().Due > 0 })
	stop()
	require.ErrorIs(t, <-ended, context.Canceled)
}

// Rule U9.
func TestUserAtItsQuotaFinishesJobs(t *testing.T) {
	f, admin := startAtQuota(t)
	ctx, shop := f.ctx, f.client
	for id := range 3 {
		jobFixture{t, ctx, admin, f.queue}.enqueue(fmt.Sprint(id), time.Time{})
	}
	_, err := f.queue.Enqueue(ctx, shop, "more", time.Time{}, nil)
	require.ErrorIs(t, err, clients.ErrQuota)

	result := clients.OpPut("shop/result", []byte("sent"))
	madeUp := jobAttempt{"shop/mail/waiting/20300101T000000.000Z/0001/x", 1}
	_, err = shop.Txn(ctx).Then(result, clients.OpDelete(madeUp.Key)).Commit()
	require.ErrorIs(t, err, clients.ErrQuota, "violation of boundedness: a transaction has ended no attempt")
	_, err = finishJob.Call(ctx, shop, madeUp)
	require.ErrorIs(t, err, clients.ErrQuota, "violation of boundedness: a call has no attempt to end")

	require.NoError(t, f.take(unhurried, 1).Ack(ctx, shop, result))
	job := f.take(unhurried, 1)
	done, err := finishJob.Call(ctx, shop, jobAttempt{job.Key, job.Version})
	require.NoError(t, err)
	require.True(t, done)

	// Far above the quota, results are refused. All that makes room still works.
	for i := range 17 {
		_, err := admin.Put(ctx, fmt.Sprint("shop/large/", i), make([]byte, 1<<20))
		require.NoError(t, err)
	}
	job = f.take(unhurried, 1)
	require.ErrorIs(t, job.Ack(ctx, shop, result), clients.ErrQuota, "violation of boundedness: results have no limit")
	require.NoError(t, job.Extend(ctx, shop, 2*time.Hour))
	require.NoError(t, job.Retry(ctx, shop, 0, errors.New("first")))
	require.NoError(t, f.take(unhurried, 2).Fail(ctx, shop, errors.New("second")))
	require.Equal(t, "second", f.failed()[0].Reason)
	require.NoError(t, f.failed()[0].Retry(ctx, shop, 0))
	require.NoError(t, f.take(unhurried, 1).Ack(ctx, shop))
}
