package httpapi

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/internal/kvjson"
)

// These are the bodies of requests. Jobs are added by the step "enqueue", and a transaction can acknowledge one.
type (
	takeRequest struct {
		Queue    string   `json:"queue"`
		Wait     float64  `json:"wait_s,omitempty" doc:"How many seconds to wait for a job. The default is not to wait."`
		Timeout  *float64 `json:"timeout_s,omitempty" doc:"When another worker may take the job. The default is 30."`
		Attempts *int     `json:"attempts,omitempty" doc:"After how many attempts a job has failed. The default is 10."`
	}
	receiptRequest struct {
		Receipt kvjson.Receipt `json:"receipt"`
	}
	extendRequest struct {
		Receipt kvjson.Receipt `json:"receipt"`
		Timeout float64        `json:"timeout_s" doc:"How many seconds the attempt lasts from now on."`
	}
	retryRequest struct {
		Receipt kvjson.Receipt `json:"receipt"`
		Delay   float64        `json:"delay_s,omitempty" doc:"In how many seconds the job is due. The default is now."`
	}
	failedRequest struct {
		Queue string         `json:"queue"`
		After kvjson.Receipt `json:"after,omitempty" doc:"The receipt of the last job of the previous page."`
	}
)

type job struct {
	ID kvjson.Key `json:"id"`
	kvjson.Value
	Attempt int       `json:"attempt" doc:"Counts from 1."`
	Due     time.Time `json:"due" doc:"When another worker may take the job, or when it has failed."`
	Receipt string    `json:"receipt" doc:"Identifies this attempt."`
}

func newJob(j *recipes.Job) job {
	return job{kvjson.Key(j.ID), kvjson.NewValue(j.Payload), j.Attempt, j.Due, j.Receipt()}
}

type taken struct {
	Job *job `json:"job,omitempty" doc:"Missing if no job was due."`
}

type extended struct {
	Succeeded bool   `json:"succeeded" doc:"False if the attempt was over."`
	Receipt   string `json:"receipt,omitempty" doc:"Replaces the previous one."`
}

type jobPage struct {
	Jobs []job `json:"jobs" nullable:"false"`
	More bool  `json:"more"`
}

func (all operations) addJobs() {
	all.add("job/take", "Begin the next attempt of a job that is due", takeJob)
	all.add("job/ack", "Remove a job", ackJob)
	all.add("job/extend", "Let an attempt last longer, and return its new receipt", extendJob)
	all.add("job/retry", "End an attempt and make the job due again, or put a failed job back", retryJob)
	all.add("job/fail", "End an attempt, and move the job to those that have failed", failJob)
	all.add("job/failed", "List a page of the jobs that have failed", listFailedJobs)
}

// jobQueues keeps the queues that a user's workers take from, because each learns how to keep them apart.
type jobQueues struct {
	mu     sync.Mutex
	byName map[string]*recipes.JobQueue
}

func (all *jobQueues) get(name string) *recipes.JobQueue {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byName[name] == nil {
		if all.byName == nil || len(all.byName) >= jobQueuesMax {
			all.byName = map[string]*recipes.JobQueue{}
		}
		all.byName[name] = recipes.NewJobQueue(name)
	}
	return all.byName[name]
}

func (in *takeRequest) limits() (limits recipes.JobLimits, err error) {
	if in.Attempts != nil {
		limits.Attempts = *in.Attempts
		if limits.Attempts < 1 || limits.Attempts > recipes.JobAttemptsMax {
			return limits, invalidf("attempts is %d, but must be between 1 and %d", limits.Attempts, recipes.JobAttemptsMax)
		}
	}
	if in.Timeout != nil {
		limits.Timeout, err = seconds("timeout_s", *in.Timeout, jobDelayMax)
	}
	return limits, err
}

func takeJob(ctx context.Context, r *request, in takeRequest) (out taken, _ error) {
	limits, err := in.limits()
	if err = cmp.Or(err, r.checkRoomForResult()); err != nil {
		return out, err
	}
	client, wait := r.user.Client, time.Duration(0)
	if in.Wait != 0 {
		if wait, err = seconds("wait_s", in.Wait, clients.LeaseTTLMax); err != nil {
			return out, err
		}
		var release func()
		if ctx, client, release, err = r.wait(ctx); err != nil {
			return out, err
		}
		defer release()
	}
	j, err := r.shared[r.user].jobQueues.get(in.Queue).TakeWithin(ctx, client, limits, wait)
	r.user.Client.AdvanceReadToken(client.ReadToken()) // session reads include the writes that came with the job
	switch {
	case err == nil:
		out.Job = new(newJob(j))
	case errors.Is(err, recipes.ErrEmpty):
		err = nil
	}
	return out, err
}

// attemptResult converts the error of a method of recipes.Job.
func attemptResult(err error) (fenced, error) {
	if errors.Is(err, recipes.ErrStaleJob) {
		return fenced{}, nil
	}
	return fenced{Succeeded: true}, err
}

func ackJob(ctx context.Context, r *request, in receiptRequest) (fenced, error) {
	return attemptResult(in.Receipt.Job.Ack(ctx, r.user.Client))
}

func failJob(ctx context.Context, r *request, in receiptRequest) (fenced, error) {
	return attemptResult(in.Receipt.Job.Fail(ctx, r.user.Client))
}

func retryJob(ctx context.Context, r *request, in retryRequest) (out fenced, _ error) {
	delay, err := seconds("delay_s", in.Delay, jobDelayMax)
	if err != nil && in.Delay != 0 {
		return out, err
	}
	return attemptResult(in.Receipt.Job.Retry(ctx, r.user.Client, delay))
}

func extendJob(ctx context.Context, r *request, in extendRequest) (out extended, _ error) {
	timeout, err := seconds("timeout_s", in.Timeout, jobDelayMax)
	if err != nil {
		return out, err
	}
	result, err := attemptResult(in.Receipt.Job.Extend(ctx, r.user.Client, timeout))
	if result.Succeeded {
		out = extended{true, in.Receipt.Job.Receipt()}
	}
	return out, err
}

func listFailedJobs(ctx context.Context, r *request, in failedRequest) (out jobPage, _ error) {
	r.mayWrite = false
	bytes := 0
	out.Jobs = []job{}
	for j, err := range recipes.NewJobQueue(in.Queue).Failed(ctx, r.user.Client, in.After.Job) {
		out.More = bytes >= jobPageBytes
		if err != nil || out.More {
			return out, err
		}
		out.Jobs, bytes = append(out.Jobs, newJob(j)), bytes+elementBytes+len(j.Key)+len(j.Payload)
	}
	return out, nil
}
