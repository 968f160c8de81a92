package recipes

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// Recurring jobs. A key has the beginning of the last period that has got its job, in Unix milliseconds. One
// transaction raises this number and enqueues the job, so it does not matter how many processes ask, or how late.

const repeatsFolder = "/repeats/"

// Repeat calls EnqueueForPeriod at once, and at the beginning of each further period. It also continues while the
// cluster is unavailable, and only returns when ctx ends or an error is permanent.
func (q *JobQueue) Repeat(
	ctx context.Context, client *clients.Client, id string, period time.Duration, payload []byte,
) error {
	for {
		_, next, err := q.EnqueueForPeriod(ctx, client, id, period, payload)
		pause := min(next.Sub(agreedNow(client)), repeatPauseMax)
		if isTemporary(err) {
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
// the beginning of its period. A period in which nobody asks gets no job. The ID must not contain a slash.
func (q *JobQueue) EnqueueForPeriod(
	ctx context.Context, client *clients.Client, id string, period time.Duration, payload []byte,
) (added bool, next time.Time, err error) {
	if err := q.checkRecurring(id, period); err != nil {
		return false, time.Time{}, err
	}
	nowMillis := agreedNow(client).UnixMilli()
	dueMillis := nowMillis - nowMillis%period.Milliseconds()
	due := time.UnixMilli(dueMillis).UTC()
	last := q.name + repeatsFolder + id
	result, err := client.Txn(ctx).
		If(clients.CompareNumber(last, clients.Less, dueMillis)).
		Then(clients.OpPut(last, strconv.AppendInt(nil, dueMillis, 10)), q.OpEnqueue(id, due, payload)).
		Commit()
	return result.Succeeded, due.Add(period), err
}

func (q *JobQueue) checkRecurring(id string, period time.Duration) error {
	switch {
	case id == "" || strings.Contains(id, "/"): // with a slash, its key could be that of another queue
		return fmt.Errorf("%w: the ID %.200q of a recurring job is empty, or contains a slash", ErrName, id)
	case period <= 0 || period > repeatPeriodMax || period%time.Millisecond != 0:
		return fmt.Errorf("the period of job %.200q is %v, but must be positive, at most 366 days, and in whole milliseconds",
			id, period)
	}
	return q.Validate()
}
