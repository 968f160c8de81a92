package recipes

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"sync"
	"time"
	"uuid"

	"github.com/epaxos/epaxos/clients"
)

// JobQueue keeps each job until a worker has acknowledged it. If a worker crashes or takes too long, another one gets
// the job, and the first can no longer acknowledge it. See docs/jobs.md. It needs no session, and is safe for
// concurrent use.
//
//	NAME/waiting/DUE/ATTEMPTS/ID  a job that waits or runs; a running job is due at the end of its timeout
//	NAME/failed/TIME/ATTEMPTS/ID  a job that has used up its attempts
//
// Jobs are taken roughly in the order of their due times, and those without one in the order of their IDs.
type JobQueue struct {
	name string

	mu        sync.Mutex
	spread    float64       // among how many jobs a worker chooses, see noteClaim
	claimTime time.Duration // of the last claim
}

// NewJobQueue returns the job queue with the given name. It uses all keys that begin with the name and a slash.
func NewJobQueue(name string) *JobQueue {
	return &JobQueue{name: name, spread: spreadInitial, claimTime: claimTimeInitial}
}

// Enqueue adds a job that no worker gets before due, which may be zero. The ID must be unique, and an empty one is
// replaced by a UUID. If a job with this ID and this due time still waits for its first attempt, added is false.
func (q *JobQueue) Enqueue(
	ctx context.Context, client *clients.Client, id string, due time.Time, payload []byte,
) (added bool, err error) {
	if err := q.checkName(); err != nil {
		return false, err
	}
	result, err := client.Begin(ctx, q.OpEnqueue(id, due, payload)).Wait()
	return result.Succeeded, err
}

// OpEnqueue is Enqueue as a part of a transaction. With an idempotency key, it needs the same ID and time in each copy.
func (q *JobQueue) OpEnqueue(id string, due time.Time, payload []byte) clients.Op {
	if id == "" {
		id = uuid.NewV7().String()
	}
	return clients.OpPutIfAbsent(q.Key(id, due), payload)
}

// Key returns the key of a new job. A typed command enqueues the job by putting the payload there. If the ID or the
// name is empty, so is the key, which no request accepts.
func (q *JobQueue) Key(id string, due time.Time) string {
	if id == "" || q.name == "" {
		return ""
	}
	return jobKey(q.name, waitingJobs, due.Add(time.Millisecond-1), 0, id)
}

// Failed iterates over the jobs that have failed, oldest first. Job.Retry puts one back, and Job.Ack deletes it. If
// after is not nil, it begins after this job, which must be one that it has returned.
func (q *JobQueue) Failed(ctx context.Context, client *clients.Client, after *Job) iter.Seq2[*Job, error] {
	span := clients.Prefix(q.name + failedJobs)
	if after != nil {
		span.From = after.Key + "\x00"
	}
	return func(yield func(*Job, error) bool) {
		if after != nil && !strings.HasPrefix(after.Key, q.name+failedJobs) {
			yield(nil, fmt.Errorf("%w: job %.200q is not among the failed ones of queue %.200q", ErrName, after.ID, q.name))
			return
		}
		for pair, err := range client.Scan(ctx, span) {
			var job *Job
			if err == nil {
				job, err = parseJob(pair.Key, pair.Version)
			}
			if err != nil {
				yield(nil, err)
				return
			}
			job.Payload = pair.Value
			if !yield(job, nil) {
				return
			}
		}
	}
}

func (q *JobQueue) checkName() error {
	if q.name == "" {
		return fmt.Errorf("%w: that of the job queue is empty", ErrName)
	}
	return nil
}
