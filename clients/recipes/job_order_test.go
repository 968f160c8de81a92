package recipes_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/verification/poll"
)

// The order of jobs, and what an operator sees of it.

func (f jobFixture) stats() recipes.JobStats {
	stats, err := f.queue.Stats(f.ctx, f.client)
	require.NoError(f, err)
	return stats
}

// requireCounts compares the counts of the queue, but not its age.
func (f jobFixture) requireCounts(want recipes.JobStats) {
	f.Helper()
	got := f.stats()
	got.Age = 0
	require.Equal(f, want, got)
}

func (f jobFixture) waiting() (all []*recipes.Job) {
	for job, err := range f.queue.Waiting(f.ctx, f.client) {
		require.NoError(f, err)
		all = append(all, job)
	}
	return all
}

// The keys are those of a command. Each new one sorts before all others.
func TestUndatedJobsAreNotOvertaken(t *testing.T) {
	f := newJobFixture(t)
	const backlog = 300
	id := 1_000_000
	add := func(count int) {
		txn := f.client.Txn(f.ctx)
		for range count {
			id--
			txn.Then(clients.OpPut(f.queue.Key(fmt.Sprint(id), time.Time{}), []byte("payload")))
		}
		_, err := txn.Commit()
		require.NoError(t, err)
	}
	add(backlog)
	lastOld := fmt.Sprint(id)
	poll.Until(t, "a later time", func() (any, bool) { return nil, f.stats().Age > 0 })
	for range backlog {
		add(1)
		job := f.take(unhurried, 1)
		require.GreaterOrEqual(t, job.ID, lastOld, "violation of progress: a newer job came first")
	}
}

func TestDatedAndUndatedJobsShareOneOrder(t *testing.T) {
	f := newJobFixture(t)
	f.enqueue("undated", time.Time{})
	f.enqueue("future", time.Now().Add(time.Hour))
	f.enqueue("past", time.Now().Add(-time.Hour))
	var ids []string
	for _, job := range f.waiting() {
		ids = append(ids, job.ID)
	}
	require.Equal(t, []string{"past", "undated", "future"}, ids)
	f.requireCounts(recipes.JobStats{Due: 2, Later: 1})
	require.GreaterOrEqual(t, f.stats().Age, time.Hour-time.Second)
	require.Equal(t, ids[:2], []string{f.take(unhurried, 1).ID, f.take(unhurried, 1).ID})
}

// The keys of extended attempts stay at the head of the queue.
func TestExtendedAttemptsHideNoJob(t *testing.T) {
	f := newJobFixture(t)
	const extended = 3000
	end := time.Now().Add(time.Hour)
	for first := 0; first < extended; first += 1000 {
		puts, extensions := f.client.Txn(f.ctx), f.client.Txn(f.ctx)
		key := func(i int) string { return fmt.Sprintf("%s/waiting/20200101T000000.000Z/0001/%d", t.Name(), first+i) }
		for i := range 1000 {
			puts.Then(clients.OpPut(key(i), nil))
		}
		attempts, err := puts.Commit()
		require.NoError(t, err)
		for i, attempt := range attempts.Results {
			extensions.Then(clients.OpExtendJob(key(i), attempt.Version, end))
		}
		_, err = extensions.Commit()
		require.NoError(t, err)
	}
	require.Equal(t, recipes.JobStats{Later: extended}, f.stats())
	f.requireNoneDue()
	f.enqueue("new", time.Now().Add(-time.Minute))
	f.requireCounts(recipes.JobStats{Due: 1, Later: extended})
	require.GreaterOrEqual(t, f.stats().Age, time.Minute-time.Second)
	require.Equal(t, "new", f.take(unhurried, 1).ID)
}

func TestCountsEndAtTheirLimit(t *testing.T) {
	f := newJobFixture(t)
	for i := range 3 {
		f.enqueue(fmt.Sprint("failed", i), time.Time{})
		require.NoError(t, f.take(unhurried, 1).Fail(f.ctx, f.client))
		f.enqueue(fmt.Sprint("later", i), time.Now().Add(time.Hour))
	}
	fillQueue(t, f.client, f.queue, 3)
	stats, err := f.queue.StatsUpTo(f.ctx, f.client, 2)
	require.NoError(t, err)
	require.Equal(t, []int{2, 2, 2}, []int{stats.Due, stats.Later, stats.Failed})
	f.requireCounts(recipes.JobStats{Due: 3, Later: 3, Failed: 3})
}

func TestJobThatExpiresLeavesTheOrder(t *testing.T) {
	f := newJobFixture(t)
	_, err := f.client.Put(f.ctx, f.queue.Key("brief", time.Time{}), nil, clients.WithTTL(time.Millisecond))
	require.NoError(t, err)
	poll.Until(t, "the end of the job", func() (any, bool) { return nil, len(f.keys()) == 0 })
	require.Zero(t, f.stats())
	f.requireNoneDue()
}

func TestQueuesDoNotSeeEachOther(t *testing.T) {
	f := newJobFixture(t)
	for _, suffix := range []string{"/failed", "/waiting", "/repeats", "/waiting/old"} {
		nested := jobFixture{t, f.ctx, f.client, recipes.NewJobQueue(t.Name() + suffix)}
		nested.enqueue("a", time.Time{})
		require.NoError(t, nested.take(unhurried, 1).Fail(f.ctx, f.client))
		nested.enqueue("b", time.Time{})
		nested.requireCounts(recipes.JobStats{Due: 1, Failed: 1})
	}
	require.Empty(t, f.failed())
	require.Empty(t, f.waiting())
	require.Zero(t, f.stats())
	f.requireNoneDue()
	_, err := recipes.NewJobQueue(t.Name()+"/failed/2030").Enqueue(f.ctx, f.client, "a", time.Time{}, nil)
	require.ErrorIs(t, err, recipes.ErrName)
}
