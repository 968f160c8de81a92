package main

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/clients/recipes"
)

// Our side of the table of job queues: the requests of JobQueue.Work, whose handler cannot see the confirmation.

type epaxosQueue struct {
	*clients.Client
	queue    *recipes.JobQueue
	requests atomic.Uint64
}

func (c *cluster) openEpaxosQueue(ctx context.Context, access profile.Profile, member int) (jobQueue, error) {
	q := &epaxosQueue{queue: recipes.NewJobQueue("jobs")}
	count := clients.WithObserver(func(context.Context, clients.Kind) func(clients.Report) {
		q.requests.Add(1)
		return nil
	})
	connection, err := c.dialEpaxos(ctx, access, member, count)
	q.Client = connection.Client
	return q, err
}

func (q *epaxosQueue) Fill(ctx context.Context, count, payloadBytes int) error {
	batch := min(1000, (1<<20)/payloadBytes)
	for ; count > 0; count -= batch {
		txn := q.Txn(ctx)
		for range min(count, batch) {
			txn.Then(q.queue.OpEnqueue("", time.Time{}, randomValue(payloadBytes)))
		}
		if _, err := txn.Commit(); err != nil {
			return err
		}
	}
	return nil
}

func (q *epaxosQueue) Work(ctx context.Context, done func(id string)) error {
	for {
		job, err := q.queue.Take(ctx, q.Client, recipes.JobLimits{})
		for err == nil && job != nil {
			id := job.ID
			if job, err = job.AckAndTake(ctx, q.Client, recipes.JobLimits{}); err == nil {
				done(id)
			}
		}
		if err != nil {
			return err
		}
	}
}

func (q *epaxosQueue) Requests() uint64 { return q.requests.Load() }
