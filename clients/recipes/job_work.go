package recipes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// The loop of a worker: take a job, run the handler while the attempt is extended, and end the attempt. Three contexts
// end one after the other when Work stops: that of the takes, that of the handlers, and that of the last requests.

// JobHandler does the work of one attempt. Its context ends if the attempt is lost, with the cause ErrStaleJob, and if
// Work has waited too long for it to return.
type JobHandler func(ctx context.Context, job *Job) error

// WorkOption is an option of JobQueue.Work. JobLimits is one, too.
type WorkOption interface{ applyWork(*workerPool) }

type workOption func(*workerPool)

func (o workOption) applyWork(p *workerPool) { o(p) }
func (l JobLimits) applyWork(p *workerPool)  { p.limits = l }

// WithRetryDelay sets how long a job waits after an attempt has failed. The default is up to a second after the first
// attempt, and doubles up to an hour.
func WithRetryDelay(delay func(job *Job, failure error) time.Duration) WorkOption {
	return workOption(func(p *workerPool) { p.retryDelay = delay })
}

// WithDrainTimeout sets how long Work lets running handlers continue when it stops. The default is 20 seconds.
func WithDrainTimeout(timeout time.Duration) WorkOption {
	return workOption(func(p *workerPool) { p.drainTimeout = timeout })
}

// WithLogger sets where Work reports attempts that have failed or were lost. The default is slog.Default.
func WithLogger(logger *slog.Logger) WorkOption {
	return workOption(func(p *workerPool) { p.logger = logger })
}

// Work runs a handler for the jobs of the queue, for up to workers of them at a time, until ctx ends.
//
//   - While the handler runs, Work extends the attempt. So JobLimits.Timeout only says how soon another worker gets the
//     job after a crash.
//   - If the handler returns nil, Work acknowledges the job, with the writes of Job.WriteWithAck, and takes the next
//     one in the same request.
//   - If it returns an error or panics, or if these writes are refused, the job is retried after a delay. After its
//     last attempt, it fails.
//   - The handler may end the attempt itself, for example with Job.Fail if no retry can help.
//
// When ctx ends, Work takes no more jobs, waits for the handlers, and returns nil. After the drain timeout, it ends
// their contexts, and retries without a delay if they then return an error. Work continues while the cluster is
// unavailable. If it can never take a job, for example without the right, it stops in the same way, and returns why.
func (q *JobQueue) Work(
	ctx context.Context, client *clients.Client, workers int, handler JobHandler, options ...WorkOption,
) (err error) {
	p := &workerPool{
		queue: q, client: client, handler: handler,
		retryDelay: defaultRetryDelay, drainTimeout: drainTimeoutDefault, logger: slog.Default(),
	}
	for _, option := range options {
		option.applyWork(p)
	}
	if p.limits, err = p.limits.withDefaults(); err != nil {
		return err
	}
	switch {
	case workers < 1 || p.drainTimeout < 0:
		return fmt.Errorf("the number of workers is %d and the drain timeout %v: use at least 1 and 0", workers,
			p.drainTimeout)
	case handler == nil || p.retryDelay == nil || p.logger == nil:
		return errors.New("the handler, the function for delays and the logger of Work must not be nil")
	}
	return p.run(ctx, workers)
}

// workerPool is one call of Work.
type workerPool struct {
	queue        *JobQueue
	client       *clients.Client
	handler      JobHandler
	limits       JobLimits
	retryDelay   func(*Job, error) time.Duration
	drainTimeout time.Duration
	logger       *slog.Logger

	taking   context.Context // ends when Work stops
	handling context.Context // ends at the drain timeout
}

func (p *workerPool) run(ctx context.Context, workers int) (err error) {
	var stopTaking, stopHandling context.CancelFunc
	p.taking, stopTaking = context.WithCancel(ctx)
	defer stopTaking()
	p.handling, stopHandling = withGrace(p.taking, p.drainTimeout)
	defer stopHandling()
	var running sync.WaitGroup
	var firstFailure sync.Once
	for range workers {
		running.Go(func() {
			if failure := p.work(); failure != nil {
				firstFailure.Do(func() { err = failure })
				stopTaking()
			}
		})
	}
	running.Wait()
	return err
}

// work is the loop of one worker.
func (p *workerPool) work() error {
	for {
		job, err := p.queue.Take(p.taking, p.client, p.limits)
		switch {
		case err != nil && p.taking.Err() != nil:
			return nil
		case err != nil:
			return err
		}
		for job != nil {
			job = p.runAttempt(job)
		}
	}
}

