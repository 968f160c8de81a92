package recipes_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/verification/poll"
)

func TestPeriodGetsOneJobAlsoAfterItIsDone(t *testing.T) {
	f := newJobFixture(t)
	const year = 365 * 24 * time.Hour
	var added atomic.Int64
	askAll := func() {
		var processes sync.WaitGroup
		for range 5 {
			processes.Go(func() {
				isNew, next, err := f.queue.EnqueueForPeriod(f.ctx, f.client, "report", year, []byte("payload"))
				if assert.NoError(t, err) && assert.Zero(t, next.UnixMilli()%year.Milliseconds()) && isNew {
					added.Add(1)
				}
			})
		}
		processes.Wait()
	}
	askAll()
	require.NoError(t, f.take(unhurried, 1).Ack(f.ctx, f.client))
	askAll()
	require.EqualValues(t, 1, added.Load(), "violation of once: the jobs of one period")
	f.requireNoneDue()
}

func TestRepeatEnqueuesAtTheBeginningOfEachPeriod(t *testing.T) {
	f := newJobFixture(t)
	ctx, stop := context.WithCancel(f.ctx)
	const period = 20 * time.Millisecond
	var processes sync.WaitGroup
	for range 5 {
		processes.Go(func() { assert.ErrorIs(t, f.queue.Repeat(ctx, f.client, "report", period, nil), context.Canceled) })
	}
	poll.Until(t, "several jobs", func() (any, bool) { return nil, f.stats().Due >= 5 })
	stop()
	processes.Wait()
	for _, job := range f.waiting() {
		require.Equal(t, "report/"+job.Due.Format(time.RFC3339Nano), job.ID)
		require.Zero(t, job.Due.UnixMilli()%period.Milliseconds())
	}
}

func TestScheduleBeginsWithItsNextTime(t *testing.T) {
	f := newJobFixture(t)
	leapDays, err := recipes.ParseSchedule("0 3 29 2 *", "Europe/Berlin")
	require.NoError(t, err)
	ask := func() bool {
		added, _, err := f.queue.EnqueueOnSchedule(f.ctx, f.client, "report", leapDays, []byte("payload"))
		require.NoError(t, err)
		return added
	}
	require.Equal(t, []bool{false, false}, []bool{ask(), ask()})
	_, err = f.client.Put(f.ctx, t.Name()+"/repeats/report", []byte("1")) // as if we had first asked in 1970
	require.NoError(t, err)
	require.Equal(t, []bool{true, false}, []bool{ask(), ask()})
	require.Regexp(t, `^report/\d{4}-02-29T02:00:00Z$`, f.take(unhurried, 1).ID)
}

func TestMistakesWithRecurringJobsAreRefused(t *testing.T) {
	f := newJobFixture(t)
	require.ErrorIs(t, f.queue.Repeat(f.ctx, f.client, "", time.Hour, nil), recipes.ErrName)
	require.ErrorIs(t, f.queue.Repeat(f.ctx, f.client, "a/repeats/b", time.Hour, nil), recipes.ErrName)
	require.ErrorContains(t, f.queue.Repeat(f.ctx, f.client, "report", 60, nil), "whole milliseconds")
	require.ErrorContains(t, f.queue.Repeat(f.ctx, f.client, "report", 0, nil), "positive")
}
