package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// How a worker asks for a job. It does not take one itself: all workers of a process that use the same client, queue
// and limits wait for one taker (job_taker.go), which takes many jobs in one request.

// JobLimits limits the attempts of the jobs that a worker takes. Zero values are the defaults.
type JobLimits struct {
	Timeout  time.Duration // after this time, another worker may take the job
	Attempts int           // a job that is due after so many attempts has failed
}

func (l JobLimits) withDefaults() (JobLimits, error) {
	if l.Timeout < 0 || l.Attempts < 0 || l.Attempts > JobAttemptsMax {
		return l, fmt.Errorf("the limits %+v must not be negative, and allow at most %d attempts", l, JobAttemptsMax)
	}
	return JobLimits{Timeout: cmp.Or(l.Timeout, JobTimeoutDefault), Attempts: cmp.Or(l.Attempts, JobAttemptsDefault)}, nil
}

// Take waits for a job that is due, and begins its next attempt. It also waits while the cluster is unavailable. It
// needs format level 5. Most programs use Work instead.
//
// If ctx ends while a job is being taken, and no other worker wants it, Take gives it back before it returns. The job
// is then due at once, with the attempts that it had. Take waits up to three seconds for that.
//
// The workers of a process should share their client and their limits, because their jobs are then taken together.
func (q *JobQueue) Take(ctx context.Context, client *clients.Client, limits JobLimits) (*Job, error) {
	return q.TakeWithin(ctx, client, limits, math.MaxInt64)
}

// TakeWithin is like Take, but returns ErrEmpty if there is no job within wait, which may be 0. A job that has just
// been enqueued at another replica may not be visible yet.
func (q *JobQueue) TakeWithin(
	ctx context.Context, client *clients.Client, limits JobLimits, wait time.Duration,
) (*Job, error) {
	if err := q.Validate(); err != nil {
		return nil, err
	}
	limits, err := limits.withDefaults()
	if err != nil {
		return nil, err
	}
	until := time.Now().Add(wait)
	for backoff := backoffMin; ; backoff = min(2*backoff, backoffMax) {
		job, err := waitForJob(ctx, takerID{*q, client, limits}, until)
		if !isTemporary(err) || time.Until(until) < backoff {
			return job, err
		}
		if err := sleep(ctx, backoff); err != nil {
			return nil, err
		}
	}
}

// isTemporary reports whether it may help to ask again. If a take with an unknown outcome has taken effect, its jobs
// are due again after their timeout.
func isTemporary(err error) bool {
	return clients.IsRetryable(err) || errors.Is(err, clients.ErrOutcomeUnknown)
}

// worker is a call of TakeWithin that waits.
type worker struct {
	ctx          context.Context
	waitDeadline time.Time
	answer       chan workerAnswer // has no buffer, so the taker knows whether the worker has received its job
	mayLeave     chan struct{}     // closed after the end of ctx, when no job is left that was taken for this worker
}

type workerAnswer struct {
	job *Job
	err error
}

func waitForJob(ctx context.Context, id takerID, until time.Time) (*Job, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	w := &worker{ctx: ctx, waitDeadline: until, answer: make(chan workerAnswer), mayLeave: make(chan struct{})}
	t := takers.join(id, w)
	select {
	case answer := <-w.answer:
		return answer.job, answer.err
	case <-ctx.Done():
	}
	t.wakeUp()
	select { // the process may exit as soon as we return
	case <-w.mayLeave:
	case <-time.After(releaseWaitMax):
	}
	return nil, ctx.Err()
}

func opTakeDue(client *clients.Client, queue string, limits JobLimits, wanted int) clients.Op {
	now := agreedNow(client)
	return clients.OpTakeDue(queue, wanted, now, now.Add(limits.Timeout), limits.Attempts)
}

// takenJobs returns the attempts that an OpTakeDue has begun.
func takenJobs(page clients.Page) (jobs []*Job) {
	for _, pair := range page.Pairs {
		job, err := newJob(pair.Key, pair.Version)
		if err != nil { // no replica chooses such a key
			continue
		}
		job.Payload, job.Running = pair.Value, true
		if isKnownDueTime(pair.Scheduled) {
			job.Scheduled = pair.Scheduled
		}
		jobs = append(jobs, job)
	}
	return jobs
}

// releaseJobs gives back jobs that no worker has received, until ctx ends. If that fails, they wait for their timeout.
// It ignores the values of ctx, whose idempotency key is for another request.
func releaseJobs(ctx context.Context, client *clients.Client, jobs []*Job) {
	if len(jobs) == 0 {
		return
	}
	plain, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	var releases sync.WaitGroup
	for _, job := range jobs {
		releases.Go(func() { _ = job.release(plain, client) })
	}
	releases.Wait()
}

// withGrace returns a context that ends some time after ctx, unless that has ended already.
func withGrace(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	if ctx.Err() != nil {
		return ctx, func() {}
	}
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		_ = sleep(longer, grace) // it only fails if longer has ended
		cancel()
	})
	cancelAll := func() {
		stop()
		cancel()
	}
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline {
		return longer, cancelAll
	}
	limited, cancelLimited := context.WithDeadline(longer, deadline.Add(grace)) // it replaces the timeout of the client
	return limited, func() {
		cancelLimited()
		cancelAll()
	}
}

// takerID is what the workers of one taker have in common. Any of them can thus get any of its jobs.
type takerID struct {
	queue  JobQueue
	client *clients.Client
	limits JobLimits
}

// takerRegistry has the takers of this process. They do not belong to a JobQueue, because each worker may have its own.
type takerRegistry struct {
	mu   sync.Mutex
	byID map[takerID]*takerEntry
}

var takers = takerRegistry{byID: map[takerID]*takerEntry{}}

type takerEntry struct {
	taker        *taker
	newWorkers   []*worker   // that the taker has not seen yet
	removalTimer *time.Timer // nil while the goroutine of the taker runs
}

// join passes a worker to its taker, and starts that if necessary.
func (r *takerRegistry) join(id takerID, w *worker) *taker {
	r.mu.Lock()
	defer r.mu.Unlock()
	entry := r.byID[id]
	switch {
	case entry == nil:
		entry = &takerEntry{taker: newTaker(id)}
		r.byID[id] = entry
		go entry.taker.run()
	case entry.removalTimer != nil:
		entry.removalTimer.Stop()
		entry.removalTimer = nil
		go entry.taker.run()
	default:
		entry.taker.wakeUp()
	}
	entry.newWorkers = append(entry.newWorkers, w)
	return entry.taker
}

// takeNewWorkers returns the workers that have joined a taker since the last call.
func (r *takerRegistry) takeNewWorkers(id takerID) []*worker {
	r.mu.Lock()
	defer r.mu.Unlock()
	entry := r.byID[id]
	arrivals := entry.newWorkers
	entry.newWorkers = nil
	return arrivals
}

// trySuspend reports whether the goroutine of a taker may end, because no further worker has joined. It must then no
// longer use the taker.
func (r *takerRegistry) trySuspend(id takerID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	entry := r.byID[id]
	if len(entry.newWorkers) > 0 {
		return false
	}
	entry.removalTimer = time.AfterFunc(idleTakerLifetime, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.byID[id] == entry && entry.removalTimer != nil {
			delete(r.byID, id)
		}
	})
	return true
}
