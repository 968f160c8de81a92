package recipes

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// Recurring jobs. A key has the beginning of the last period that has got its job, in Unix milliseconds. One
// transaction raises this number and enqueues the job, so it does not matter how many processes ask, or how late.

// Repeat calls EnqueueForPeriod at once, and at the beginning of each further period. It also continues while the
// cluster is unavailable or the quota is full, and only returns when ctx ends or an error is permanent.
func (q *JobQueue) Repeat(
	ctx context.Context, client *clients.Client, name string, period time.Duration, payload []byte,
) error {
	return repeat(ctx, client, func() (bool, time.Time, error) {
		return q.EnqueueForPeriod(ctx, client, name, period, payload)
	})
}

// RepeatOnSchedule is like Repeat, but calls EnqueueOnSchedule.
func (q *JobQueue) RepeatOnSchedule(
	ctx context.Context, client *clients.Client, name string, schedule *Schedule, payload []byte,
) error {
	return repeat(ctx, client, func() (bool, time.Time, error) {
		return q.EnqueueOnSchedule(ctx, client, name, schedule, payload)
	})
}

func repeat(ctx context.Context, client *clients.Client, enqueue func() (added bool, next time.Time, err error)) error {
	for {
		_, next, err := enqueue()
		pause := min(next.Sub(agreedNow(client)), repeatPauseMax)
		if isTemporary(err) || errors.Is(err, clients.ErrQuota) {
			pause = backoffMax
		} else if err != nil {
			return err
		}
		if err := sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// EnqueueForPeriod enqueues the job of the current period, unless any process has done so before. It returns when the
// next period begins. After an unknown outcome, it is safe to repeat it.
//
// Periods begin at the multiples of period since 1970, so one of 24 hours begins at midnight in UTC. The job is due at
// the beginning of its period. Its ID is the name, which must not contain a slash, and that time in UTC, such as
// "digest/2030-01-31T09:00:00Z". A period in which nobody asks gets no job.
func (q *JobQueue) EnqueueForPeriod(
	ctx context.Context, client *clients.Client, name string, period time.Duration, payload []byte,
) (added bool, next time.Time, err error) {
	if err := q.checkRecurring(name); err != nil {
		return false, time.Time{}, err
	}
	if period <= 0 || period > repeatPeriodMax || period%time.Millisecond != 0 {
		return false, time.Time{}, fmt.Errorf(
			"the period of job %.200q is %v, but must be positive, at most 366 days, and in whole milliseconds", name, period)
	}
	nowMillis := agreedNow(client).UnixMilli()
	due := time.UnixMilli(nowMillis - nowMillis%period.Milliseconds()).UTC()
	result, err := q.enqueueOnce(client.Txn(ctx), name, due, payload).Commit()
	return result.Succeeded, due.Add(period), err
}

// EnqueueOnSchedule is like EnqueueForPeriod, with periods that begin at the times of a schedule. But the first call
// for a name adds no job, so that a job for the night does not run when it is deployed at noon.
func (q *JobQueue) EnqueueOnSchedule(
	ctx context.Context, client *clients.Client, name string, schedule *Schedule, payload []byte,
) (added bool, next time.Time, err error) {
	if err := q.checkRecurring(name); err != nil {
		return false, time.Time{}, err
	}
	due, next := schedule.Period(agreedNow(client))
	last := q.lastPeriodKey(name)
	txn := client.Txn(ctx).If(clients.Exists(last)).Else(clients.OpPutIfAbsent(last, formatUnixMillis(due)))
	result, err := q.enqueueOnce(txn, name, due, payload).Commit()
	return result.Succeeded, next, err
}

// enqueueOnce lets a transaction add the job of the period that begins at due, unless this or a later one has its job.
func (q *JobQueue) enqueueOnce(txn *clients.Txn, name string, due time.Time, payload []byte) *clients.Txn {
	last, id := q.lastPeriodKey(name), name+"/"+due.Format(time.RFC3339Nano)
	return txn.If(clients.CompareNumber(last, clients.Less, due.UnixMilli())).
		Then(clients.OpPut(last, formatUnixMillis(due)), q.OpEnqueue(id, due, payload))
}

func (q *JobQueue) lastPeriodKey(name string) string { return q.name + wire.JobsRepeats + name }

func formatUnixMillis(t time.Time) []byte { return strconv.AppendInt(nil, t.UnixMilli(), 10) }

func (q *JobQueue) checkRecurring(name string) error {
	if name == "" || strings.Contains(name, "/") { // with a slash, its key could be that of another queue
		return fmt.Errorf("%w: that of the recurring job %.200q is empty, or contains a slash", ErrName, name)
	}
	return q.Validate()
}
