package clients

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/epaxos/epaxos/api"
)

// clockTolerance is the error up to which the clock of this process counts as right, as it does for the replicas.
const clockTolerance = 2 * time.Second

// clockError returns how far the clock of this process is ahead of the time in the answer to a message that was sent
// at sentAt. It is 0 unless the clock is wrong.
func clockError(agreedMillis uint64, sentAt, receivedAt time.Time) time.Duration {
	agreed := time.UnixMilli(int64(agreedMillis))
	if agreedMillis == 0 || sentAt.Sub(agreed) <= clockTolerance && agreed.Sub(receivedAt) <= clockTolerance {
		return 0
	}
	return receivedAt.Sub(agreed)
}

// updateClockError updates Client.ClockError from a response that has just arrived. agreedMillis is the cluster's time
// in that response, or 0 if it has none, and sentAt is when we sent the request.
func (p *connPool) updateClockError(agreedMillis uint64, sentAt time.Time) {
	if agreedMillis != 0 {
		p.clockError.Store(int64(clockError(agreedMillis, sentAt, time.Now())))
	}
}

// ClockError returns how far the clock of this process was ahead of the clocks of a majority of the voters at the last
// hello or probe of a replica. It is 0 unless they differ by more than two seconds.
func (c *Client) ClockError() time.Duration { return time.Duration(c.pool.clockError.Load()) }

// expiresAt converts a deadline of the cluster in Unix milliseconds to our clock, and 0 to the zero time.
func (r *Reply) expiresAt(milliseconds uint64) time.Time {
	if milliseconds == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(milliseconds)).Add(r.clockError)
}

// AgreedTime returns the time by the clocks of a majority of the voters. It fails if they do not agree.
func (a Admin) AgreedTime(ctx context.Context) (time.Time, error) {
	members, err := a.Members(ctx)
	if err != nil {
		return time.Time{}, err
	}
	for attempt := 0; attempt < 10 && ctx.Err() == nil; attempt++ { // voters that have just started need a moment
		statuses := a.fetchStatuses(ctx, members.Voters, len(members.Voters)-members.F)
		for _, s := range statuses {
			if !s.AgreedTime.IsZero() {
				return s.AgreedTime, nil
			}
		}
		anyIsIsolated := slices.ContainsFunc(statuses, func(s *Status) bool { return s.Isolated })
		if anyIsIsolated && api.Diagnose(statuses...).Writes == api.WritesBlocked {
			return time.Time{}, &Error{
				Code: CodeIsolated, Outcome: NotApplied, Retryable: true, Detail: "the voters have no quorum",
			}
		}
		sleepBeforeRetry(ctx)
	}
	if err := ctx.Err(); err != nil {
		code, detail := describeContextError(err)
		return time.Time{}, &Error{
			Code: code, Outcome: NotApplied, Retryable: true, Detail: detail + " before a voter knew the time",
			causes: []error{err},
		}
	}
	return time.Time{}, errors.New("nothing was changed: no voter knows the time, so the clocks of the voters probably " +
		"differ: see \"epaxos check\"")
}
