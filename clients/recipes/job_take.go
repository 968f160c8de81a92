package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// How a worker gets a job. It lists the first keys at its replica, which delays no write, and claims one of them. While
// none is due, it watches the queue.
//
// Workers do not know of each other, so each estimates from its lost claims how many it must avoid: the spread. It
// chooses at random among so many jobs. If there are fewer, it first pauses for a random time, in which another
// worker probably takes the job.

// These are the defaults and the limit for JobLimits.
const (
	JobTimeoutDefault  = 30 * time.Second
	JobAttemptsDefault = 10
	JobAttemptsMax     = 9999
)

const (
	spreadInitial    = 32 // so that workers which start together do not all claim the first job
	spreadMax        = 256
	spreadAfterWin   = 0.9 // a lost claim doubles the spread, so it settles where one claim in eight is lost
	claimTimeInitial = 2 * time.Millisecond
	claimPauseMax    = time.Second
	// relistInterval limits the wait for a watch, because the clock may be set, or the client may change its replica.
	relistInterval = 10 * time.Second
)

// JobLimits limits the attempts of the jobs that a worker takes. Zero values are the defaults.
type JobLimits struct {
	Timeout  time.Duration // after this time, another worker may take the job
	Attempts int           // a job that is due after so many attempts has failed
}

// Take waits for a job that is due, and begins its next attempt. It also waits while the cluster is unavailable. If ctx
// ends during the claim, the job may have to wait for the timeout of this attempt.
func (q *JobQueue) Take(ctx context.Context, client *clients.Client, limits JobLimits) (*Job, error) {
	return q.TakeWithin(ctx, client, limits, math.MaxInt64)
}

// TakeWithin is like Take, but returns ErrEmpty if there is no job within wait, which may be 0. A job that has just
// been enqueued at another replica may not be visible yet.
func (q *JobQueue) TakeWithin(
	ctx context.Context, client *clients.Client, limits JobLimits, wait time.Duration,
) (*Job, error) {
	if err := q.checkName(); err != nil {
		return nil, err
	}
	if limits.Timeout < 0 || limits.Attempts < 0 || limits.Attempts > JobAttemptsMax {
		return nil, fmt.Errorf("the limits %+v must not be negative, and allow at most %d attempts", limits, JobAttemptsMax)
	}
	limits = JobLimits{cmp.Or(limits.Timeout, JobTimeoutDefault), cmp.Or(limits.Attempts, JobAttemptsDefault)}
	t := taker{JobQueue: q, client: client, limits: limits, until: time.Now().Add(wait)}
	for backoff := backoffMin; ; backoff = min(2*backoff, backoffMax) {
		job, err := t.take(ctx)
		isTemporary := clients.IsRetryable(err) || errors.Is(err, clients.ErrOutcomeUnknown) // a lost claim times out
		if !isTemporary || time.Until(t.until) < backoff {
			return job, err
		}
		if err := sleep(ctx, backoff); err != nil {
			return nil, err
		}
	}
}

// taker is one call of TakeWithin.
type taker struct {
	*JobQueue
	client *clients.Client
	limits JobLimits
	until  time.Time
}

func (t *taker) take(ctx context.Context) (*Job, error) {
	var watch *clients.Watch // it must begin before the list that finds nothing
	for hasPaused := false; ; {
		spread, claimTime := t.contention()
		due, next, err := t.list(ctx, spread)
		switch left := time.Until(t.until); {
		case err != nil:
		case len(due) == 0 && left <= 0:
			err = ErrEmpty
		case len(due) == 0 && watch == nil:
			watch, err = t.client.Watch(ctx, clients.Prefix(t.name+waitingJobs))
		case len(due) == 0:
			err = t.awaitJob(ctx, watch, next)
			watch, hasPaused = nil, false
		case len(due) < spread && !hasPaused:
			pauseMax := min(claimTime*time.Duration(spread/len(due)), claimPauseMax)
			err, hasPaused = sleep(ctx, min(rand.N(pauseMax+1), left)), true
		default:
			job, err := t.claim(ctx, due[rand.N(len(due))])
			if job != nil || err != nil {
				return job, err
			}
			hasPaused = false
		}
		if err != nil {
			return nil, err
		}
	}
}

// list returns the first keys that are due, and the first one that is not, or "". It lists the jobs with and without a
// due time separately, so that a backlog of one kind does not block the other.
func (t *taker) list(ctx context.Context, limit int) (due []clients.Pair, next string, err error) {
	all := clients.Prefix(t.name + waitingJobs)
	firstDated := jobKey(t.name, waitingJobs, time.Time{}.Add(time.Millisecond), 0, "")
	result, err := t.client.Txn(ctx).Then(
		clients.OpRange(clients.Span{From: all.From, End: firstDated}, clients.KeysOnly(), clients.Limit(limit)),
		clients.OpRange(clients.Span{From: firstDated, End: all.End}, clients.KeysOnly(), clients.Limit(limit)),
	).Commit(clients.SessionConsistent)
	firstNotDue := jobKey(t.name, waitingJobs, agreedNow(t.client).Add(time.Millisecond), 0, "")
	for _, r := range result.Results {
		for _, pair := range r.Page.Pairs {
			if pair.Key >= firstNotDue {
				return due, pair.Key, nil
			}
			due = append(due, pair)
		}
	}
	return due, "", err
}

// awaitJob waits until the job with the key next is due, or an earlier one is added.
func (t *taker) awaitJob(ctx context.Context, watch *clients.Watch, next string) error {
	wait := min(time.Until(t.until), relistInterval)
	if job, err := parseJob(next, 0); err == nil {
		wait = min(wait, job.Due.Sub(agreedNow(t.client)))
	}
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		e, err := watch.Next(waiting)
		switch {
		case errors.Is(err, context.DeadlineExceeded): // if ctx has ended, the next list reports that
			return nil
		case err != nil || e.Type == clients.EventResync || e.Type == clients.EventPut && (next == "" || e.Key < next):
			return err
		}
	}
}

// claim begins the next attempt of a job. It returns nil if another worker was faster, or if the job has now failed.
func (t *taker) claim(ctx context.Context, listed clients.Pair) (*Job, error) {
	job, err := parseJob(listed.Key, listed.Version)
	if err != nil {
		return nil, err
	}
	began, hasFailed := time.Now(), job.Attempt >= t.limits.Attempts
	if hasFailed {
		err = job.move(ctx, t.client, clients.SessionConsistent, failedJobs, 0, job.Attempt)
	} else {
		err = job.move(ctx, t.client, clients.SessionConsistent, waitingJobs, t.limits.Timeout, job.Attempt+1)
	}
	lost := errors.Is(err, ErrStaleJob)
	if err != nil && !lost {
		return nil, err
	}
	t.noteClaim(lost, time.Since(began))
	if lost || hasFailed {
		return nil, nil
	}
	return job, nil
}

func (q *JobQueue) contention() (spread int, claimTime time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return int(q.spread), q.claimTime
}

func (q *JobQueue) noteClaim(lost bool, took time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if lost {
		q.spread = min(2*q.spread, spreadMax)
	} else {
		q.spread, q.claimTime = max(spreadAfterWin*q.spread, 1), took
	}
}