// runAttempt runs the handler and ends the attempt. It returns the job that it has taken with the acknowledgement.
func (p *workerPool) runAttempt(job *Job) (next *Job) {
	attempt, stopExtending := p.keepExtending(*job)
	defer stopExtending()
	failure := p.callHandler(attempt, job)
	if failure == nil && !job.hasEnded {
		next, failure = p.acknowledge(attempt, job)
	}
	if failure == nil {
		return next
	}
	p.logger.Warn("an attempt of a job has failed", "queue", p.queue.name, "id", job.ID, "attempt", job.Attempt,
		"error", failure)
	if job.hasEnded {
		return nil
	}
	if err := p.retryOrFail(attempt, job, failure); err != nil && !errors.Is(err, ErrStaleJob) {
		p.logger.Warn("a job is only due again after its timeout", "queue", p.queue.name, "id", job.ID, "error", err)
	}
	return nil
}

// keepExtending extends an attempt until stop is called. The context ends when the attempt is lost, or may be.
func (p *workerPool) keepExtending(job Job) (attempt context.Context, stop func()) {
	attempt, end := context.WithCancelCause(context.WithoutCancel(p.taking))
	untilExtension := func() time.Duration {
		return job.Due.Sub(agreedNow(p.client)) - p.limits.Timeout + p.limits.Timeout/extensionsPerTimeout
	}
	timer := time.AfterFunc(untilExtension(), func() {
		defer end(ErrStaleJob)
		for p.extend(attempt, &job) == nil {
			if sleep(attempt, untilExtension()) != nil {
				return
			}
		}
	})
	return attempt, func() {
		timer.Stop()
		end(nil)
	}
}

// extend keeps trying to extend an attempt until that has timed out.
func (p *workerPool) extend(ctx context.Context, job *Job) error {
	ctx, cancel := context.WithTimeout(ctx, job.Due.Sub(agreedNow(p.client)))
	defer cancel()
	return untilAnswered(ctx, func() error { return job.Extend(ctx, p.client, p.limits.Timeout) })
}

// callHandler returns a panic as an error.
func (p *workerPool) callHandler(attempt context.Context, job *Job) (err error) {
	ctx, cancel := context.WithCancel(attempt)
	defer cancel()
	defer context.AfterFunc(p.handling, cancel)()
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("panic: %v\n%s", value, debug.Stack())
		}
	}()
	return p.handler(ctx, job)
}

// acknowledge tries once even if the attempt has timed out, because the work is done, and no other worker may have the
// job yet.
func (p *workerPool) acknowledge(attempt context.Context, job *Job) (next *Job, err error) {
	isFirst := true
	err = p.endAttempt(attempt, func(ctx context.Context) (err error) {
		if isFirst && p.taking.Err() == nil {
			isFirst = false
			next, err = job.AckAndTake(p.taking, p.client, p.limits)
			if isInterrupted := err != nil && !job.hasEnded && p.taking.Err() != nil; !isInterrupted {
				return err
			}
		}
		return job.Ack(ctx, p.client)
	})
	if err != nil {
		return nil, fmt.Errorf("its acknowledgement: %w", err)
	}
	return next, nil
}

func (p *workerPool) retryOrFail(attempt context.Context, job *Job, failure error) error {
	if job.Attempt >= p.limits.Attempts {
		return p.endAttempt(attempt, func(ctx context.Context) error { return job.Fail(ctx, p.client, failure) })
	}
	var delay time.Duration
	if p.handling.Err() == nil {
		delay = p.retryDelay(job, failure)
	}
	return p.endAttempt(attempt, func(ctx context.Context) error { return job.Retry(ctx, p.client, delay, failure) })
}

// endAttempt sends a request until the cluster answers it. It gives up shortly after the attempt is lost, or after the
// drain timeout.
func (p *workerPool) endAttempt(attempt context.Context, send func(context.Context) error) error {
	soon, endSoon := context.WithCancel(context.WithoutCancel(attempt))
	defer endSoon()
	ctx, cancel := withGrace(soon, releaseWaitMax)
	defer cancel()
	defer context.AfterFunc(attempt, endSoon)()
	defer context.AfterFunc(p.handling, endSoon)()
	return untilAnswered(ctx, func() error { return send(ctx) })
}

// untilAnswered repeats a request after each temporary error, until ctx ends.
func untilAnswered(ctx context.Context, send func() error) error {
	for backoff := backoffMin; ; backoff = min(2*backoff, backoffMax) {
		if err := send(); !isTemporary(err) || sleep(ctx, backoff) != nil {
			return err
		}
	}
}

// defaultRetryDelay is random, so that the jobs that have failed together do not all return together.
func defaultRetryDelay(job *Job, _ error) time.Duration {
	longest := retryDelayMin
	for n := 1; n < job.Attempt && longest < retryDelayMax; n++ {
		longest = min(2*longest, retryDelayMax)
	}
	return longest/2 + rand.N(longest/2)
}
