package formats

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
)

// Workers continue with the jobs of a fixture. Each queue has one job, and is named after its state.

// attempt is an entry of jobs.json.
type attempt struct {
	Due     time.Time
	Receipt string
}

// oldJobs is the job queues of a fixture.
type oldJobs struct {
	t        *testing.T
	client   *clients.Client
	attempts map[string]attempt // by queue
}

func checkJobs(t *testing.T, f fixture, client *clients.Client) {
	jobs := oldJobs{t: t, client: client, attempts: recorded[map[string]attempt](t, f, "jobs.json")}
	ctx := t.Context()

	// A job that is not due stays, and nobody gets it.
	jobs.requireNoneDue("later")

	// The worker of a running attempt acknowledges it with its old receipt, once.
	ack := clients.OpIncrement("acknowledged", 1)
	require.NoError(t, jobs.fromReceipt("running").Ack(ctx, client, ack))
	require.ErrorIs(t, jobs.fromReceipt("running").Ack(ctx, client, ack), recipes.ErrStaleJob)
	require.Equal(t, "1", value(t, client, "acknowledged"))
	jobs.requireNoneDue("running")

	// Another worker takes over an attempt that has timed out or ended. The old receipt is then stale.
	for _, queue := range []string{"abandoned", "retried"} {
		job := jobs.take(queue, 2)
		require.ErrorIs(t, jobs.fromReceipt(queue).Ack(ctx, client), recipes.ErrStaleJob, queue)
		require.NoError(t, job.Ack(ctx, client), queue)
	}

	// An operator puts a failed job back, or deletes it.
	for _, queue := range []string{"failed", "exhausted"} {
		failed := jobs.failed(queue)
		require.Len(t, failed, 1, queue)
		jobs.requireJob(failed[0], queue, 1)
		require.WithinDuration(t, jobs.attempts[queue].Due, failed[0].Due, 0)
		jobs.requireNoneDue(queue)
	}
	require.NoError(t, jobs.fromReceipt("failed").Retry(ctx, client, 0))
	require.NoError(t, jobs.take("failed", 1).Ack(ctx, client))
	require.NoError(t, jobs.fromReceipt("exhausted").Ack(ctx, client))
	require.Empty(t, jobs.failed("failed"))
	require.Empty(t, jobs.failed("exhausted"))
}

// checkRecurringJob checks that the period which has got its job from the old program gets no second one.
func checkRecurringJob(t *testing.T, f fixture, client *clients.Client) {
	const period = 366 * 24 * time.Hour
	end := recorded[struct{ Next time.Time }](t, f, "recurring.json").Next
	added, next, err := recipes.NewJobQueue("recurring").EnqueueForPeriod(t.Context(), client, "1", period, []byte("later"))
	require.NoError(t, err)
	require.Equal(t, next.After(end), added, "only a later period gets another job")
	oldJobs{t: t, client: client}.take("recurring", 1)
}

func (j oldJobs) fromReceipt(queue string) *recipes.Job {
	job, err := recipes.ParseReceipt(j.attempts[queue].Receipt)
	require.NoError(j.t, err, queue)
	return job
}

func (j oldJobs) take(queue string, wantAttempt int) *recipes.Job {
	job, err := recipes.NewJobQueue(queue).TakeWithin(j.t.Context(), j.client, recipes.JobLimits{}, time.Minute)
	require.NoError(j.t, err, queue)
	j.requireJob(job, queue, wantAttempt)
	return job
}

func (j oldJobs) requireJob(job *recipes.Job, queue string, wantAttempt int) {
	require.Equal(j.t, "1", job.ID, queue)
	require.Equal(j.t, "job of "+queue, string(job.Payload))
	require.Equal(j.t, wantAttempt, job.Attempt, queue)
}

func (j oldJobs) requireNoneDue(queue string) {
	_, err := recipes.NewJobQueue(queue).TakeWithin(j.t.Context(), j.client, recipes.JobLimits{}, 0)
	require.ErrorIs(j.t, err, recipes.ErrEmpty, queue)
}

func (j oldJobs) failed(queue string) (jobs []*recipes.Job) {
	for job, err := range recipes.NewJobQueue(queue).Failed(j.t.Context(), j.client, nil) {
		require.NoError(j.t, err, queue)
		jobs = append(jobs, job)
	}
	return jobs
}
