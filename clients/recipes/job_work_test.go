package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/server/servertest"
)

// startWork runs Work until the function that it returns is called. That waits for its end.
func (f jobFixture) startWork(workers int, handler recipes.JobHandler, options ...recipes.WorkOption) (stop func()) {
	ctx, cancel := context.WithCancel(f.ctx)
	ended := make(chan error)
	options = append(options, recipes.WithLogger(slog.New(slog.DiscardHandler)))
	go func() { ended <- f.queue.Work(ctx, f.client, workers, handler, options...) }()
	return func() {
		cancel()
		require.NoError(f, <-ended)
	}
}

func TestWorkRetriesUntilAJobFails(t *testing.T) {
	withJobsInRegions(t, func(f jobFixture, _ *servertest.Cluster) {
		for _, id := range []string{"hopeless", "panics", "refused", "second"} {
			f.enqueue(id, time.Time{})
		}
		starts := map[string][]time.Time{}
		stop := f.startWork(1, func(ctx context.Context, job *recipes.Job) error {
			starts[job.ID] = append(starts[job.ID], time.Now())
			result := fmt.Sprint(t.Name(), "/done/", job.ID, job.Attempt)
			job.WriteWithAck(clients.OpPut(result, []byte("text")))
			switch {
			case job.ID == "hopeless":
				return job.Fail(ctx, f.client, errors.New("no such address"))
			case job.ID == "panics":
				panic("a bug")
			case job.ID == "refused":
				job.WriteWithAck(clients.OpIncrement(result, 1))
			case job.Attempt == 1:
				return errors.New("busy")
			}
			return nil
		}, recipes.JobLimits{Attempts: 3})
		time.Sleep(6 * time.Second)
		stop()

		require.Empty(f, f.waiting())
		reasons := map[string]string{}
		for _, job := range f.failed() {
			reasons[fmt.Sprint(job.ID, job.Attempt)] = job.Reason
		}
		require.Len(f, reasons, 3)
		require.Equal(f, "no such address", reasons["hopeless1"])
		require.Contains(f, reasons["panics3"], "panic: a bug\ngoroutine")
		require.Contains(f, reasons["refused3"], "its acknowledgement")
		require.Equal(f, "done/second2", f.keys()[0])
		require.Len(f, f.keys(), 4)
		require.GreaterOrEqual(f, starts["panics"][2].Sub(starts["panics"][1]), time.Second, "the delay must double")
	})
}

func TestWorkNeedsOneRequestForAJob(t *testing.T) {
	var counts requestCounts
	f := jobFixture{t, t.Context(), servertest.Start(t, counts.option()), recipes.NewJobQueue(t.Name())}
	const jobs = 50
	fillQueue(t, f.client, f.queue, jobs)
	before := counts[clients.KindCommand].Load()
	done := make(chan struct{}, jobs)
	stop := f.startWork(1, func(context.Context, *recipes.Job) error {
		done <- struct{}{}
		return nil
	})
	for range jobs {
		<-done
	}
	stop()
	require.Empty(t, f.keys())
	require.EqualValues(t, jobs+1, counts[clients.KindCommand].Load()-before)
}

func TestWorkKeepsALongAttemptUntilItIsCutOff(t *testing.T) {
	withJobsInRegions(t, func(f jobFixture, cluster *servertest.Cluster) {
		f.enqueue("a", time.Time{})
		causes := make(chan error, 9)
		const timeout = time.Second
		defer f.startWork(2, func(ctx context.Context, job *recipes.Job) error {
			if job.Attempt == 1 {
				<-ctx.Done()
			}
			causes <- context.Cause(ctx)
			return ctx.Err()
		}, recipes.JobLimits{Timeout: timeout})()
		time.Sleep(4 * timeout)
		require.Empty(f, causes, "violation of once: the attempt was not extended")

		cluster.CutOff(0)
		cluster.CutOff(1)
		time.Sleep(timeout)
		require.Len(f, causes, 1, "violation of once: the handler continues after the end of its attempt")
		require.ErrorIs(f, <-causes, recipes.ErrStaleJob)
		cluster.Reconnect(0)
		cluster.Reconnect(1)
		require.NoError(f, <-causes, "the second attempt")
	})
}

func TestWorkDrains(t *testing.T) {
	withJobsInRegions(t, func(f jobFixture, _ *servertest.Cluster) {
		for _, id := range []string{"brief", "endless", "next"} {
			f.enqueue(id, time.Time{})
		}
		started := make(chan struct{}, 3)
		stop := f.startWork(2, func(ctx context.Context, job *recipes.Job) error {
			started <- struct{}{}
			if job.ID == "endless" {
				<-ctx.Done()
				return ctx.Err()
			}
			time.Sleep(time.Second)
			assert.NoError(f, ctx.Err(), "the handler was not given time to finish")
			return nil
		}, recipes.WithDrainTimeout(2*time.Second), recipes.WithRetryDelay(func(*recipes.Job, error) time.Duration { return time.Hour }))
		<-started
		<-started
		stop()
		require.Equal(f, "next", f.take(unhurried, 1).ID)
		job, err := f.queue.TakeWithin(f.ctx, f.client, unhurried, 0)
		require.NoError(f, err)
		require.Equal(f, "endless2", fmt.Sprint(job.ID, job.Attempt))
		f.requireCounts(recipes.JobStats{Later: 2})
	})
}

func TestMistakesWithWorkAreRefused(t *testing.T) {
	f, handler := newJobFixture(t), func(context.Context, *recipes.Job) error { return nil }
	require.ErrorContains(t, f.queue.Work(f.ctx, f.client, 0, handler), "at least 1")
	require.ErrorContains(t, f.queue.Work(f.ctx, f.client, 1, nil), "nil")
	require.ErrorContains(t, f.queue.Work(f.ctx, f.client, 1, handler, recipes.JobLimits{Attempts: -1}), "negative")
	require.ErrorIs(t, recipes.NewJobQueue("").Work(f.ctx, f.client, 1, handler), recipes.ErrName)
}
