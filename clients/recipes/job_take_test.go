package recipes_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
)

// withJobsInRegions runs a test in virtual time. The client of the fixture is in the first of three regions.
func withJobsInRegions(t *testing.T, test func(jobFixture, *servertest.Cluster)) {
	servertest.InVirtualTime(t, 3, []time.Duration{regionRoundTrip}, func(t *testing.T, cluster *servertest.Cluster) {
		cluster.StartAll()
		test(jobFixture{t, t.Context(), cluster.DialRegions(t.Context())[0], recipes.NewJobQueue(t.Name())}, cluster)
	})
}

func TestJobKeepsItsScheduledTime(t *testing.T) {
	f := newJobFixture(t)
	due := time.Date(2020, time.January, 31, 9, 0, 0, 0, time.UTC)
	f.enqueue("dated", due)
	require.Equal(t, due, f.waiting()[0].Scheduled)
	require.Equal(t, due, f.take(instant, 1).Scheduled)
	job := f.take(unhurried, 2)
	require.Equal(t, due, job.Scheduled)
	require.NoError(t, job.Fail(f.ctx, f.client))
	require.Equal(t, due, f.failed()[0].Scheduled)

	f.enqueue("undated", time.Time{})
	arrival := f.waiting()[0].Due
	require.Equal(t, arrival, f.take(unhurried, 1).Scheduled)
}

func TestStaleAttemptTakesNoFurtherJob(t *testing.T) {
	f := newJobFixture(t)
	f.enqueue("a", time.Time{})
	first, second := f.take(instant, 1), f.take(unhurried, 2)
	f.enqueue("b", time.Time{})
	_, err := first.AckAndTake(f.ctx, f.client, unhurried)
	require.ErrorIs(t, err, recipes.ErrStaleJob)
	f.requireCounts(recipes.JobStats{Due: 1, Later: 1})
	next, err := second.AckAndTake(f.ctx, f.client, unhurried, clients.OpPut(t.Name()+"/done", nil))
	require.NoError(t, err)
	require.Equal(t, "b", next.ID)
	next, err = next.AckAndTake(f.ctx, f.client, unhurried)
	require.NoError(t, err)
	require.Nil(t, next)
	require.Equal(t, []string{"done"}, f.keys())
}

func TestCopyOfATakeReturnsTheSameJob(t *testing.T) {
	f := newJobFixture(t)
	fillQueue(t, f.client, f.queue, 3)
	job, err := f.queue.Take(f.ctx, f.client, unhurried)
	require.NoError(t, err)
	keyed := func() context.Context { return clients.WithIdempotencyKey(f.ctx, job.Receipt()) }
	first, err := job.AckAndTake(keyed(), f.client, unhurried)
	require.NoError(t, err)
	second, err := job.AckAndTake(keyed(), f.client, instant) // with other times, as in any later copy
	require.NoError(t, err)
	require.Equal(t, first, second)
	f.requireCounts(recipes.JobStats{Due: 1, Later: 1})
}

func TestTakeNeedsTheRightToWriteTheWholeQueue(t *testing.T) {
	cluster := servertest.NewCluster(t, 1)
	cluster.StartAll()
	ctx := contextWithTimeout(t, time.Minute)
	admin, queue := cluster.Dial(ctx), recipes.NewJobQueue("mail")
	fillQueue(t, admin, queue, 1)
	reader := dialUser(t, cluster, admin, clients.User{Name: "reader", Read: []string{"mail/"}, Write: []string{"mail/w"}})
	_, err := reader.DueJobs(ctx, clients.JobPoll{Queue: "mail", Wanted: 1, Now: time.Now()})
	require.ErrorIs(t, err, clients.ErrForbidden, "violation of rights: a reader can keep offers from the workers")
	_, err = reader.Begin(ctx, clients.OpTakeDue("mail", 1, time.Now(), time.Now(), 1)).Wait()
	require.ErrorIs(t, err, clients.ErrForbidden)
	require.ErrorIs(t, queue.Work(ctx, reader, 3, func(context.Context, *recipes.Job) error { return nil }), clients.ErrForbidden)
}

// The contexts end while the takes are on their way.
func TestJobThatNoWorkerHasReceivedIsDueAgain(t *testing.T) {
	withJobsInRegions(t, func(f jobFixture, cluster *servertest.Cluster) {
		once := recipes.JobLimits{Timeout: time.Hour, Attempts: 1}
		for _, id := range []string{"a", "b", "c"} {
			f.enqueue(id, time.Time{})
		}
		requireNew := func(ids string) {
			for _, job := range f.waiting() {
				require.Equal(f, fmt.Sprint(ids[:1], 0, false), fmt.Sprint(job.ID, job.Attempt, job.Running),
					"violation of progress: a job has lost an attempt, or its place")
				ids = ids[1:]
			}
		}
		exiting := cluster.DialRegions(f.ctx)[0]
		_, err := exiting.Put(f.ctx, "opens its session", nil)
		require.NoError(f, err)
		_, err = f.queue.Take(contextWithTimeout(f.T, regionRoundTrip/2), exiting, once)
		require.ErrorIs(f, err, context.DeadlineExceeded)
		exiting.Close()
		time.Sleep(4 * regionRoundTrip)
		requireNew("abc")

		next, err := f.take(once, 1).AckAndTake(contextWithTimeout(f.T, regionRoundTrip/2), f.client, once)
		require.NoError(f, err)
		require.Nil(f, next)
		requireNew("bc")
		require.Equal(f, "b", f.take(once, 1).ID)
	})
}

func TestWorkerThatHasLeftDelaysNoJob(t *testing.T) {
	withJobsInRegions(t, func(f jobFixture, _ *servertest.Cluster) {
		f.enqueue("later", time.Now().Add(time.Hour))
		_, err := f.queue.Take(contextWithTimeout(f.T, time.Second), f.client, instant)
		require.ErrorIs(f, err, context.DeadlineExceeded)
		time.Sleep(time.Second)
		began := time.Now().Add(time.Second)
		var producer sync.WaitGroup
		defer producer.Wait()
		producer.Go(func() {
			time.Sleep(time.Until(began))
			f.enqueue("a", time.Time{})
		})
		f.take(unhurried, 1)
		require.Less(f, time.Since(began), 3*regionRoundTrip, "violation of progress: the job was offered to a worker that has left")
	})
}

// Each replica in turn crashes under load, so the home does once. A lost or repeated choice would leave a job running,
// or give it a second attempt.
func TestEachJobIsTakenOnceWhileReplicasCrash(t *testing.T) {
	longtest.Slow(t)
	withJobsInRegions(t, func(f jobFixture, cluster *servertest.Cluster) {
		const jobs = 300
		fillQueue(f, f.client, f.queue, jobs)
		ctx, stop := context.WithCancel(f.ctx)
		var processes sync.WaitGroup
		defer processes.Wait()
		defer stop()
		done := make(chan int, 2*jobs)
		for _, client := range cluster.DialRegions(f.ctx, clients.WithTimeout(time.Minute)) {
			processes.Go(func() {
				assert.NoError(f, f.queue.Work(ctx, client, 2, func(_ context.Context, job *recipes.Job) error {
					done <- job.Attempt
					return nil
				}, unhurried))
			})
		}
		await := func(count int) {
			for range count {
				require.Equal(f, 1, <-done)
			}
		}
		for replica := range 3 {
			await(jobs / 6)
			cluster.Crash(replica)
			await(jobs / 6)
			cluster.Start(replica)
		}
		stop()
		processes.Wait()
		require.Empty(f, done)
		require.Empty(f, f.keys())
	})
}
