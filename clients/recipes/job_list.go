package recipes

import (
	"context"
	"fmt"
	"iter"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// Reading jobs without taking them. A list only has keys, and a second request reads the jobs themselves.

// Failed iterates over the jobs that have failed, oldest first. Job.Retry puts one back, and Job.Ack deletes it. If
// after is not nil, it begins after this job, which must be one that it has returned.
func (q *JobQueue) Failed(ctx context.Context, client *clients.Client, after *Job) iter.Seq2[*Job, error] {
	span := q.folderSpan(wire.JobsFailed)
	err := q.Validate()
	if after != nil {
		if name, _ := wire.ParseJobKey(after.Key); name.Queue != q.name || name.Folder != wire.JobsFailed {
			err = fmt.Errorf("%w: job %.200q is not among the failed ones of queue %.200q", ErrName, after.ID, q.name)
		}
		span.From = after.Key + "\x00"
	}
	return func(yield func(*Job, error) bool) {
		if err != nil {
			yield(nil, err)
			return
		}
		yieldJobs(ctx, client, client.Scan(ctx, span, clients.KeysOnly(), clients.Limit(batchJobsMax)), yield)
	}
}

// Waiting iterates over the jobs that wait or run, in the order of their due times. Those that were last written below
// format level 4 come at the end. It reads at the nearest replica, and delays no write. A job that is taken meanwhile
// may be missing, or come twice.
func (q *JobQueue) Waiting(ctx context.Context, client *clients.Client) iter.Seq2[*Job, error] {
	return func(yield func(*Job, error) bool) {
		if err := q.Validate(); err != nil {
			yield(nil, err)
			return
		}
		if yieldJobs(ctx, client, q.indexedKeys(ctx, client), yield) {
			yieldJobs(ctx, client, q.unindexedKeys(ctx, client), yield)
		}
	}
}

// indexedKeys iterates over the index of the waiting jobs.
func (q *JobQueue) indexedKeys(ctx context.Context, client *clients.Client) iter.Seq2[clients.Pair, error] {
	return func(yield func(clients.Pair, error) bool) {
		var last clients.Pair
		for more := true; more; {
			page, err := q.listIndex(ctx, client, last, batchJobsMax, clients.SessionConsistent)
			if err != nil {
				yield(last, err)
				return
			}
			for _, last = range page.Pairs {
				if !yield(last, nil) {
					return
				}
			}
			more = page.More()
		}
	}
}

// unindexedKeys iterates over the keys of the jobs that were last written below format level 4. The index lacks them.
func (q *JobQueue) unindexedKeys(ctx context.Context, client *clients.Client) iter.Seq2[clients.Pair, error] {
	return func(yield func(clients.Pair, error) bool) {
		waiting := q.folderSpan(wire.JobsWaiting)
		for pair, err := range client.Scan(ctx, waiting, clients.KeysOnly(), clients.SessionConsistent) {
			if pair.Due.IsZero() && !yield(pair, err) {
				return
			}
		}
	}
}

// listIndex returns a page of the waiting jobs, in the order of their due times. It must not be a linearizable read,
// which would wait for each write of the queue that is in flight.
func (q *JobQueue) listIndex(
	ctx context.Context, client *clients.Client, after clients.Pair, limit int, read clients.Consistency,
) (clients.Page, error) {
	result, err := client.Begin(ctx, clients.OpListJobs(q.name, after, limit), read).Wait()
	return result.Page, err
}

// yieldJobs yields the jobs with some keys, as far as they still exist. It reports whether the iteration continues.
func yieldJobs(
	ctx context.Context, client *clients.Client, keys iter.Seq2[clients.Pair, error], yield func(*Job, error) bool,
) bool {
	var batch []clients.Pair
	yieldBatch := func() bool {
		for len(batch) > 0 {
			var jobs []*Job
			var err error
			if jobs, batch, err = readJobs(ctx, client, batch); err != nil {
				yield(nil, err)
				return false
			}
			for _, job := range jobs {
				if !yield(job, nil) {
					return false
				}
			}
		}
		return true
	}
	for pair, err := range keys {
		if err != nil {
			yield(nil, err)
			return false
		}
		batch = append(batch, pair)
		if len(batch) == batchJobsMax && !yieldBatch() {
			return false
		}
	}
	return yieldBatch()
}

// readJobs reads the first of some listed jobs, as far as one request holds them, and at least one. It leaves out those
// that no longer exist, and returns the keys that it has not read.
func readJobs(
	ctx context.Context, client *clients.Client, listed []clients.Pair,
) (jobs []*Job, unread []clients.Pair, err error) {
	txn := client.Txn(ctx)
	keyBytes := 0
	for _, pair := range listed[:min(len(listed), batchJobsMax)] {
		if _, err := parseJobKey(pair.Key); err != nil {
			return nil, nil, err
		}
		keyBytes += len(pair.Key)
		if keyBytes <= batchKeyBytesMax {
			txn.Then(clients.OpGetJob(pair.Key))
		}
	}
	result, err := txn.Commit(clients.SessionConsistent)
	if err != nil {
		return nil, nil, err
	}
	for i, read := range result.Results {
		if read.Omitted {
			return jobs, listed[i:], nil
		}
		if read.Found {
			jobs = append(jobs, newListedJob(listed[i].Key, read))
		}
	}
	return jobs, listed[len(result.Results):], nil
}

func newListedJob(key string, read clients.Result) *Job {
	job, _ := newJob(key, read.Version) // readJobs has checked the key
	job.Payload = read.Value
	job.Running = read.Job.Running
	job.Reason = read.Job.Reason
	if isKnownDueTime(read.Job.Due) {
		job.Due = read.Job.Due
	}
	switch {
	case isKnownDueTime(read.Job.Scheduled):
		job.Scheduled = read.Job.Scheduled
	case job.Attempt == 0:
		job.Scheduled = job.Due
	}
	return job
}
