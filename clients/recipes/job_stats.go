package recipes

import (
	"context"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// The figures of a queue, for operators. A counter in the store would make all writes of a queue interfere, so we count
// keys. The reads are stale ones: they delay no write, and also work without a quorum.

// JobStats describes a queue.
type JobStats struct {
	Due    int           // jobs that wait for a worker
	Later  int           // jobs that run, or are due later
	Failed int           // jobs that have failed
	Age    time.Duration // for how long the oldest job has been due; those without a known time do not count
}

// Stats is StatsUpTo with JobCountMax. Its time does not grow with the length of the queue.
func (q *JobQueue) Stats(ctx context.Context, client *clients.Client) (JobStats, error) {
	return q.StatsUpTo(ctx, client, JobCountMax)
}

// StatsUpTo describes the queue as the nearest replica has it. Each count ends at limit. It takes several reads, so a
// job that is moved meanwhile may count twice, or not at all.
func (q *JobQueue) StatsUpTo(ctx context.Context, client *clients.Client, limit int) (JobStats, error) {
	if err := q.Validate(); err != nil {
		return JobStats{}, err
	}
	c := jobCounter{queue: q, client: client, limit: limit, now: agreedNow(client)}
	for _, step := range []func(context.Context) error{c.findOldest, c.countDue, c.countLater, c.countFailed} {
		if err := step(ctx); err != nil {
			return JobStats{}, err
		}
	}
	return c.JobStats, nil
}

// jobCounter is one call of StatsUpTo.
type jobCounter struct {
	JobStats
	queue  *JobQueue
	client *clients.Client
	limit  int
	now    time.Time
}

// unknownDue is the placeholder in JobState.Due for a job that has arrived while the replicas did not agree on the
// time, or whose key has a time before 1970.
var unknownDue = time.UnixMilli(1)

// isKnownDueTime reports whether a JobState.Due says since when its job waits.
func isKnownDueTime(due time.Time) bool { return due.After(unknownDue) }

func (c *jobCounter) findOldest(ctx context.Context) error {
	from := clients.Pair{Due: unknownDue.Add(time.Millisecond)}
	page, err := c.queue.listIndex(ctx, c.client, from, 1, clients.Stale)
	for _, oldest := range page.Pairs {
		c.updateAge(oldest.Due)
	}
	return err
}

func (c *jobCounter) updateAge(due time.Time) {
	if isKnownDueTime(due) {
		c.Age = max(c.Age, c.now.Sub(due))
	}
}

// countDue counts the due jobs. It must look at each key whose time has passed, because a job whose attempt was
// extended keeps its key, but is due later.
func (c *jobCounter) countDue(ctx context.Context) error {
	span := c.queue.folderSpan(wire.JobsWaiting)
	span.End = c.queue.firstKeyAfter(c.now)
	for pair, err := range c.client.Scan(ctx, span, clients.KeysOnly(), clients.Limit(c.limit), clients.Stale) {
		if err != nil {
			return err
		}
		due := earliestTakeTime(pair)
		if due.After(c.now) {
			c.Later = min(c.Later+1, c.limit)
			continue
		}
		c.updateAge(due) // the index lacks the jobs from before format level 4
		c.Due++
		if c.Due >= c.limit {
			break
		}
	}
	return nil
}

func (c *jobCounter) countLater(ctx context.Context) error {
	span := c.queue.folderSpan(wire.JobsWaiting)
	span.From = c.queue.firstKeyAfter(c.now)
	return c.count(ctx, span, &c.Later)
}

func (c *jobCounter) countFailed(ctx context.Context) error {
	return c.count(ctx, c.queue.folderSpan(wire.JobsFailed), &c.Failed)
}

// count adds the number of keys in a span to total, up to the limit.
func (c *jobCounter) count(ctx context.Context, span clients.Span, total *int) error {
	for span.From != "" && *total < c.limit {
		page, err := c.client.Range(ctx, span, clients.CountOnly(), clients.Limit(c.limit-*total), clients.Stale)
		if err != nil {
			return err
		}
		*total += page.Count
		span.From = page.Next
	}
	return nil
}
